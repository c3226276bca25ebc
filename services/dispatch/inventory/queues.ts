/** Lists the consumers and schedules of many logs. It follows the catalog, so it asks only the groups of logs that the caller may see. */
import type { GroupId } from "../../../core/ids.ts";
import { groupName } from "../../../core/topology.ts";
import type { CallOptions, ListedConsumer, ListedSchedule, QueuePage, QueuesOptions } from "../../api.ts";
import type { Context } from "../../call/context.ts";
import { peerCall } from "../../call/peers/operations.ts";
import { ifBlocked, readable } from "../../call/reads/blocked.ts";
import { ready } from "../../call/ready.ts";
import { logsPerStep, stepwise } from "../../call/pacing/stepwise.ts";
import { readCatalog } from "../../log/catalog_calls.ts";
import { type Homed, plainName } from "../../machines/log/command.ts";
import { logClaim } from "../../machines/parking/claims.ts";
import { tableOf } from "../../machines/queue/tables.ts";
import { infoOf } from "../../queue/info.ts";
import { scheduleOf } from "../../queue/schedule/calls.ts";
import { relocated } from "../logs/relocation.ts";
import { checkWanted, ignoreOutage, listedLogs, Survey } from "./survey.ts";

const logsPerPage = 10 * logsPerStep;
/** After this, the node's own copy of the catalog has to do, and the page is `unconfirmed`. */
const catalogMs = 1_000;

const what = (): string => "list the queues";

export async function listQueues(
  context: Context,
  options: QueuesOptions,
  isVisible: (log: string) => boolean,
): Promise<QueuePage> {
  const { prefix = "", limit = 1_000, cursor } = options;
  const survey = new Survey(context, what, options);
  const timeoutMs = Math.min(catalogMs, Math.ceil(survey.options.timeoutMs! / 2));
  const catalog = await readCatalog(context, { ...survey.options, timeoutMs }, what).catch(ignoreOutage);
  const [consumers, schedules]: [ListedConsumer[], ListedSchedule[]] = [[], []];
  let isConfirmed = catalog !== undefined;
  const page = (cursor: string | null): QueuePage => ({
    consumers,
    ...options.schedules && { schedules },
    cursor,
    unavailable: survey.unavailable,
    ...!isConfirmed && { unconfirmed: true },
  });
  let searched = 0;
  for await (const listed of stepwise(context, listedLogs(context, prefix, cursor))) {
    checkWanted(context, options, what);
    const logs = listed.filter(({ name }) => isVisible(plainName(name)));
    const parts = await listAll(context, survey, options.schedules ? schedulesCall : queuesCall, logs, limit);
    isConfirmed &&= !parts.some(({ isBlocked }) => isBlocked);
    const found = Map.groupBy(parts.flatMap((part) => part.consumers), ({ log }) => log);
    const scheduled = Map.groupBy(parts.flatMap((part) => part.schedules ?? []), ({ log }) => log);
    for (const name of logs.map(({ name }) => plainName(name))) {
      for (const consumer of found.get(name) ?? []) consumers.push(consumer);
      schedules.push(...scheduled.get(name) ?? []);
      if (consumers.length + schedules.length >= limit || ++searched === logsPerPage) return page(name);
    }
  }
  return page(null);
}

async function listAll(
  context: Context,
  survey: Survey,
  call: typeof queuesCall,
  logs: readonly Homed[],
  limit: number,
): Promise<Listed[]> {
  const parts = Array.from(Map.groupBy(logs, ({ home }) => home), async ([home, logs]) => {
    const listed = await survey.ask(call, home, { home, logs, limit });
    if (listed === null) return [];
    const moved = await Promise.all(listed.left.map((log) => relocated(context, log, survey.options)));
    return [listed, ...await listAll(context, survey, call, moved.filter((log) => log !== undefined), limit)];
  });
  return (await Promise.all(parts)).flat();
}

interface Asked {
  readonly home: GroupId;
  readonly logs: Homed[];
  readonly limit: number;
}

interface Listed {
  readonly consumers: ListedConsumer[];
  readonly schedules?: ListedSchedule[];
  /** The logs of which the group has no copy any more. One that it is handing over is listed as it was then. */
  readonly left: Homed[];
  /** A blocked log's consumers are listed as they were before. */
  readonly isBlocked?: boolean;
}

const queuesCall = peerCall(
  "queues",
  (context, asked: Asked, options) => listHere(context, asked, options, false),
);
const schedulesCall = peerCall(
  "queues-and-schedules",
  (context, asked: Asked, options) => listHere(context, asked, options, true),
);

async function listHere(
  context: Context,
  { home, logs, limit }: Asked,
  options: CallOptions,
  withSchedules: boolean,
): Promise<Listed> {
  const { replicas, orderer } = context;
  const hosted = replicas.log(home);
  await ready(context, hosted.replica, options, what);
  const [group, { machine }] = [groupName(orderer.topology, home), replicas.queue(home)];
  const [consumers, schedules, left]: [ListedConsumer[], ListedSchedule[], Homed[]] = [[], [], []];
  let isBlocked = false;
  for (const log of logs) {
    if (consumers.length + schedules.length >= limit) break;
    const parked = readable(context, hosted.replica, logClaim(log.name), options, what);
    if (parked !== null && await parked.catch(ifBlocked)) isBlocked = true;
    if (replicas.logMoves.get(home)?.machine.holding(log.name)?.data === "none") left.push(log);
    for (const [name, state] of machine.of(log.name)) {
      consumers.push({ ...infoOf(context, { ...log, ...hosted }, plainName(log.name), name, state), group });
    }
    for (const row of withSchedules ? machine.rows.entries(tableOf(log.name, "schedules")) : []) {
      schedules.push({ log: plainName(log.name), ...scheduleOf(row, hosted.replica.applied) });
    }
  }
  return { consumers, ...withSchedules && { schedules }, left, isBlocked };
}
