/**
 * Runs the calls of a restore. Under `async`, one on closed data returns only when a quorum has synced what it has written or
 * read, because a restore continues after an outage, and would not notice that earlier pages are gone. Acceptors that know of
 * the closing sync before they vote, but any of them may have missed it (docs/design/journal.md#what-async-syncs).
 */
import type { GroupId } from "../../core/ids.ts";
import { metaId } from "../../core/topology.ts";
import type { CallOptions, Key, LogSettings } from "../api.ts";
import type { Context } from "../call/context.ts";
import { partitionsOf } from "../call/partitions.ts";
import { ready } from "../call/ready.ts";
import { awaitedBackup } from "../call/restore/restoring.ts";
import { beginSync, mayLoseWrites, syncedWrite } from "../call/ordering/synced.ts";
import { knownLog } from "../log/find.ts";
import { parseKey } from "../machines/keys.ts";
import { logOperations } from "../operations/log.ts";
import { type Invoker, type Operation, optionsIn } from "../operations/operation.ts";
import { Dispatcher } from "./dispatcher.ts";
import type { Call, Subject } from "./subject.ts";

/**
 * Call this before each request of a restore, since this node may have missed the closing too. Resolves when its topology has
 * every earlier change. Null if no group needs syncs.
 */
export function learnOfClosings(context: Context): Promise<void> | null {
  const replica = context.replicas.kvs.get(metaId)?.replica;
  const { groups } = context.orderer.topology;
  if (replica === undefined || !groups.some(({ id }) => mayLoseWrites(context, id))) return null;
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
      .filter((group) => awaitedBackup(topology, group) !== undefined && mayLoseWrites(context, group.id));
    if (closed.length === 0 || operation.scope === "catalog") return this.#dispatcher.invoke(operation, args);
    return this.#synced({ subject: this.#subject, operation, args }, closed.map(({ id }) => id)) as Result;
  }

  async #synced(call: Call, closed: readonly GroupId[]): Promise<unknown> {
    const context = this.#context;
    const home = homeOf(context, call);
    const groups = closed.filter((group) => group === (home ?? group));
    const options = optionsIn<CallOptions>(call.operation, call.args);
    const run = async (): Promise<unknown> => await this.#dispatcher.invoke(call.operation, [...call.args]);
    if (call.operation.effect !== "read") return await syncedWrite(context, groups, options, run);
    const sync = await beginSync(context, groups, options);
    const result = await run();
    await sync();
    return result;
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
