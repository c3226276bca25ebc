/** Describes logs, each at a replica of its group. */
import { CarillonError, type ErrorCode } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import { formatPosition, parsePosition, start } from "../../../core/position.ts";
import { groupsReaching } from "../../../core/topology.ts";
import type { CallOptions, LogInfo, LogsOptions, ReadOptions } from "../../api.ts";
import type { Context } from "../../call/context.ts";
import { parseCount } from "../../call/arguments/parse.ts";
import { peerCall } from "../../call/peers/operations.ts";
import { closedSuccessor } from "../../call/restore/restoring.ts";
import { catalogPosition, readCatalog } from "../../log/catalog_calls.ts";
import { generationOf, type Homed, logName, plainName } from "../../machines/log/command.ts";
import { hasArrived, isListedAnew, knownLog, notFound, withoutConsistency } from "../../log/find.ts";
import { relocated } from "./relocation.ts";
import { Logs } from "../../log/logs.ts";
import { pause } from "../../call/ordering/move_steps.ts";
import { logsPerStep } from "../../call/pacing/stepwise.ts";

const ofOutage: readonly ErrorCode[] = ["unreachable", "no-quorum", "timeout"];

const describeCall = peerCall(
  "logs",
  (context, { home, logs, state }: { home: GroupId; logs: Homed[]; state: ReadOptions }, options) =>
    new Logs(context).describe(home, logs, { ...options, ...state }),
);

/** Returns the log's info after a catalog change, with a position at which the change is visible. */
export async function infoAfterChange(
  context: Context,
  before: Homed,
  options: CallOptions | undefined,
): Promise<LogInfo> {
  // The change may have followed a move that this node's replica of the old group has yet to apply.
  const known = knownLog(context, plainName(before.name));
  const log = known?.name === before.name && isListedAnew(context, before) ? known : before;
  const hosted = context.peers.has(log.home) ? context.replicas.logs.get(log.home) : undefined;
  if (hosted !== undefined && !hosted.machine.isElsewhere(log.name) && hasArrived(context, log)) {
    const position = formatPosition(catalogPosition(context, hosted.replica.applied));
    return { ...await new Logs(context).info({ ...log, ...hosted }), position };
  }
  const [info = notFound(plainName(log.name))] = await describeAll(context, [log], options);
  return { ...info, position: formatPosition(catalogPosition(context, parsePosition(info.position)!)) };
}

export async function listLogs(context: Context, options: LogsOptions | undefined): Promise<LogInfo[]> {
  const what = () => "list logs";
  const limit = parseCount(options?.limit, Infinity, Infinity, "limit");
  const cursor = options?.cursor;
  if (cursor !== undefined && !logName.test(cursor)) {
    throw new CarillonError(
      "bad-cursor",
      `Cannot continue after ${JSON.stringify(cursor)}: it is not the name of a log`,
    );
  }
  const machine = await readCatalog(context, options, what);
  const logs: LogInfo[] = [];
  const down = options?.consistency === "local" ? new Set<GroupId>() : undefined;
  for (let after = cursor; logs.length < limit;) {
    const listed = machine.all(after, Math.min(limit - logs.length, logsPerStep)).map(({ name }) =>
      machine.find(name)!
    );
    if (listed.length === 0) break;
    after = plainName(listed.at(-1)!.name);
    const described = await describeAll(context, listed, options, down);
    for (const log of described.sort((a, b) => a.name < b.name ? -1 : 1)) logs.push(log);
    if (listed.length === logsPerStep && logs.length < limit) await pause(context);
  }
  return logs;
}

/**
 * Asks the group of each log. Omits those that have been deleted.
 * With `down`, it also omits those of the groups that do not respond, and collects these groups there.
 */
async function describeAll(
  context: Context,
  logs: readonly Homed[],
  options: ReadOptions | undefined,
  down?: Set<GroupId>,
): Promise<LogInfo[]> {
  const what = () => "list logs";
  const { signal: _, ...state } = options ?? {};
  const described = await Promise.all(
    Array.from(Map.groupBy(logs, ({ home }) => home), ([home, logs]) => {
      const nothing = { infos: [], left: [] };
      context.restoreGate.check([home], what);
      const successor = closedSuccessor(context.orderer.topology, home);
      // A local list tells a restore which logs the group had. In the others, they would count as existing data.
      if (successor !== undefined) {
        return down === undefined
          ? nothing
          : { infos: logs.map((log) => asEmpty(log, successor.name)), left: [] };
      }
      const groups = groupsReaching(context.orderer.topology, home);
      const args = { home, logs, state };
      if (down === undefined) {
        return context.peers.call(describeCall, groups, args, { what, options, avoidsLag: true });
      }
      if (down.has(home)) return nothing;
      // A group that hangs must leave time to list the others.
      const timeoutMs = Math.ceil((options?.timeoutMs ?? context.limits.timeoutMs) / 3);
      return context.peers.call(describeCall, groups, args, { what, options: { ...options, timeoutMs } })
        .catch((error: unknown) => {
          if (!(error instanceof CarillonError) || !ofOutage.includes(error.code)) throw error;
          down.add(home);
          return nothing;
        });
    }),
  );
  const infos = described.flatMap(({ infos }) => infos);
  const left = described.flatMap(({ left }) => left);
  if (left.length === 0) return infos;
  const found = await Promise.all(left.map((log) => relocated(context, log, withoutConsistency(options))));
  return infos.concat(await describeAll(context, found.filter((log) => log !== undefined), options, down));
}

function asEmpty({ name }: Homed, group: string): LogInfo {
  const extent = { first: 0, next: 0, bytes: 0 };
  return {
    name: plainName(name),
    generation: generationOf(name),
    group,
    ...extent,
    position: formatPosition(start),
  };
}
