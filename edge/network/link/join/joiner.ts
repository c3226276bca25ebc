/**
 * Introduces a node that is listed by a join token to one peer. Until the peer accepts the node, it repeats
 * the join handshake with back-off, presenting its static key and proving that it holds the token.
 */
import type { Millis, NodeId } from "../../../../core/ids.ts";
import type { OutgoingStream, Runtime } from "../../../runtime.ts";
import { Backoff } from "../backoff.ts";
import { headerNames } from "../requests.ts";
import { type Identity, ownKeys } from "../keys/identity.ts";
import { keyText } from "../keys/key.ts";
import { randomBytes } from "../keys/node_key.ts";
import { JoinInitiator, joinPath, repeatStatus } from "./handshake.ts";
import type { JoinEvent, Joins } from "../keys/joins.ts";
import { isExpired } from "./token.ts";

/** A peer that already knows this node accepts it within this time. */
const firstMs = 100;
const pauseMsMax = 10_000;
const responseTimeoutMs = 5_000;

export interface JoinerOptions {
  readonly peer: NodeId;
  readonly names: { readonly peer: string; readonly self: string };
  readonly address: string;
  /** Whether the peer currently accepts this node. */
  isIn(): boolean;
  /** Called when the peer knows this node's key. */
  onKnown(): void;
  onNotice(sentence: string): void;
}

/** The key by which a join request addresses the peer. */
interface RemoteKey {
  readonly remote: Uint8Array;
  /** `remote` is the peer's token rather than its static key, so the key in the response must be learned. */
  readonly byToken: boolean;
  /** No other key of the peer is left to try. */
  readonly isLast: boolean;
}

export class Joiner {
  readonly #runtime: Runtime;
  readonly #identity: Identity;
  readonly #options: JoinerOptions;
  readonly #backoff: Backoff;
  #stream: OutgoingStream | null = null;
  #attempts = 0;
  #nextAt: Millis;
  /** Whether the peer has accepted this node since the latest attempt. */
  #wasIn = false;
  #cancelAlarm: () => void = nothing;
  #told: JoinEvent["kind"] | null = null;
  #closed = false;

  constructor(runtime: Runtime, identity: Identity, options: JoinerOptions) {
    this.#runtime = runtime;
    this.#identity = identity;
    this.#options = options;
    this.#backoff = new Backoff(() => runtime.entropy(), pauseMsMax);
    this.#nextAt = this.#now() + firstMs;
    if (this.#token !== null) this.#cancelAlarm = runtime.clock.wakeAt(this.#nextAt, () => this.check());
  }

  /** Call periodically. */
  check(): void {
    if (this.#closed || this.#stream !== null || this.#token === null) return;
    if (this.#options.isIn()) this.#wasIn = true;
    if (this.#options.isIn() || this.#now() < this.#nextAt) return;
    const target = this.#nextRemoteKey();
    if (target === null) this.#pause();
    else this.#sendRequest(target, null);
  }

  close(): void {
    this.#closed = true;
    this.#end();
  }

  get #token(): Joins["token"] {
    return this.#identity.joins?.token ?? null;
  }

  /** The next key to try. Null if neither a key of the peer nor a valid token is known. */
  #nextRemoteKey(): RemoteKey | null {
    const { roster, joins } = this.#identity;
    const { peer } = this.#options;
    const listing = joins!.listingOf(peer);
    const isFresh = listing !== null && !isExpired(listing, this.#time());
    const remotes = [...roster.keysOf(peer), ...(isFresh ? [listing.publicKey] : [])];
    if (remotes.length === 0) return null;
    const nth = this.#attempts++ % remotes.length;
    const isLast = nth === remotes.length - 1;
    return { remote: remotes[nth]!, byToken: isFresh && isLast, isLast };
  }

  /** `challenge`: from the previous response, if that asked for a repeat. */
  #sendRequest(target: RemoteKey, challenge: Uint8Array | null): void {
    const { cluster, self } = this.#identity;
    const { peer, address } = this.#options;
    const { cryptography, entropy } = this.#runtime;
    const initiator = new JoinInitiator({
      cryptography,
      parties: { cluster, from: self, to: peer },
      token: this.#token!,
      remote: target.remote,
      staticKey: ownKeys(this.#identity)[0]!.publicKey,
      challenge,
      ephemeral: randomBytes(32, entropy),
    });
    if (initiator.encoded === null) return this.#pause();
    let status = 0;
    let response = "";
    const stream = this.#runtime.openStream(`http://${address}${joinPath}`, {
      [headerNames.from]: String(self),
      [headerNames.handshake]: initiator.encoded,
      "content-type": "application/octet-stream",
    }, {
      onAnswer: (answered, header) => {
        status = answered;
        response = header(headerNames.handshake) ?? "";
      },
      onOpen: () => done(),
      onDrain: nothing,
      onClose: () => done(),
    });
    const done = (): void => {
      // This attempt has already ended.
      if (this.#stream !== stream) return;
      this.#end();
      if (status === repeatStatus && challenge === null) {
        return this.#repeatRequest(target, initiator, response);
      }
      this.#pause();
      if (status === 200) void this.#onAccepted(target, initiator, response);
      else if (status === 409 || status === 403 && target.isLast) this.#onRefusal(status);
    };
    this.#stream = stream;
    this.#cancelAlarm = this.#runtime.clock.wakeAt(this.#now() + responseTimeoutMs, done);
  }

  #repeatRequest(target: RemoteKey, initiator: JoinInitiator, response: string): void {
    const received = initiator.readResponse(response);
    // Without a token, this node cannot repeat the request.
    if (received !== null && this.#token !== null) return this.#sendRequest(target, received.challenge);
    this.#pause();
    if (received === null) this.#onWrongPeer();
  }

  async #onAccepted({ byToken }: RemoteKey, initiator: JoinInitiator, response: string): Promise<void> {
    const received = initiator.readResponse(response);
    if (received === null) return this.#onWrongPeer();
    if (byToken && !await this.#learn(received.key) || this.#closed) return;
    this.#reportOnce({ kind: "joined", peer: this.#options.names.peer });
    this.#options.onKnown();
  }

  /** Whether the peer is known by this key now. */
  async #learn(key: Uint8Array): Promise<boolean> {
    const { names, peer, onNotice } = this.#options;
    const joins = this.#identity.joins!;
    const listing = joins.listingOf(peer);
    if (listing === null) return false;
    const result = await joins.learn(peer, listing, key).catch((error: Error) => error);
    if (result instanceof Error) onNotice(`Cannot store the key of node ${names.peer}: ${result.message}`);
    else if (result === "learned") joins.tell({ kind: "key-learned", peer: names.peer, key: keyText(key) });
    else if (result === "another") {
      const known = joins.learnedOf(peer);
      this.#reportOnce({
        kind: "join-used-twice",
        peer: names.peer,
        key: known === null ? "another key" : keyText(known),
        other: keyText(key),
      });
    }
    return result === "learned" || result === "known";
  }

  #onWrongPeer(): void {
    this.#options.onNotice(
      `Cannot join node ${this.#options.names.peer}: the responder could not be authenticated as that node`,
    );
  }

  #onRefusal(status: number): void {
    const { names: { peer, self } } = this.#options;
    const own = this.#identity.joins!.listingOf(this.#identity.self);
    if (status === 409) {
      return this.#reportOnce({
        kind: "join-refused",
        peer,
        by: peer,
        reason:
          "the token was already used there with another key, or this node's key is listed for another node",
      });
    }
    if (own !== null && isExpired(own, this.#time())) {
      return this.#reportOnce({ kind: "join-expired", peer, of: self });
    }
    this.#reportOnce({
      kind: "join-refused",
      peer,
      by: peer,
      reason: "this node is not listed there, or the peer is listed here with another key or token",
    });
  }

  /** Does not report the same kind of event twice in a row. */
  #reportOnce(event: JoinEvent): void {
    if (this.#told === event.kind || this.#closed) return;
    this.#told = event.kind;
    this.#identity.joins!.tell(event);
  }

  #pause(): void {
    const now = this.#now();
    this.#nextAt = now + this.#backoff.waitMs(this.#wasIn ? Infinity : 0);
    this.#wasIn = false;
    this.#cancelAlarm();
    this.#cancelAlarm = this.#runtime.clock.wakeAt(this.#nextAt, () => this.check());
  }

  #end(): void {
    const stream = this.#stream;
    this.#stream = null;
    this.#cancelAlarm();
    stream?.close();
  }

  #time(): number {
    return this.#identity.time?.() ?? this.#runtime.clock.now().wall;
  }

  #now(): Millis {
    return this.#runtime.clock.now().mono;
  }
}

function nothing(): void {}
