/** Lists the consumers of many logs. It follows the catalog, so it asks only the groups of logs that the caller may see. */
import type { GroupId } from "../../../core/ids.ts";
import { groupName } from "../../../core/topology.ts";
import type { ListedConsumer, QueuePage, QueuesOptions } from "../../api.ts";
import type { Context } from "../../call/context.ts";
import { peerCall } from "../../call/peers/operations.ts";
import { ready } from "../../call/ready.ts";
import { logsPerStep, stepwise } from "../../call/stepwise.ts";
import { readCatalog } from "../../log/catalog_calls.ts";
import { type Homed, plainName } from "../../machines/log/command.ts";
import { groupedBy } from "../../memory/grouped.ts";
import { infoOf } from "../../queue/info.ts";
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
  const consumers: ListedConsumer[] = [];
  const page = (cursor: string | null): QueuePage => ({
    consumers,
    cursor,
    unavailable: survey.unavailable,
    ...catalog === undefined && { unconfirmed: true },
  });
  let searched = 0;
  for await (const listed of stepwise(context, listedLogs(context, prefix, cursor))) {
    checkWanted(context, options, what);
    const logs = listed.filter(({ name }) => isVisible(plainName(name)));
    const found = groupedBy(await consumersOfAll(context, survey, logs, limit), ({ log }) => log);
    for (const name of logs.map(({ name }) => plainName(name))) {
      for (const consumer of found.get(name) ?? []) consumers.push(consumer);
      if (consumers.length >= limit || ++searched === logsPerPage) return page(name);
    }
  }
  return page(null);
}

async function consumersOfAll(
  context: Context,
  survey: Survey,
  logs: readonly Homed[],
  limit: number,
): Promise<ListedConsumer[]> {
  const parts = Array.from(groupedBy(logs, ({ home }) => home), async ([home, logs]) => {
    const { consumers = [], left = [] } = await survey.ask(queuesCall, home, { home, logs, limit }) ?? {};
    const moved = await Promise.all(left.map((log) => relocated(context, log, survey.options)));
    return consumers.concat(
      await consumersOfAll(context, survey, moved.filter((log) => log !== undefined), limit),
    );
  });
  return (await Promise.all(parts)).flat();
}

/** `left`: the logs of which the group has no copy any more. One that it is handing over is listed as it was then. */
const queuesCall = peerCall(
  "queues",
  async (context, { home, logs, limit }: { home: GroupId; logs: Homed[]; limit: number }, options) => {
    const { replicas, orderer } = context;
    const hosted = replicas.log(home);
    await ready(context, hosted.replica, options, what);
    const group = groupName(orderer.topology, home);
    const [consumers, left]: [ListedConsumer[], Homed[]] = [[], []];
    for (const log of logs) {
      if (consumers.length >= limit) break;
      if (replicas.logMoves.get(home)?.machine.holding(log.name)?.data === "none") left.push(log);
      for (const [name, state] of replicas.queue(home).machine.of(log.name)) {
        consumers.push({
          ...infoOf(context, { ...log, ...hosted }, plainName(log.name), name, state),
          group,
        });
      }
    }
    return { consumers, left };
  },
);
