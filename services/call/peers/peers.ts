/**
 * Runs operations at the nearest replica of a group, which is this node if it has one. It fails over to the next replica
 * whenever that cannot apply a write twice.
 */
import { CarillonError, type ErrorCode, unknownAdvice } from "../../../core/errors.ts";
import type { GroupId, NodeId } from "../../../core/ids.ts";
import { errorFrom } from "../../../core/reasons.ts";
import { groupById, groupName, hasGroup, type Topology } from "../../../core/topology.ts";
import type { CallOptions } from "../../api.ts";
import { timerOf, withTimer } from "../../phases.ts";
import { learns, unreachableGroup } from "../../replica/replicas.ts";
import type { Context } from "../context.ts";
import { effectsOf, withOutcome } from "../effects.ts";
import { prolongedOutage } from "../outages.ts";
import { ForwardedBounds } from "../idempotency/first_attempt.ts";
import { Resends, resendsOf } from "../idempotency/resends.ts";
import { Bundles } from "./bundles.ts";
import { type Kind, Packed, PeerCodec } from "./codec.ts";
import { callerEndOf, deadlineAt, endOfWrite, lateArrival, overdue } from "../deadline.ts";
import { Broken, errorOfPeer, type Exchange, noReply, single, type Turn } from "./exchange.ts";
import { Liveness, type Ping } from "./liveness.ts";
import type { Handler, PeerCall, PeerStream } from "./operations.ts";
import { PeerServer } from "./server.ts";
import type { Trail } from "./trail.ts";
import type { CallHead, Load, PeerReply, PeerRequest, PeerTransport } from "./transport.ts";

/** A `write` that may have arrived is not sent again. A `repeatable` write is, because it is idempotent. */
export type Effect = "read" | "write" | "repeatable";

export interface Calling {
  readonly what: () => string;
  readonly options?: CallOptions | undefined;
  /** Default `read`. */
  readonly effect?: Effect;
  /** Go to another replica while the local one lags. Only for callers that do not rely on the local state afterwards. */
  readonly avoidsLag?: boolean;
  /** Part of a move, which needs throughput more than a quick fail-over. */
  readonly isBulk?: boolean;
  /** The wait of a long poll, in addition to the timeout. */
  readonly waitMs?: number | undefined;
  /**
   * `trailOf` the client's options, if this is the client's whole call and not one step of it. The serving node then
   * applies admission control, which must not interrupt a call between its steps.
   */
  readonly trail?: Trail | undefined;
  /** See `Operation.isRenewal`. */
  readonly isRenewal?: boolean | undefined;
  /** Its result is about as large as one value at most, so the call may share a request with others. */
  readonly isSmall?: boolean;
  /** It duplicates a request to the nearest replica, and so goes to another one. */
  readonly isStandby?: boolean | undefined;
  /** Only this node may serve the call. */
  readonly node?: NodeId;
}

export interface Opening extends Pick<Calling, "avoidsLag" | "trail" | "isStandby"> {
  readonly what: () => string;
  /** Ends the stream. It must abort eventually, unless the stream has ended. */
  readonly signal: AbortSignal;
  /** For opening it. */
  readonly timeoutMs?: number | undefined;
  /** No other replica could continue the stream, so it does not end merely because its node is slow or lacks a quorum. */
  readonly isPinned?: boolean;
}

/** A stream from one replica. If it fails with a temporary error, open it again. */
export interface PeerConnection<Item, Message> extends AsyncIterable<Item> {
  send(message: Message): void;
}

/** Added to a call's timeout, so that the serving node's more precise error usually arrives first. */
const graceMs = 250;

/** Errors that another replica may not have. */
const ofNode: readonly ErrorCode[] = ["closed", "joining", "disk-full", "overloaded", "no-quorum"];

export class Peers {
  readonly #context: Context;
  readonly #transport: PeerTransport | undefined;
  readonly #codec: PeerCodec;
  readonly #liveness: Liveness;
  readonly #server: PeerServer;
  readonly #bundles: Bundles;
  /** By the name of the call. */
  readonly #handlers: Map<string, Handler<never, unknown>>;
  /** For ending all requests to other nodes. */
  readonly #exchanges: Set<AbortController>;
  /** That of the node's own context, which may be this one. */
  readonly #own: Peers;
  readonly #clocks = { mono: () => this.#context.mono(), unixMs: () => this.#context.now() / 1_000 };
  readonly #bounds: ForwardedBounds;
  #lastStream = 0;
  /** The groups for which `#isNeeded` was computed. The array is replaced when the topology changes. */
  #groups: Topology["groups"] | null = null;
  #isNeeded = false;

  /** With `own`, this one serves applications, and shares all state with that. */
  constructor(context: Context, transport: PeerTransport | undefined, kinds: readonly Kind[], own?: Peers) {
    this.#own = own ?? this;
    this.#exchanges = own ? own.#exchanges : new Set();
    this.#handlers = own ? own.#handlers : new Map();
    this.#context = context;
    this.#transport = transport;
    this.#bounds = new ForwardedBounds(context);
    this.#codec = new PeerCodec(kinds);
    // The exchange has recorded a failure.
    const ping: Ping = (node, behind) =>
      this.#tell(node, { kind: "ping", ...behind && { behind } })
        .then((groups) => (groups ?? []) as GroupId[], () => null);
    this.#liveness = own ? own.#liveness : new Liveness(context.after, ping);
    this.#server = own ? own.#server : new PeerServer(context, this.#codec, transport);
    this.#server.applications = context;
    this.#bundles = own
      ? own.#bundles
      : new Bundles((node, request, exchange) => this.#exchange(node, this.#codec.encode(request), exchange));
  }

  /** Call once the replicas have been restored. */
  start(): void {
    this.#transport?.serve((request, signal) => this.#server.serve(request, signal));
  }

  close(): void {
    this.#liveness.close();
    this.#server.close();
    for (const exchange of this.#exchanges) exchange.abort();
  }

  /** Makes `handler` serve a `handledCall` at this node, whichever node calls. */
  handle<Args, Result>(call: PeerCall<Args, Result>, handler: NoInfer<Handler<Args, Result>>): void {
    this.#handlers.set(call.name, handler);
  }

  handlerOf<Args, Result>(call: PeerCall<Args, Result>): Handler<Args, Result> | undefined {
    return this.#handlers.get(call.name) as Handler<Args, Result> | undefined;
  }

  /** See `PeerServer.served`. */
  get served(): ReadonlyMap<string, number> {
    return this.#server.served;
  }

  /** Whether this node has a replica of the group. */
  has(group: GroupId): boolean {
    const { orderer } = this.#context;
    return hasGroup(orderer.topology, group) && learns(orderer, group);
  }

  /** Whether calls for the group run at this node now. */
  serves(group: GroupId): boolean {
    return this.has(group) && !this.lags(group);
  }

  /** Whether this node has the group, but is far behind, or has stopped following it because its disk is full. */
  lags(group: GroupId): boolean {
    return this.#context.orderer.laggingGroups()?.has(group) === true && this.isReady;
  }

  get lagsAnywhere(): boolean {
    return (this.#context.orderer.laggingGroups()?.size ?? 0) > 0 && this.isReady;
  }

  /** False if this node has all groups and keeps up with them, or has no transport. Calls then skip all routing. */
  get isNeeded(): boolean {
    const { groups } = this.#context.orderer.topology;
    if (groups !== this.#groups) {
      this.#groups = groups;
      this.#isNeeded = this.#transport !== undefined && !groups.every(({ id }) => this.has(id));
    }
    return this.#isNeeded || this.lagsAnywhere;
  }

  /** Whether other nodes can be called. False only without a transport, as in a single in-memory node. */
  get isReady(): boolean {
    return this.#transport !== undefined;
  }

  /** `groups`: the serving node must replicate all of them. Throws `unreachable` or `no-quorum` if none responds. */
  async call<Args, Result>(
    { name, run }: PeerCall<Args, Result>,
    groups: readonly GroupId[],
    args: Args,
    calling: Calling,
  ): Promise<Result> {
    const { options = {}, effect = "read", waitMs, trail } = calling;
    if (this.#runsHere(groups, calling)) return await run(this.#context, args, options);
    if (effect !== "read" && this.#context.mono() >= callerEndOf(options)) throw overdue(calling.what());
    const { timeoutMs } = options;
    const timer = timerOf(options);
    for (const group of groups) {
      if (effect === "read") timer?.onRead(group);
      else timer?.onWrite(group);
    }
    const load = calling.isRenewal || trail?.isExempt ? "exempt" : waitMs ? "waiting" : "working";
    const endsAt = effect === "read" ? Infinity : endOfWrite(this.#context, options, waitMs);
    const first: CallHead = {
      name,
      groups,
      timeoutMs,
      load: trail && load,
      token: trail?.uncheckedToken,
      holder: waitMs ? trail?.holder : undefined,
      timed: timer && true,
      own: this.#own === this || undefined,
      began: this.#bounds.of(groups, options),
      deadline: deadlineAt(this.#context, endsAt),
    };
    let head = first;
    const request = this.#mayBundle(calling)
      ? this.#codec.pack(args).detach()
      : this.#codec.encode({ kind: "call", ...head, args } satisfies PeerRequest);
    const endsIfSilent = effect !== "write";
    const effects = effect === "read" ? undefined : effectsOf(options);
    effects?.add();
    const given = effect === "read" ? undefined : resendsOf(options);
    const resends = given ?? (effect === "repeatable" ? new Resends(this.#clocks) : undefined);
    try {
      const send: Attempt<Result> = (node, alternatives, turn) => {
        const resend = resends?.token;
        if (request instanceof Packed && resend === undefined) {
          return this.#bundles.add(node, {
            head,
            args: request,
            alternatives,
            endsIfSilent,
            turn,
            trail,
          }) as Promise<
            Result
          >;
        }
        const exchange = {
          stop: turn.stop = new AbortController(),
          alternatives,
          endsIfSilent,
          isLongLived: false,
          isBulk: calling.isBulk,
          turn,
          trail,
        };
        const isSame = resend === undefined && head === first;
        const bytes = isSame ? request as Uint8Array : this.#resent(head, request, resend);
        return single(this.#exchange(node, bytes, exchange)) as Promise<Result>;
      };
      const attempt: Attempt<Result> = endsAt === Infinity
        ? send
        : (node, alternatives, turn) =>
          send(node, alternatives, turn).catch((error: unknown) => {
            // If time is left here, it was a clock that made the request late.
            const arrivedAt = lateArrival(error);
            if (arrivedAt === undefined || turn.isOver || this.#context.mono() > endsAt) throw error;
            head = { ...head, deadline: deadlineAt(this.#context, endsAt, arrivedAt) };
            return attempt(node, alternatives, turn);
          });
      const result = await this.#atNearest<Result>(
        groups,
        calling,
        resends === undefined
          ? attempt
          : (node, others, turn) => resends.send(() => attempt(node, others, turn)),
      );
      if ((result as { readonly ok?: unknown } | null | undefined)?.ok === false) effects?.remove();
      return result;
    } catch (error) {
      if (error instanceof CarillonError && error.outcome === "none") effects?.remove();
      this.#bounds.failed(groups, error);
      throw error;
    }
  }

  /** Resolves when a replica has opened the stream. Throws like `call`. */
  async open<Args, Item, Message>(
    { name, open }: PeerStream<Args, Item, Message>,
    groups: readonly GroupId[],
    args: Args,
    given: Opening,
  ): Promise<PeerConnection<Item, Message>> {
    const { what, signal, timeoutMs, isPinned = false, trail } = given;
    if (this.#runsHere(groups, given)) {
      const { items, receive } = await open(this.#context, args, signal);
      return { [Symbol.asyncIterator]: () => items[Symbol.asyncIterator](), send: (one) => receive?.(one) };
    }
    const options = { signal, ...timeoutMs !== undefined && { timeoutMs } };
    const opened = this.#atNearest<PeerConnection<Item, Message>>(
      groups,
      { what, options, isStandby: given.isStandby },
      async (node, alternatives, turn) => {
        const stop = turn.stop = new AbortController();
        const stream = `${this.#context.orderer.origin}/${++this.#own.#lastStream}`;
        const load: Load = trail?.isExempt ? "exempt" : "streaming";
        const request = {
          kind: "open",
          name,
          args,
          stream,
          groups: isPinned ? [] : groups,
          ...this.#own === this && { own: true as const },
          ...trail && { load, token: trail.uncheckedToken, holder: trail.holder },
        } as const;
        const abort = (): void => stop.abort();
        const exchange = {
          stop,
          alternatives,
          endsIfSilent: true,
          isLongLived: !isPinned,
          trail,
        };
        const replies = this.#exchange(node, this.#codec.encode(request satisfies PeerRequest), exchange);
        await replies.next();
        if (trail !== undefined) trail.isExempt = true;
        exchange.endsIfSilent = !isPinned;
        signal.addEventListener("abort", abort);
        if (signal.aborted) abort();
        return {
          [Symbol.asyncIterator]: () => this.#items(node, replies) as AsyncIterator<Item>,
          // The reader would wait for the response to a lost message for ever, so the stream fails instead.
          send: (message) => void this.#tell(node, { kind: "send", stream, message }, !isPinned).catch(abort),
        };
      },
    );
    if (trail !== undefined) trail.opening = opened.catch(() => {});
    return await opened;
  }

  /** Reuses the encoded arguments, because the caller may have changed its own since. */
  #resent(head: CallHead, first: Packed | Uint8Array, resend: string | undefined): Uint8Array {
    const args = first instanceof Packed ? first : (this.#codec.decode(first) as { args: unknown }).args;
    return this.#codec.encode(
      { kind: "call", ...head, ...resend !== undefined && { resend }, args } satisfies PeerRequest,
    );
  }

  /** A replica that lags still serves what no other node could. */
  #runsHere(groups: readonly GroupId[], { avoidsLag, node }: Pick<Calling, "avoidsLag" | "node">): boolean {
    if (node !== undefined) return node === this.#context.orderer.self;
    return groups.every((group) => this.has(group)) &&
      !(avoidsLag && groups.some((group) => this.lags(group)) && this.#replicasOf(groups).length > 0);
  }

  /** Only a whole request can be cancelled at the serving node, and its replies wait for each other. */
  #mayBundle({ isSmall = false, isRenewal, waitMs, options }: Calling): boolean {
    return isSmall && !isRenewal && !waitMs && options?.signal === undefined;
  }

  async *#items(node: NodeId, replies: AsyncGenerator<unknown>): AsyncGenerator<unknown> {
    try {
      yield* replies;
    } catch (error) {
      if (!(error instanceof CarillonError)) throw error;
      if (ofNode.includes(error.code)) this.#liveness.refused(node);
      if (!(error instanceof Broken) && error.code !== "closed") throw withoutOutcome(error);
      const why = "the connection to the node that has the data was lost";
      throw new CarillonError("unreachable", `Cannot continue this stream: ${why}`, {
        retryable: true,
        cause: error,
      });
    }
  }

  /** Tries the replicas in turn, within the caller's timeout. A call that fails stops its current attempt. */
  async #atNearest<T>(
    groups: readonly GroupId[],
    calling: Calling,
    attempt: Attempt<T>,
  ): Promise<T> {
    const { orderer, requests, limits } = this.#context;
    const { what, options: { signal, timeoutMs = limits.timeoutMs } = {}, effect = "read", waitMs = 0 } =
      calling;
    if (!this.isReady) {
      throw unreachableGroup(orderer, groups.find((group) => !this.has(group)) ?? groups[0]!);
    }
    // An invalid timeout is left for `ask` to refuse.
    const isValid = timeoutMs > 0 && timeoutMs <= limits.timeoutMsMax && waitMs >= 0;
    const withinMs = isValid
      ? Math.min(Math.ceil(timeoutMs * 17 / 16 + waitMs * 9 / 8) + graceMs, limits.timeoutMsMax)
      : timeoutMs;
    const turn: Turn = { stop: null, isOver: false, phases: undefined };
    try {
      const options = withTimer({ timeoutMs: withinMs, ...signal && { signal } }, timerOf(calling.options));
      const call = { what, options, write: effect !== "read", phase: "forwarding" } as const;
      return await requests.ask<T>(call, (request) => {
        this.#inTurn(groups, calling, turn, attempt).then((result) => {
          requests.explain(request, turn.phases);
          requests.settle(request, result);
        }, (error: CarillonError) => {
          requests.explain(request, turn.phases);
          requests.fail(request, error);
        });
      });
    } catch (error) {
      turn.isOver = true;
      turn.stop?.abort();
      throw error;
    }
  }

  async #inTurn<T>(
    groups: readonly GroupId[],
    { what, effect = "read", isStandby, node: only }: Calling,
    turn: Turn,
    attempt: Attempt<T>,
  ): Promise<T> {
    const { orderer } = this.#context;
    const candidates = only === undefined ? this.#replicasOf(groups) : [only];
    const nodes = this.#liveness.healthyFirst(this.#transport!.nearestFirst(candidates), groups).slice(
      isStandby ? 1 : 0,
    );
    const names = groups.map((group) => groupName(orderer.topology, group));
    const outage = (): CarillonError | undefined =>
      groups.map((group) => prolongedOutage(orderer, group, what())).find((error) => error !== null);
    const isDown = (group: GroupId): boolean =>
      hasGroup(orderer.topology, group) && (orderer.outage(group)?.forMs ?? 0) > 0;
    let mayBeApplied = false;
    const final = (error: CarillonError): CarillonError =>
      effect === "read" ? withoutOutcome(error) : mayBeApplied ? withOutcome(error, "unknown") : error;
    let refusal: CarillonError | undefined;
    let cause: unknown;
    for (const [index, node] of nodes.entries()) {
      if (turn.isOver) break;
      // If all are silent, one is tried in case it has just returned.
      if (this.#liveness.isSilent(node) && (index > 0 || outage() !== undefined)) continue;
      // A late ping alone may only wait for a new link.
      if (index > 0 && this.#liveness.isDoubtful(node) && groups.some(isDown)) continue;
      try {
        return await attempt(node, nodes.slice(index + 1), turn);
      } catch (error) {
        if (!(error instanceof CarillonError)) throw error;
        cause = error;
        const lacksGroup = error.code === "unreachable" && names.includes(error.facts["group"] as string);
        if (!(error instanceof Broken)) {
          if (!lacksGroup && !ofNode.includes(error.code) || error.outcome === "applied") throw final(error);
          this.#liveness.refused(node);
          if (error.code === "joining") this.#liveness.mayBeBehind(node);
          if (error.code !== "closed") refusal = error;
        }
        mayBeApplied ||= error.outcome !== "none";
        if (mayBeApplied && effect === "write") {
          throw error instanceof Broken || error.code === "closed" ? lostWrite(what(), error) : error;
        }
      }
    }
    throw final(refusal ?? outage() ?? noReplicaResponds(what(), names, this.#namesOf(nodes), cause));
  }

  #replicasOf(groups: readonly GroupId[]): readonly NodeId[] {
    const { topology, self } = this.#context.orderer;
    if (!groups.every((group) => hasGroup(topology, group))) return [];
    const { learners } = groupById(topology, groups[0]!);
    if (groups.length === 1 && !learners.includes(self)) return learners;
    return learners.filter((node) =>
      node !== self && groups.every((group) => groupById(topology, group).learners.includes(node))
    );
  }

  #namesOf(nodes: readonly NodeId[]): string[] {
    return this.#context.orderer.topology.nodes.filter(({ id }) => nodes.includes(id)).map(({ name }) =>
      name
    );
  }

  async #tell(node: NodeId, request: PeerRequest, endsIfSilent = true): Promise<unknown> {
    const exchange = { stop: new AbortController(), alternatives: [], endsIfSilent, isLongLived: false };
    return await single(this.#exchange(node, this.#codec.encode(request), exchange));
  }

  /** Yields the values of the replies, of which there is at least one. Throws `Broken`, or the serving node's error. */
  async *#exchange(node: NodeId, request: Uint8Array, exchange: Exchange): AsyncGenerator<unknown> {
    const { stop, alternatives, isLongLived, isBulk, trail, turn } = exchange;
    this.#bundles.flush(node);
    const unmonitor = this.#liveness.monitor(node, {
      alternatives,
      onSilent: () => exchange.endsIfSilent ? stop.abort() : exchange.onSilent?.(),
    });
    const release = (): void => {
      unmonitor();
      this.#exchanges.delete(stop);
    };
    this.#exchanges.add(stop);
    // Not left to `finally`, which never runs if the reader has stopped reading.
    stop.signal.addEventListener("abort", release);
    let reply: PeerReply | undefined;
    if (trail !== undefined) trail.servedBy = undefined;
    try {
      for await (const bytes of this.#transport!.send(node, request, stop.signal, isLongLived, isBulk)) {
        this.#liveness.responded(node);
        reply = this.#codec.decode(bytes) as PeerReply;
        if (turn !== undefined) turn.phases = reply.phases;
        if (trail !== undefined) {
          trail.servedBy = node;
          trail.position = reply.position ?? trail.position;
        }
        if ("value" in reply) yield reply.value;
      }
    } catch (error) {
      if (!stop.signal.aborted) this.#liveness.failed(node);
      const outcome = error instanceof CarillonError && error.code === "unreachable"
        ? error.outcome
        : "unknown";
      throw new Broken("unreachable", (error as Error).message, { outcome, cause: error });
    } finally {
      release();
    }
    if (reply === undefined) throw noReply();
    if ("error" in reply) throw errorOfPeer(reply.error);
  }
}

/** It sets `turn.stop`, which ends its request. */
type Attempt<T> = (node: NodeId, alternatives: readonly NodeId[], turn: Turn) => Promise<T>;

function withoutOutcome(error: CarillonError): CarillonError {
  if (error.outcome === "none") return error;
  const { code, message, retryable, facts } = error;
  return new CarillonError(code, message, { retryable, facts, cause: error });
}

function lostWrite(what: string, cause: CarillonError): CarillonError {
  return errorFrom("unreachable", {
    action: what,
    text: "the connection to the node that has the data broke",
    remark: `; ${unknownAdvice}`,
  }, { outcome: "unknown", retryable: true, cause });
}

function noReplicaResponds(what: string, groups: string[], nodes: string[], cause: unknown): CarillonError {
  const why = nodes.length === 0
    ? `no node replicates ${groups.join(" together with ")}`
    : `no replica of group ${groups[0]} responds (${nodes.join(", ")}); try again later`;
  return new CarillonError("unreachable", `Cannot ${what}: ${why}`, {
    retryable: nodes.length > 0,
    facts: { groups, nodes },
    cause,
  });
}
