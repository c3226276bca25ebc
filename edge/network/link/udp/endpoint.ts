/**
 * All connections over one socket: opens and closes them, and demultiplexes incoming datagrams. It does no
 * I/O and sets no timer: after each call, call `take` until it returns null, and call `wake` at `wakeAt`.
 */
import { assert } from "../../../../core/assert.ts";
import type { Micros, Millis, NodeId } from "../../../../core/ids.ts";
import { mark } from "../../../../core/mark.ts";
import type { Cryptography, Datagram } from "../../../runtime.ts";
import type { Identity } from "../keys/identity.ts";
import { type Address, sameAddress } from "./address.ts";
import { Attempts } from "./attempts.ts";
import { Connection } from "./connection.ts";
import type { Counts, EndpointCounts } from "./counts.ts";
import {
  type Agreement,
  hasValidKeys,
  instanceBytes,
  replaces,
  type TransportParameters,
} from "./handshake.ts";
import {
  type ConnectionEntry,
  type ConnectionListener,
  ConnectionTable,
  noListener,
} from "./connection_table.ts";
import { connectionIdBytes } from "./keys.ts";
import { Limits } from "./limits.ts";
import { parseHandshake, protocolVersion } from "./messages.ts";
import { handshakeFlag, Packets } from "./packet.ts";
import { Resets } from "./resets.ts";
import { Responder, type WaitingHandshake } from "./responder.ts";
import type { TraceEvent } from "./trace.ts";
import { KnownAddresses } from "./known_addresses.ts";

/** Called from `receive`, `wake` and `disconnect`, and when the roster changes. */
export interface EndpointEvents {
  /** A new connection, initiated by either node, has replaced the previous one. */
  onConnected(peer: NodeId, connection: Connection): ConnectionListener;
  /** The connection has ended, or the attempt to make one has failed. */
  onClosed(peer: NodeId, reason: string): void;
  /** For these three, see `LinkEvents`. */
  onHandshake?(peer: NodeId, clusterId: string): void;
  onRemoved?(peer: NodeId): void;
  onStale?(peer: NodeId): void;
  /** A log message for the operator. */
  onNotice(sentence: string): void;
}

export interface EndpointOptions {
  readonly identity: Identity;
  readonly clusterId?: (() => string) | undefined;
  readonly cryptography: Cryptography;
  /** Returns this many cryptographically secure random bytes; always a multiple of four. */
  readonly random: (bytes: number) => Uint8Array;
  readonly now: () => Millis;
  readonly wall: () => Micros;
  /** The longest datagram the socket takes. */
  readonly datagramBytesMax: number;
  /** The longest packet to send to this address; default no limit. */
  readonly packetBytesMax?: (to: Address) => number;
  readonly events: EndpointEvents;
  readonly trace?: (peer: NodeId, event: TraceEvent) => void;
}

/** A replaced connection stays open this long, to receive packets still in flight. */
const drainMs = 1_000;
const forgetMs = 3_000;
const repliesMax = 64;

export class Endpoint {
  readonly #options: EndpointOptions;
  readonly #instance: Uint8Array;
  readonly #resets: Resets;
  readonly #limits: Limits;
  readonly #responder: Responder;
  readonly #counts: Counts = {
    handshakes: 0,
    handshakesRefused: 0,
    datagramsIgnored: 0,
    agreements: 0,
    replies: 0,
  };
  readonly #attempts: Attempts;
  /** The active connection to each peer. */
  readonly #current = new Map<NodeId, ConnectionEntry>();
  readonly #held = new ConnectionTable();
  /** The connection that is being drained. It sends all it can before the next one is served. */
  #draining: ConnectionEntry | null = null;
  readonly #knownAddresses: KnownAddresses;
  /** Handshake replies and stateless resets that wait for `take`. */
  readonly #replies: Datagram[] = [];
  readonly #ignoreKeys: () => void;
  #closed = false;

  constructor(options: EndpointOptions) {
    const { identity, cryptography, random, now, wall, events } = options;
    this.#options = options;
    this.#instance = random(instanceBytes);
    this.#resets = new Resets(cryptography, random, identity.keys[0]!.privateKey);
    this.#limits = new Limits();
    this.#knownAddresses = new KnownAddresses(identity.roster);
    this.#attempts = new Attempts({
      identity,
      cryptography,
      random,
      wall,
      sideOf: (connectionId) => this.#side(connectionId),
    });
    this.#responder = new Responder({
      clusterId: options.clusterId,
      identity,
      cryptography,
      random,
      now: now(),
      limits: this.#limits,
      counts: this.#counts,
      describeSelf: () => {
        const connectionId = random(connectionIdBytes);
        return { connectionId, ...this.#side(connectionId) };
      },
      onNotice: (sentence) => events.onNotice(sentence),
      onStale: (peer) => events.onStale?.(peer),
    });
    this.#ignoreKeys = identity.roster.onChange(() => this.#onKeys());
  }

  /** Tries to connect for `attemptMs`. Does nothing if there is a connection, or an attempt at this address. */
  connect(peer: NodeId, address: Address, now: Millis): void {
    assert(peer !== this.#options.identity.self, `Cannot connect node ${peer} to itself`);
    if (this.#closed || this.#current.has(peer) || this.#attempts.isUnderWay(peer, address)) return;
    this.#knownAddresses.note(peer, address);
    this.#attempts.begin(peer, address, now);
  }

  /** Packets of unknown connections from this address get a stateless reset. */
  expect(peer: NodeId, address: Address): void {
    this.#knownAddresses.note(peer, address);
  }

  disconnect(peer: NodeId): void {
    this.#attempts.end(peer);
    this.#responder.drop(({ agreement }) => agreement.peer === peer);
    for (const held of this.#held.of(peer)) held.connection.close("one of the nodes closed the connection");
  }

  connectionOf(peer: NodeId): Connection | null {
    return this.#current.get(peer)?.connection ?? null;
  }

  counts(): EndpointCounts {
    return { ...this.#counts };
  }

  /** Connections, also replaced and closed ones, and handshakes that the peer has not confirmed. */
  get size(): { readonly connections: number; readonly waiting: number } {
    return { connections: this.#held.size, waiting: this.#responder.size };
  }

  receive({ host, port, bytes }: Datagram, now: Millis): void {
    if (this.#closed) return;
    const from = { host, port };
    if (((bytes[0] ?? 0) & handshakeFlag) !== 0) return this.#onHandshake(bytes, from, now);
    if (bytes.byteLength < 1 + connectionIdBytes) return this.#ignore();
    const held = this.#held.find(bytes, 1);
    if (held !== null) {
      if (!held.connection.receive(bytes, from, now)) this.#ignore();
      return;
    }
    const id = bytes.subarray(1, 1 + connectionIdBytes);
    const waiting = this.#responder.find(id);
    if (waiting !== null) this.#onFirstPacket(waiting, bytes, from, now);
    else if (!this.#onReset(bytes, from)) this.#onUnknown(bytes, id, from, now);
  }

  take(now: Millis): Datagram | null {
    const handshake = this.#replies.shift() ?? this.#attempts.take(now);
    if (handshake !== null) return handshake;
    for (const held of this.#held.all()) {
      const datagram = held.connection.take(now);
      if (datagram !== null) {
        this.#draining = held;
        return datagram;
      }
      if (this.#draining !== held) continue;
      this.#draining = null;
      this.#held.toBack(held);
    }
    return null;
  }

  get wakeAt(): Millis {
    if (this.#closed) return Number.POSITIVE_INFINITY;
    let at = Math.min(this.#responder.wakeAt, this.#attempts.wakeAt);
    for (const { connection, retireAt, forgetAt } of this.#held.all()) {
      at = Math.min(at, connection.wakeAt, retireAt, forgetAt);
    }
    return at;
  }

  wake(now: Millis): void {
    if (this.#closed) return;
    this.#responder.drop(({ until }) => until <= now);
    this.#attempts.expire(now, (peer, reason) => this.#options.events.onClosed(peer, reason));
    for (const held of [...this.#held.all()]) {
      if (held.connection.wakeAt <= now) held.connection.wake(now);
      if (held.retireAt <= now) held.connection.close("another connection has taken its place");
      if (held.forgetAt <= now) this.#held.forget(held);
    }
  }

  /** Closes all connections; `take` then returns their CLOSE packets. No event follows. */
  close(): void {
    this.#closed = true;
    this.#ignoreKeys();
    this.#replies.length = 0;
    this.#attempts.close();
    for (const { connection } of this.#held.all()) connection.close("the node shut down");
  }

  #onHandshake(bytes: Uint8Array, from: Address, now: Millis): void {
    const message = parseHandshake(bytes);
    if (message === null) return this.#ignore();
    if (message.kind === "init") {
      const answer = this.#responder.answer(message, from, now);
      if (answer === null) return;
      if (answer.agreement === undefined) return this.#reply(answer.bytes, from);
      // Cookies must not crowd out the response to a peer, whose handshakes have their own limit.
      this.#replies.push({ ...from, bytes: answer.bytes });
      this.#onAgreed(answer.agreement, now);
      return;
    }
    const attempt = this.#attempts.find(message.connectionId);
    if (attempt === null) return this.#ignore();
    switch (message.kind) {
      case "cookie":
        return attempt.onCookie(message, now);
      case "removed":
        return attempt.isFromPeer(message) ? this.#options.events.onRemoved?.(attempt.peer) : this.#ignore();
      case "version":
        return this.#options.events.onNotice(
          `Cannot link to node ${attempt.peer} over UDP: it speaks version ${message.version}, this node version ${protocolVersion}`,
        );
      case "response": {
        const agreement = attempt.onResponse(message, now);
        if (agreement === null) return this.#ignore();
        const protection = new Packets(
          this.#options.cryptography,
          agreement.keys,
          agreement.peerConnectionId,
        );
        this.#install(this.#hold(agreement, protection, now), now);
      }
    }
  }

  /** On a simultaneous open, the lower node's handshake takes precedence: the higher node pauses its own. */
  #onAgreed({ peer }: Agreement, now: Millis): void {
    if (peer < this.#options.identity.self) this.#attempts.yield(peer, now);
  }

  /** Creates the connection for a pending handshake, but installs it only once a packet is decrypted. */
  #onFirstPacket(
    { agreement, protection }: WaitingHandshake,
    bytes: Uint8Array,
    from: Address,
    now: Millis,
  ): void {
    // A packet from another address does not validate the INIT's address. It gets no reset either: the
    // connection still exists, and an observer of the packet would learn the token that closes it.
    if (!sameAddress(agreement.address, from)) return this.#ignore();
    const held = this.#hold(agreement, protection, now);
    protection.onFirst(() => {
      this.#responder.confirmed(agreement);
      this.#attempts.saw(agreement.peer, agreement.timestamp);
      this.#install(held, now);
    });
    if (!held.connection.receive(bytes, from, now)) this.#ignore();
  }

  #hold(agreement: Agreement, protection: Packets, now: Millis): ConnectionEntry {
    const { datagramBytesMax, packetBytesMax, random, trace } = this.#options;
    const { peer, role, address, tripMs, side } = agreement;
    const held: ConnectionEntry = {
      agreement,
      listener: noListener,
      retireAt: Number.POSITIVE_INFINITY,
      forgetAt: Number.POSITIVE_INFINITY,
      connection: new Connection({
        role,
        protection,
        address,
        // A responder's address is validated by its response to the INIT. An initiator's is validated by its
        // first packet, which is decrypted before anything is sent.
        validated: true,
        mtuMax: Math.min(datagramBytesMax, side.datagramBytesMax, packetBytesMax?.(address) ?? Infinity),
        packetBytesMax,
        random: () => new DataView(random(4).buffer).getUint32(0),
        now,
        tripMs,
        events: {
          onStream: (stream, chunk) => held.listener.onStream(stream, chunk),
          onDatagram: (datagram) => held.listener.onDatagram(datagram),
          onWritable: (stream) => held.listener.onWritable(stream),
          onClosed: (reason) => this.#onClosed(held, reason),
        },
        trace: trace === undefined ? undefined : (event) => trace(peer, event),
      }),
    };
    return held;
  }

  #install(held: ConnectionEntry, now: Millis): void {
    const { identity, cryptography, events } = this.#options;
    const { agreement, connection } = held;
    const { peer } = agreement;
    const before = this.#current.get(peer) ?? null;
    this.#held.add(held, before);
    this.#knownAddresses.note(peer, agreement.address);
    if (before !== null && !replaces(identity.self, agreement, before.agreement, cryptography)) {
      held.retireAt = now;
      return;
    }
    if (before !== null) this.#retire(before, held, now);
    this.#attempts.end(peer);
    this.#current.set(peer, held);
    this.#counts.handshakes++;
    events.onHandshake?.(peer, agreement.side.clusterId ?? "");
    held.listener = events.onConnected(peer, connection);
  }

  #retire(before: ConnectionEntry, next: ConnectionEntry, now: Millis): void {
    this.#knownAddresses.note(next.agreement.peer, before.connection.address);
    const isAlive = this.#options.cryptography.sameBytes(
      before.agreement.side.instance,
      next.agreement.side.instance,
    );
    // A peer that has restarted sends nothing more on the old connection.
    if (isAlive) before.retireAt = now + drainMs;
    else this.#held.forget(before);
  }

  #onClosed(held: ConnectionEntry, reason: string): void {
    const { peer } = held.agreement;
    this.#knownAddresses.note(peer, held.connection.address);
    held.listener = noListener;
    held.retireAt = Number.POSITIVE_INFINITY;
    held.forgetAt = this.#options.now() + forgetMs;
    if (this.#current.get(peer) !== held) return;
    this.#current.delete(peer);
    if (!this.#closed) this.#options.events.onClosed(peer, reason);
  }

  /** Closes the connection that a stateless reset names. False: the packet is not a reset from its peer. */
  #onReset(bytes: Uint8Array, from: Address): boolean {
    for (const held of this.#held.all()) {
      const { agreement, connection } = held;
      if (!sameAddress(connection.address, from) || !this.#resets.ends(bytes, agreement.side.resetToken)) {
        continue;
      }
      MARK: mark?.("link: a peer resets a connection that it has lost");
      connection.close("the peer reset the connection");
      // The peer could not read a CLOSE.
      this.#held.forget(held);
      return true;
    }
    return false;
  }

  #onUnknown(bytes: Uint8Array, id: Uint8Array, from: Address, now: Millis): void {
    this.#ignore();
    if (!this.#isPeerAt(from)) return;
    const answer = this.#limits.mayReply(from, now) ? this.#resets.answer(bytes, id) : null;
    if (answer === null) return;
    this.#counts.replies++;
    this.#reply(answer, from);
  }

  #isPeerAt(address: Address): boolean {
    for (const { connection } of this.#held.all()) if (sameAddress(connection.address, address)) return true;
    return this.#knownAddresses.knows(address);
  }

  /**
   * Closes connections and handshakes whose keys are no longer valid, and restarts attempts with the new
   * keys.
   */
  #onKeys(): void {
    const { identity, now } = this.#options;
    this.#responder.drop(({ agreement }) => !hasValidKeys(agreement, identity));
    this.#attempts.beginAgain(now());
    for (const { agreement, connection } of [...this.#held.all()]) {
      if (!hasValidKeys(agreement, identity)) connection.close("one of its keys is no longer listed");
    }
  }

  #reply(bytes: Uint8Array, to: Address): void {
    if (this.#replies.length < repliesMax) this.#replies.push({ ...to, bytes });
  }

  #ignore(): void {
    this.#counts.datagramsIgnored++;
  }

  #side(connectionId: Uint8Array): TransportParameters {
    const { datagramBytesMax } = this.#options;
    return {
      instance: this.#instance,
      resetToken: this.#resets.token(connectionId),
      datagramBytesMax,
      clusterId: this.#options.clusterId?.(),
    };
  }
}
