/**
 * Lets the small calls that a node makes to another at the same time share one request, a bundle (docs/design/calls.md). They
 * share nothing else: each call is admitted, answered, timed out and sent to another replica on its own.
 *
 * Forwarding a client's batch as it is would parse it only once, but would need a second fail-over loop, and help no other
 * adapter.
 */
import type { NodeId } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import type { Packed } from "./codec.ts";
import { errorOfPeer, type Exchange, noReply, single, type Turn } from "./exchange.ts";
import type { Trail } from "./trail.ts";
import {
  bundleBytesMax,
  type BundledReply,
  type CallHead,
  type CallRun,
  type PeerRequest,
} from "./transport.ts";

/** About the size of an encoded `CallHead`, without its token. */
const headBytes = 128;

/** One attempt of a call. */
export interface Bundled extends Pick<Exchange, "alternatives" | "endsIfSilent" | "trail"> {
  readonly head: CallHead;
  readonly args: Packed;
  readonly turn: Turn;
}

/** Sends a request, and yields the values of its replies. */
type Send = (
  node: NodeId,
  request: PeerRequest,
  exchange: Exchange,
) => AsyncIterable<unknown>;

export class Bundles {
  readonly #send: Send;
  /** Those that have not been sent yet. */
  readonly #open = new Map<NodeId, Bundle>();

  constructor(send: Send) {
    this.#send = send;
  }

  /** Resolves to the call's result. Rejects with `Broken`, or with the serving node's error. */
  add(node: NodeId, call: Bundled): Promise<unknown> {
    if ((this.#open.get(node)?.bytes ?? 0) + bytesOf(call) > bundleBytesMax) this.flush(node);
    let bundle = this.#open.get(node);
    if (bundle === undefined) {
      this.#open.set(node, bundle = new Bundle(node, this.#send));
      // The calls of a batch begin together. A timer would gather few more, and delay a lone call.
      void Promise.resolve().then(() => this.flush(node));
    }
    return bundle.add(call);
  }

  /** Call before any other request to the node, so that it does not overtake earlier calls. */
  flush(node: NodeId): void {
    const bundle = this.#open.get(node);
    if (bundle === undefined) return;
    this.#open.delete(node);
    void bundle.send();
  }
}

interface Waiting {
  readonly call: Bundled;
  readonly resolve: (value: unknown) => void;
  readonly reject: (error: unknown) => void;
}

class Bundle {
  bytes = 0;
  readonly #node: NodeId;
  readonly #send: Send;
  /** In the order of the calls. */
  readonly #waiting = new Set<Waiting>();
  readonly #stop = new AbortController();

  constructor(node: NodeId, send: Send) {
    this.#node = node;
    this.#send = send;
  }

  add(call: Bundled): Promise<unknown> {
    return new Promise((resolve, reject) => {
      const waiting = { call, resolve, reject };
      this.#waiting.add(waiting);
      this.bytes += bytesOf(call);
      call.turn.stop = { abort: () => this.#leave(waiting) };
      if (call.trail !== undefined) call.trail.servedBy = undefined;
    });
  }

  /** Never rejects. */
  async send(): Promise<void> {
    const sent = [...this.#waiting];
    try {
      if (sent.length === 1) await this.#sendAlone(sent[0]!);
      else if (sent.length > 1) await this.#sendTogether(sent);
    } catch (error) {
      MARK: mark?.("bundle: broken after some of its replies", this.#waiting.size < sent.length);
      for (const { reject } of this.#waiting) reject(error);
    }
  }

  async #sendAlone({ call, resolve }: Waiting): Promise<void> {
    const { head, args, alternatives, endsIfSilent, turn, trail } = call;
    const exchange = { stop: this.#stop, alternatives, endsIfSilent, isLongLived: false, turn, trail };
    resolve(await single(this.#send(this.#node, { kind: "call", ...head, args }, exchange)));
  }

  async #sendTogether(sent: readonly Waiting[]): Promise<void> {
    const trail: Trail = {};
    const replies = this.#send(this.#node, { kind: "calls", runs: runsOf(sent) }, {
      stop: this.#stop,
      alternatives: alternativesOf(sent),
      endsIfSilent: false,
      onSilent: () => this.#onSilent(),
      isLongLived: false,
      trail,
    });
    for await (const some of replies) {
      for (const reply of some as readonly BundledReply[]) this.#settle(sent[reply.index]!, reply, trail);
    }
    if (this.#waiting.size > 0) throw noReply();
  }

  #settle(waiting: Waiting, reply: BundledReply, { position }: Trail): void {
    if (!this.#waiting.delete(waiting)) return;
    const { call: { turn, trail }, resolve, reject } = waiting;
    turn.phases = reply.phases;
    if (trail !== undefined) {
      trail.servedBy = this.#node;
      trail.position = position;
    }
    if ("error" in reply) reject(errorOfPeer(reply.error));
    else resolve(reply.value);
  }

  /** A write that cannot be repeated keeps waiting, while the other calls go to the next replica. */
  #onSilent(): void {
    const leaving = [...this.#waiting].filter(({ call }) => call.endsIfSilent);
    // The transport then knows whether the request has left this node.
    if (leaving.length === this.#waiting.size) return this.#stop.abort();
    MARK: mark?.("bundle: some calls leave a silent node", leaving.length > 0);
    for (const waiting of leaving) this.#leave(waiting);
  }

  /** The serving node ends the call at its timeout, or when the last call has left. */
  #leave(waiting: Waiting): void {
    if (!this.#waiting.delete(waiting)) return;
    waiting.reject(noReply());
    if (this.#waiting.size === 0) this.#stop.abort();
  }
}

/** As if the call began a run. */
function bytesOf({ head, args }: Bundled): number {
  return headBytes + (head.token?.length ?? 0) + args.bytes;
}

function runsOf(sent: readonly Waiting[]): CallRun[] {
  const runs: { readonly head: CallHead; readonly args: Packed[] }[] = [];
  for (const { call: { head, args } } of sent) {
    const last = runs.at(-1);
    if (last !== undefined && isSame(last.head, head)) last.args.push(args);
    else runs.push({ head, args: [args] });
  }
  return runs;
}

function isSame(a: CallHead, b: CallHead): boolean {
  return a.name === b.name && a.timeoutMs === b.timeoutMs && a.load === b.load && a.token === b.token &&
    a.timed === b.timed && a.own === b.own && a.began === b.began && a.deadline === b.deadline &&
    a.groups?.length === b.groups?.length &&
    (a.groups?.every((group, at) => group === b.groups![at]) ?? true);
}

function alternativesOf(sent: readonly Waiting[]): NodeId[] {
  const nodes = new Set<NodeId>();
  for (const { call } of sent) for (const node of call.alternatives) nodes.add(node);
  return [...nodes];
}
