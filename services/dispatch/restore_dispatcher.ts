/**
 * Runs the calls of a restore. Under `async`, one on closed data returns only when a quorum has synced what it has written or
 * read, because a restore continues after an outage, and would not notice that earlier pages are gone. Acceptors that know of
 * the closing sync before they vote, but any of them may have missed it (docs/design/journal.md#what-async-syncs).
 */
import { CarillonError } from "../../core/errors.ts";
import type { Ballot, GroupId } from "../../core/ids.ts";
import { mark } from "../../core/mark.ts";
import { metaId } from "../../core/topology.ts";
import type { CallOptions, Key, LogSettings } from "../api.ts";
import type { Context } from "../call/context.ts";
import { withOutcome } from "../call/effects.ts";
import { partitionsOf } from "../call/partitions.ts";
import { ready } from "../call/ready.ts";
import { awaitedBackup } from "../call/restore/restoring.ts";
import { mayLoseCommands, syncGroup } from "../call/ordering/synced.ts";
import { knownLog } from "../log/find.ts";
import { parseKey } from "../machines/keys.ts";
import { logOperations } from "../operations/log.ts";
import { type Invoker, type Operation, optionsIn } from "../operations/operation.ts";
import { Dispatcher } from "./dispatcher.ts";
import { type Call, describe, type Subject } from "./subject.ts";

/** The sync of each group that is in progress, and the one that follows it. */
interface Syncs {
  readonly running: Promise<Ballot>;
  next?: Promise<Ballot>;
}

const syncsOf = new WeakMap<Context["replicas"], Map<GroupId, Syncs>>();

/**
 * Call this before each request of a restore, since this node may have missed the closing too. Resolves when its topology has
 * every earlier change. Null if no group needs syncs.
 */
export function learnOfClosings(context: Context): Promise<void> | null {
  const replica = context.replicas.kvs.get(metaId)?.replica;
  const { groups } = context.orderer.topology;
  if (replica === undefined || !groups.some(({ id }) => mayLoseCommands(context, id))) return null;
  return ready(context, replica, undefined, () => "find out which data is closed for a restore")
    .then(async () => {
      for (const adopt of context.adopters) await adopt();
    });
}

export class RestoreDispatcher implements Invoker {
  readonly #context: Context;
  readonly #subject: Subject;
  readonly #dispatcher: Dispatcher;

  constructor(context: Context, subject: Subject) {
    this.#context = context;
    this.#subject = subject;
    this.#dispatcher = new Dispatcher(context, subject);
  }

  invoke<Args extends unknown[], Result>(operation: Operation<Args, Result>, args: Args): Result {
    const context = this.#context;
    const { topology } = context.orderer;
    const closed = topology.groups
      .filter((group) => awaitedBackup(topology, group) !== undefined && mayLoseCommands(context, group.id));
    if (closed.length === 0 || operation.scope === "catalog") return this.#dispatcher.invoke(operation, args);
    return this.#synced({ subject: this.#subject, operation, args }, closed.map(({ id }) => id)) as Result;
  }

  async #synced(call: Call, closed: readonly GroupId[]): Promise<unknown> {
    const context = this.#context;
    const home = homeOf(context, call);
    const groups = closed.filter((group) => group === (home ?? group));
    const before = await ballotsAfterSync(context, call, groups);
    const result = await this.#dispatcher.invoke(call.operation, [...call.args]);
    const outcome = call.operation.effect === "read" ? "none" : "unknown";
    const after = await ballotsAfterSync(context, call, groups).catch((error: unknown) =>
      Promise.reject(
        error instanceof CarillonError && outcome !== "none" ? withOutcome(error, outcome) : error,
      )
    );
    if (after.every((ballot, at) => ballot === before[at])) return result;
    MARK: mark?.("restore: the coordinator has changed before a call was synced");
    throw new CarillonError(
      "unreachable",
      `Cannot ${describe(call)}: the group's coordinator has changed before the call was synced; repeat it`,
      { retryable: true, outcome },
    );
  }
}

/** The one group of the call, if that is known. Nothing moves into a closed group. */
function homeOf(context: Context, { subject, operation, args }: Call): GroupId | undefined {
  const { orderer: { topology }, limits } = context;
  if (operation.scope === "key") {
    return partitionsOf(topology).groupOf(parseKey(args[0] as Key, limits.keyBytesMax));
  }
  if (typeof subject === "string") return undefined;
  const named = operation === logOperations.create
    ? optionsIn<LogSettings>(operation, args)?.group
    : undefined;
  const known = knownLog(context, subject.log)?.home;
  // The catalog may still list the log in a group that was given up.
  return (topology.groups.find(({ id }) => id === known) ??
    topology.groups.find(({ name }) => name === named))?.id;
}

function ballotsAfterSync(context: Context, call: Call, groups: readonly GroupId[]): Promise<Ballot[]> {
  const { requests } = context;
  const options = optionsIn<CallOptions>(call.operation, call.args);
  return requests.ask<Ballot[]>({ what: () => describe(call), options, write: false }, (request) => {
    Promise.all(groups.map((group) => sharedSync(context, group))).then(
      (ballots) => requests.settle(request, ballots),
      (error: CarillonError) => requests.fail(request, error),
    );
  });
}

/** A page has a thousand calls, which share a sync. One that is in progress may have begun too early for the caller. */
function sharedSync(context: Context, group: GroupId): Promise<Ballot> {
  const all = syncsOf.get(context.replicas) ?? new Map<GroupId, Syncs>();
  syncsOf.set(context.replicas, all);
  const syncs = all.get(group);
  const begin = (): Promise<Ballot> => {
    const begun: Syncs = {
      running: syncGroup(context, group).finally(() => begun.next === undefined && all.delete(group)),
    };
    all.set(group, begun);
    return begun.running;
  };
  return syncs === undefined ? begin() : syncs.next ??= syncs.running.then(begin, begin);
}
