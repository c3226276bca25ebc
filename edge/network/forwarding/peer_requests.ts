/**
 * Peer calls and HTTP requests between nodes, over the channels of the link (docs/design/links.md). Nothing is sent to a node, not even a
 * handshake, until its link is up, which proves that it holds a member's key.
 */
import type { Advisory } from "../../../core/advisory.ts";
import type { Millis, NodeId } from "../../../core/ids.ts";
import type { SessionOrder } from "../../../services/replica/orderer.ts";
import { notSent } from "../../requests/failure.ts";
import type { Outgoing } from "../../requests/send.ts";
import type { Clock, Fetch } from "../../runtime.ts";
import type { Channel, ChannelListener } from "../link/channel.ts";
import { FrameReader } from "../link/frames.ts";
import type { Link } from "../link/link.ts";
import { abortedBeforeSending, Caller } from "./caller.ts";
import { isForResponder, kinds, readFrame, readStamp } from "./frames.ts";
import type { IncomingBody } from "./incoming_body.ts";
import { Outbox } from "./outbox.ts";
import { type CallHandler, Responder } from "./responder.ts";

/** How long a request waits for the link to a peer that is not suspected, as after a restart of either node. */
const connectMs: Millis = 2_000;
const pollMs: Millis = 5;
const probeMs: Millis = 250;
const probesMax = 12;
/** How long a stopping node waits for a peer to confirm that it has all responses. */
const confirmMs: Millis = 500;

/** For each peer: how far the windows of forwarded streams may grow, and the responses that wait to be sent. */
export interface ForwardingLimits {
  readonly growthBytes: number;
  readonly heldBytes: number;
}

export interface PeerRequestsOptions {
  readonly limits?: ForwardingLimits | undefined;
  readonly clock: Clock;
  readonly session?: SessionOrder;
  /** Null for a node without peers. */
  readonly link: () => Link | null;
  readonly isSuspected: (peer: NodeId) => boolean;
}

export class PeerRequests {
  readonly #options: PeerRequestsOptions;
  readonly #sessions = new Map<Channel, { readonly caller: Caller; readonly responder: Responder }>();
  readonly #connecting = new Map<NodeId, Promise<Channel>>();
  /** Ends the wait for the reply of a peer, with whether it has replied. */
  readonly #probes = new Map<NodeId, (hasReplied: boolean) => void>();
  #fetch: Fetch | null = null;
  #callHandler: CallHandler | null = null;
  #isFinishing = false;
  #isClosed = false;

  constructor(options: PeerRequestsOptions) {
    this.#options = options;
  }

  /** Until this is called, requests of peers are refused. */
  serveWith(fetch: Fetch): void {
    this.#fetch = fetch;
  }

  /** The same for the requests of their services. */
  serveCallsWith(handler: CallHandler): void {
    this.#callHandler = handler;
  }

  /** `path` includes the query. Rejects with an error for which `neverSent` holds, unless the peer may have the request. */
  async send(peer: NodeId, path: string, outgoing: Outgoing): Promise<Response> {
    const channel = this.#options.link()?.channelTo(peer) ??
      await unlessAborted(outgoing.signal, this.#connect(peer));
    return await this.#callerOf(channel).send(path, outgoing);
  }

  /** Like `send`, for the peer's services. `window`: the bytes that it may send ahead at first. */
  async call(
    peer: NodeId,
    request: Uint8Array,
    window: number,
    signal: AbortSignal,
    isBulk = false,
  ): Promise<IncomingBody> {
    const channel = this.#options.link()?.channelTo(peer, isBulk) ??
      await unlessAborted(signal, this.#connect(peer));
    return this.#callerOf(channel).call(request, window, signal);
  }

  /** Whether requests of this node are in progress on the channel. */
  isBusy(channel: Channel): boolean {
    return this.#sessions.get(channel)?.caller.isBusy === true;
  }

  onAdvisory(from: NodeId, { topic }: Advisory): void {
    if (topic === "ping") this.#send(from, "pong");
    if (topic === "pong") this.#probes.get(from)?.(true);
  }

  onUnreachable(peer: NodeId): void {
    this.#probes.get(peer)?.(false);
  }

  /** For the link's event of the same name. */
  onChannel(channel: Channel): ChannelListener {
    const { clock, limits, session } = this.#options;
    const outbox = new Outbox(channel, clock, session?.latest);
    const caller = new Caller(outbox, limits?.growthBytes);
    const responder = new Responder(
      outbox,
      clock,
      () => this.#fetch,
      () => this.#callHandler,
      limits?.heldBytes,
    );
    const frames = new FrameReader((bytes) => {
      const frame = readFrame(bytes);
      if (frame.kind === kinds.stamp) session?.follow(readStamp(frame.payload));
      else if (isForResponder(frame.kind)) responder.receive(frame);
      else caller.receive(frame);
    });
    this.#sessions.set(channel, { caller, responder });
    if (this.#isFinishing) responder.announceClosing();
    return {
      onBytes: (bytes) => frames.push(bytes),
      onDrain: () => outbox.drained(),
      onClose: () => {
        this.#sessions.delete(channel);
        outbox.close();
        caller.close();
        responder.close();
      },
    };
  }

  /**
   * Asks peers to send no more requests, and waits until they have their responses. Otherwise closing the link would
   * leave the outcome of completed writes unknown.
   */
  async finish(withinMs: Millis): Promise<void> {
    this.#isFinishing = true;
    for (const { responder } of this.#sessions.values()) responder.announceClosing();
    const end = this.#now() + withinMs;
    for (let busyAt = this.#now(); this.#now() < Math.min(end, busyAt + confirmMs); await this.#pause()) {
      const open = [...this.#sessions.values()].filter(({ responder }) => !responder.isFinished);
      if (open.length === 0) return;
      if (open.some(({ responder }) => responder.isBusy)) busyAt = this.#now();
    }
  }

  /** The channels close with the link. */
  close(): void {
    this.#isClosed = true;
    for (const settle of this.#probes.values()) settle(false);
  }

  #callerOf(channel: Channel): Caller {
    const session = this.#sessions.get(channel);
    if (session === undefined) throw notSent("the link to it broke");
    return session.caller;
  }

  #connect(peer: NodeId): Promise<Channel> {
    let connecting = this.#connecting.get(peer);
    if (connecting === undefined) {
      connecting = this.#open(peer).finally(() => this.#connecting.delete(peer));
      this.#connecting.set(peer, connecting);
    }
    return connecting;
  }

  async #open(peer: NodeId): Promise<Channel> {
    const link = this.#options.link();
    for (const end = this.#now() + connectMs; !this.#isClosed && !link?.carries(peer); await this.#pause()) {
      if (link === null || this.#options.isSuspected(peer) || this.#now() >= end) {
        throw notSent("there is no link to it (see carillon links)");
      }
    }
    if (this.#isClosed) throw notSent("this node is stopping");
    const channel = await this.#responds(peer) ? await link!.openChannel(peer) : null;
    if (channel === null) throw notSent("it does not respond on its link (see carillon links)");
    return channel;
  }

  /** The peer may have died, or be about to close an idle link. A write that is sent then would have an unknown outcome. */
  #responds(peer: NodeId): Promise<boolean> {
    return new Promise((resolve) => {
      let cancel = (): void => {};
      const settle = (hasReplied: boolean): void => {
        cancel();
        this.#probes.delete(peer);
        resolve(hasReplied);
      };
      const probe = (sent: number): void => {
        if (sent === probesMax) return settle(false);
        this.#send(peer, "ping");
        cancel = this.#options.clock.wakeAt(this.#now() + probeMs, () => probe(sent + 1));
      };
      this.#probes.set(peer, settle);
      probe(0);
    });
  }

  #send(peer: NodeId, topic: "ping" | "pong"): void {
    this.#options.link()?.send({ to: [peer], message: { kind: "advisory", topic } });
  }

  #pause(): Promise<void> {
    return new Promise((resolve) => this.#options.clock.wakeAt(this.#now() + pollMs, resolve));
  }

  #now(): Millis {
    return this.#options.clock.now().mono;
  }
}

function unlessAborted<T>(signal: AbortSignal, result: Promise<T>): Promise<T> {
  return new Promise((resolve, reject) => {
    const onAbort = (): void => reject(abortedBeforeSending(signal));
    if (signal.aborted) onAbort();
    signal.addEventListener("abort", onAbort);
    result.then(resolve, reject).finally(() => signal.removeEventListener("abort", onAbort));
  });
}
