/**
 * Runs the operations that other nodes request. The requesting node has authorized and admitted its caller, unless it passes
 * on a token, and the link has authenticated that node as a member (docs/design/calls.md).
 */
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import { formatPosition } from "../../../core/position.ts";
import { hasGroup } from "../../../core/topology.ts";
import type { Version } from "../../api.ts";
import { PhaseTimer, withTimer } from "../../phases.ts";
import { unreachableGroup } from "../../replica/replicas.ts";
import type { Context } from "../context.ts";
import { prolongedOutage } from "../outages.ts";
import { withBegan } from "../idempotency/first_attempt.ts";
import { givenResends, withResends } from "../idempotency/resends.ts";
import { BundleReplies } from "./bundle_replies.ts";
import type { Packed, PeerCodec } from "./codec.ts";
import { acceptDeadline } from "../deadline.ts";
import { callNamed, streamNamed } from "./operations.ts";
import type { CallHead, CallRun, PeerError, PeerReply, PeerRequest, PeerTransport } from "./transport.ts";

const quorumCheckMs = 1_000;

interface OpenStream {
  readonly groups: readonly GroupId[];
  /** Its reason, if it is a `CarillonError`, is what the reader gets. */
  readonly stop: AbortController;
  receive: ((message: never) => void) | undefined;
}

export class PeerServer {
  /** The calls and streams that have been run, by name. Only known names are counted. */
  readonly served = new Map<string, number>();
  /** The context of requests that are not marked as `own`. */
  applications: Context;
  readonly #context: Context;
  readonly #codec: PeerCodec;
  readonly #transport: PeerTransport | undefined;
  readonly #streams = new Map<string, OpenStream>();
  #cancelCheck: (() => void) | null = null;

  constructor(context: Context, codec: PeerCodec, transport: PeerTransport | undefined) {
    this.#transport = transport;
    this.applications = this.#context = context;
    this.#codec = codec;
  }

  async *serve(bytes: Uint8Array, signal: AbortSignal): AsyncGenerator<Uint8Array> {
    let reportsPosition = false;
    let leave: (() => void) | undefined;
    let timer: PhaseTimer | undefined;
    const encode = (reply: PeerReply): Uint8Array => {
      if (timer !== undefined) reply = { ...reply, phases: timer.times() };
      if (!reportsPosition) return this.#codec.encode(reply);
      reportsPosition = false;
      return this.#codec.encode({ ...reply, position: this.#position() });
    };
    try {
      const request = this.#codec.decode(bytes) as PeerRequest;
      if (request.kind === "calls") return yield* this.#serveBundle(request.runs, bytes.byteLength, signal);
      if ("load" in request) {
        this.#checkToken(request);
        reportsPosition = true;
        leave = this.#transport?.admit?.(request.load!, bytes.byteLength, request.holder);
      }
      if ("timed" in request) timer = new PhaseTimer(this.#context);
      if (request.kind !== "open") yield encode({ value: await this.#respond(request, signal, timer) });
      else for await (const value of this.#stream(request, signal)) yield encode({ value });
    } catch (thrown) {
      if (signal.aborted) return;
      yield encode({ error: this.#errorOf(thrown) });
    } finally {
      leave?.();
    }
  }

  close(): void {
    this.#cancelCheck?.();
    for (const { stop } of this.#streams.values()) stop.abort(closing());
  }

  /** Starts the calls in their order, and replies to each as soon as it has ended. */
  async *#serveBundle(
    runs: readonly CallRun[],
    bytes: number,
    signal: AbortSignal,
  ): AsyncGenerator<Uint8Array> {
    const calls = runs.reduce((sum, { args }) => sum + args.length, 0);
    const replies = new BundleReplies(calls, signal);
    const bytesEach = Math.ceil(bytes / calls);
    let index = 0;
    for (const { head, args } of runs) {
      for (const each of args) void this.#serveBundled(head, each, index++, bytesEach, replies);
    }
    for await (const value of replies) yield this.#codec.encode({ value, position: this.#position() });
  }

  /** Never rejects. */
  async #serveBundled(
    call: CallHead,
    args: unknown,
    index: number,
    bytes: number,
    replies: BundleReplies,
  ): Promise<void> {
    const signal = replies.signalOf(index);
    let leave: (() => void) | undefined;
    let timer: PhaseTimer | undefined;
    let reply: Packed;
    try {
      this.#checkToken(call);
      if (call.load !== undefined) leave = this.#transport?.admit?.(call.load, bytes);
      if (call.timed) timer = new PhaseTimer(this.#context);
      const value = await this.#run(call, args, signal, timer);
      reply = this.#codec.pack({ index, value, phases: timer?.times() });
    } catch (thrown) {
      if (signal.aborted) return leave?.();
      reply = this.#codec.pack({ index, error: this.#errorOf(thrown), phases: timer?.times() });
    }
    replies.add(index, reply, leave);
  }

  #checkToken({ token }: Pick<CallHead, "token">): void {
    if (token !== undefined) this.#transport?.checkToken?.(token);
  }

  #position(): Version {
    return formatPosition(this.#context.replicas.position());
  }

  #respond(
    request: Exclude<PeerRequest, { kind: "open" | "calls" }>,
    signal: AbortSignal,
    timer?: PhaseTimer,
  ): unknown {
    if (request.kind === "ping") return request.behind ? this.#context.orderer.groupsBehind() : null;
    if (request.kind === "send") {
      return this.#streams.get(request.stream)?.receive?.(request.message as never);
    }
    return this.#run(request, request.args, signal, timer);
  }

  #run(
    { name, groups, timeoutMs, own, resend, began, deadline }: CallHead,
    args: unknown,
    signal: AbortSignal,
    timer?: PhaseTimer,
  ): unknown {
    this.#checkServes(groups ?? []);
    const options = withTimer(timeoutMs === undefined ? { signal } : { signal, timeoutMs }, timer);
    if (deadline !== undefined) acceptDeadline(this.#context, options, deadline);
    if (resend !== undefined) withResends(options, givenResends(resend));
    else if (began !== undefined) withBegan(options, began);
    return this.#counted(callNamed(name) ?? unknown(name)).run(
      own ? this.#context : this.applications,
      args as never,
      options,
    );
  }

  async *#stream(
    { name, args, stream: id, groups, own }: Extract<PeerRequest, { kind: "open" }>,
    signal: AbortSignal,
  ): AsyncGenerator<unknown> {
    this.#checkServes(groups);
    const stream: OpenStream = { groups, stop: new AbortController(), receive: undefined };
    const { stop } = stream;
    signal.addEventListener("abort", () => stop.abort());
    this.#streams.set(id, stream);
    this.#cancelCheck ??= this.#context.after(quorumCheckMs, () => this.#checkQuorums());
    try {
      const { items, receive } = await this.#counted(streamNamed(name) ?? unknown(name))
        .open(own ? this.#context : this.applications, args as never, stop.signal);
      stream.receive = receive;
      yield null;
      for await (const item of items) {
        yield item;
        stop.signal.throwIfAborted();
      }
    } catch (error) {
      throw stop.signal.reason instanceof CarillonError ? stop.signal.reason : error;
    } finally {
      this.#streams.delete(id);
      stop.abort();
    }
  }

  #counted<T extends { readonly name: string }>(operation: T): T {
    this.served.set(operation.name, (this.served.get(operation.name) ?? 0) + 1);
    return operation;
  }

  /** Throws an error after which the caller tries the next replica. */
  #checkServes(groups: readonly GroupId[]): void {
    const { requests, peers, orderer } = this.#context;
    if (requests.closed) throw closing();
    // The caller may have adopted a group before this node, or may not yet know of its removal.
    const absent = groups.find((group) => !hasGroup(orderer.topology, group));
    if (absent !== undefined) throw unreachableGroup(orderer, absent);
    const group = groups.find((group) => peers.lags(group));
    if (group !== undefined) throw orderer.isLeftBehind(group) ? leftBehind() : lagging();
  }

  /** If only this node is cut off from its group, the readers can continue at another replica. */
  #checkQuorums(): void {
    const { orderer, after, requests } = this.#context;
    const errors = new Map<GroupId, CarillonError | null>();
    for (const { groups, stop } of this.#streams.values()) {
      for (const group of groups) {
        if (!errors.has(group)) errors.set(group, prolongedOutage(orderer, group, "continue this stream"));
        const error = errors.get(group);
        if (error) stop.abort(error);
      }
    }
    const isIdle = this.#streams.size === 0 || requests.closed;
    this.#cancelCheck = isIdle ? null : after(quorumCheckMs, () => this.#checkQuorums());
  }

  #errorOf(thrown: unknown): PeerError {
    const error = thrown instanceof CarillonError ? thrown : this.#internal(thrown);
    const { code, message, outcome, retryable, retryAfterMs, facts } = error;
    return { code, message, outcome, retryable, ...retryAfterMs !== undefined && { retryAfterMs }, facts };
  }

  #internal(thrown: unknown): CarillonError {
    this.#context.orderer.report(thrown);
    const why = "the node that has the data had an internal error; see its log";
    return new CarillonError("internal", `Cannot serve this request: ${why}`, { outcome: "unknown" });
  }
}

function closing(): CarillonError {
  return new CarillonError("closed", "Cannot serve another node: this node is closing");
}

function lagging(): CarillonError {
  const why = "the replicas that respond are still catching up; try again";
  return new CarillonError("joining", `Cannot serve this request: ${why}`, { retryable: true });
}

function leftBehind(): CarillonError {
  const why = "the replicas that respond have fallen behind because their disks are full; free disk space";
  return new CarillonError("disk-full", `Cannot serve this request: ${why}`, {
    retryable: true,
    retryAfterMs: 5_000,
  });
}

function unknown(name: string): never {
  const why = "the node that has the data does not support it; upgrade all nodes";
  throw new CarillonError("joining", `Cannot run the operation "${name}": ${why}`, { retryable: true });
}
