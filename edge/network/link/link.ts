/**
 * The host's interface to the network between nodes: unreliable messages to and from peers. There are two
 * drivers, HTTP/2 (`http2/`) and UDP (`udp/`), selected per peer.
 */
import type { Envelope } from "../../../core/effects.ts";
import type { Millis, NodeId } from "../../../core/ids.ts";
import type { Message } from "../../../core/message.ts";
import { metaId, type Topology } from "../../../core/topology.ts";
import type { Runtime } from "../../runtime.ts";
import type { Channel, ChannelListener } from "./channel.ts";
import type { Identity } from "./keys/identity.ts";
import type { TraceEvent } from "./udp/trace.ts";

export interface Link {
  /** Where peers reach this node: `host:port` as bound. */
  readonly address: string;
  /**
   * Keeps connecting to `peer` at `address` (`host:port`) until the link is closed. Another call with a new
   * address replaces the old one.
   */
  open(peer: NodeId, address: string): void;
  /** Stops connecting to `peer`, which has left the cluster. */
  forget(peer: NodeId): void;
  /**
   * Encodes the message once for all receivers. Messages sent to a peer in one tick are batched. Never fails:
   * without a connection or queue space, the message is dropped and counted, and the protocol retransmits.
   */
  send(envelope: Envelope): void;
  /** Whether messages to the peer get through now, as far as is known. If so, the peer has proved its key. */
  carries(peer: NodeId): boolean;
  /**
   * While the link to the peer is in slow start: how many more bytes fit into its window, ahead of bulk data. Infinity
   * afterwards, and if the transport does not tell.
   */
  roomBytes(peer: NodeId): number;
  /** An open channel to the peer, over a driver that works; null if there is none. `isBulk`: for a move's data. */
  channelTo(peer: NodeId, isBulk?: boolean): Channel | null;
  /** Null if no driver works. */
  openChannel(peer: NodeId): Promise<Channel | null>;
  stats(): readonly PeerStats[];
  counts(): LinkCounts;
  /** Stops listening and ends all connections; nothing is called back afterwards. */
  close(): Promise<void>;
}

/** A link over one transport. The link `auto` uses two of them. */
export type Driver = Link;

export interface LinkOptions {
  readonly runtime: Runtime;
  readonly topology: Topology;
  readonly identity: Identity;
  /** The id of this node's cluster, for handshakes; empty if it has none. */
  readonly clusterId?: (() => string) | undefined;
  /** Port 0 picks a free port. */
  readonly listen: { readonly host: string; readonly port: number };
  /** Simulated one-way distance to a peer, milliseconds; default none. */
  readonly delayMs?: (peer: NodeId) => Millis;
  /** The maximum datagram size; default that of the interface for a peer on the LAN, otherwise 1200. */
  readonly mtuBytesMax?: number;
  /** The send queue of each lane except the control lane. */
  readonly laneBytes?: number;
  /** Receives the events of each UDP connection. Without it, tracing costs nothing. */
  readonly trace?: (peer: NodeId, event: TraceEvent) => void;
}

/** Called from the event loop, never inside `open`, `send` or `close`. */
export interface LinkEvents {
  /** The receiver may keep the message. */
  onMessage(from: NodeId, message: Message): void;
  /** A hint: the connection to the peer broke, or the peer does not respond. */
  onUnreachable(peer: NodeId): void;
  /** A log message for the operator. It is not repeated while nothing changes. */
  onNotice(sentence: string): void;
  /** A peer's handshake was refused as a replay. If its clock was set back, only this node can connect the two. */
  onStale?(peer: NodeId): void;
  /** Precedes all that arrives on a new connection. `clusterId` is empty if the peer has none. */
  onHandshake?(peer: NodeId, clusterId: string): void;
  /** A peer reports that the cluster has removed this node. */
  onRemoved?(peer: NodeId): void;
  /** Without it, the link has no channels. */
  readonly onChannel?: ((channel: Channel, peer: NodeId) => ChannelListener) | undefined;
}

export type DriverName = "udp" | "h2";

export interface PeerStats {
  readonly peer: NodeId;
  /** The driver that carries messages to the peer, or would if there were a connection. */
  readonly driver: DriverName;
  /** Why this driver is used, such as "as configured". Human-readable, without a full stop. */
  readonly reason: string;
  /** The RTT as the driver measures it; null for HTTP/2, where only heartbeats measure it. */
  readonly rttMs: number | null;
  /** The recent packet loss ratio. Null for HTTP/2, like the next four fields. */
  readonly lossRatio: number | null;
  /** The path MTU: the largest datagram known to arrive. */
  readonly mtuBytes: number | null;
  readonly congestionWindowBytes: number | null;
  /** Total packets whose content was retransmitted, and total packets declared lost. */
  readonly retransmitted: number | null;
  readonly lost: number | null;
  /** Messages handed to the transport, and received. */
  readonly sent: number;
  readonly received: number;
  readonly sentBytes: number;
  readonly receivedBytes: number;
  /** Messages not sent: no connection, or the queue was full. */
  readonly dropped: number;
  /** Times a connection was lost after it had been open. */
  readonly reconnects: number;
  readonly queuedBytes: number;
  /** Monotonic; null while the control lane is not open. */
  readonly connectedSince: Millis | null;
  /** The state of UDP to this peer, also while HTTP/2 carries its messages; null where UDP is not tried. */
  readonly udp: UdpPath | null;
}

export interface UdpPath {
  readonly state: "trying" | "open" | "failing";
  /** The latest failure, without a full stop, and when it began (monotonic). Both are null unless `failing`. */
  readonly failure: string | null;
  readonly failingSince: Millis | null;
  /**
   * The largest datagram that arrived and the smallest that did not, which bound `mtuBytes`. Null if there
   * has been none.
   */
  readonly passedBytes: number | null;
  readonly stuckBytes: number | null;
}

/** Counters since the link was opened, covering peers and unauthenticated senders. */
export interface LinkCounts {
  /** Completed, in either direction. */
  readonly handshakes: number;
  /**
   * The cluster does not list the sender, or the handshake does not match, for example because
   * it is for another cluster.
   */
  readonly handshakesRefused: number;
  /** Datagrams that belong to no connection, were replayed, or failed decryption. */
  readonly datagramsIgnored: number;
}

/** One ordered stream to a peer: 0 for control, 2g for group g's ordering traffic, 2g + 1 for its catch-up. */
export type Lane = number;

export const controlLane: Lane = 0;
/**
 * No group has id 0, so its catch-up lane carries checkpoints. The configuration group also uses lanes 0 and
 * 1.
 */
export const checkpointLane: Lane = 1;

/** Larger notes carry values, which must not delay heartbeats and votes. */
const urgentNoteBytesMax = 16 << 10;

/**
 * The valid lanes. If the cluster allows runtime changes, a peer may know of a new group before this node
 * does.
 */
export function lanesOf(topology: Topology): Pick<ReadonlySet<Lane>, "has"> {
  const known = new Set([
    controlLane,
    checkpointLane,
    ...topology.groups.flatMap(({ id }) => [id * 2, id * 2 + 1]),
  ]);
  return { has: (lane) => known.has(lane) || topology.changes === true && lane < metaId * 2 };
}

/**
 * Separates small, urgent messages from payloads, and groups from each other, to avoid head-of-line blocking.
 */
export function laneOf(message: Message): Lane {
  switch (message.kind) {
    case "propose":
    case "submit":
    case "accept":
      return message.group === metaId ? controlLane : message.group * 2;
    case "entries":
      return message.group === metaId ? checkpointLane : message.group * 2 + 1;
    case "piece":
      return checkpointLane;
    case "note":
      return message.bytes.byteLength > urgentNoteBytesMax ? checkpointLane : controlLane;
    default:
      return controlLane;
  }
}
