/** The listings follow the catalog of logs. A node that has none forwards them to a replica of the first group. */
import type {
  InventoryOptions,
  Largest,
  LargestOptions,
  QueuePage,
  QueuesOptions,
  Usage,
  UsageOptions,
} from "../../api.ts";
import type { Context } from "../../call/context.ts";
import { type PeerCall, peerCall } from "../../call/peers/operations.ts";
import { catalogGroup } from "../../log/catalog_calls.ts";
import { listQueues } from "./queues.ts";
import { callOptionsOf } from "./survey.ts";
import { largestMatches, usageOf } from "./usage.ts";

export function usageAtCatalog(context: Context, prefix: string, options: UsageOptions): Promise<Usage> {
  return forward(
    context,
    usageCall,
    "measure this prefix",
    { prefix, local: options.local === true },
    options,
  );
}

export function largestAtCatalog(
  context: Context,
  pattern: string,
  options: LargestOptions,
): Promise<Largest> {
  const { by, limit, storedAt } = options;
  const ranking = { ...by && { by }, ...limit && { limit }, ...storedAt !== undefined && { storedAt } };
  return forward(context, largestCall, "list the largest prefixes", { pattern, ranking }, options);
}

/** The other node lists all logs, so neither the page nor its cursor may name one that the caller cannot see. */
export async function queuesAtCatalog(
  context: Context,
  options: QueuesOptions,
  isVisible: (log: string) => boolean,
): Promise<QueuePage> {
  const { prefix = "", limit, schedules: withSchedules = false } = options;
  for (let { cursor } = options;;) {
    const asked = { prefix, schedules: withSchedules, ...limit && { limit }, ...cursor && { cursor } };
    const page = await forward(context, queuesCall, "list the queues", asked, options);
    const consumers = page.consumers.filter(({ log }) => isVisible(log));
    const schedules = page.schedules?.filter(({ log }) => isVisible(log));
    const next = page.cursor === null || isVisible(page.cursor)
      ? page.cursor
      : [...consumers, ...schedules ?? []].map(({ log }) => log).sort().at(-1);
    if (next !== undefined) return { ...page, consumers, ...schedules && { schedules }, cursor: next };
    cursor = page.cursor!;
  }
}

function forward<Args, Result>(
  context: Context,
  call: PeerCall<Args, Result>,
  action: string,
  args: Args,
  options: InventoryOptions,
): Promise<Result> {
  return context.peers.call(call, [catalogGroup(context)!], args, {
    what: () => action,
    options: callOptionsOf(options),
  });
}

const usageCall = peerCall(
  "inventory.usage",
  (context, { prefix, local }: { prefix: string; local: boolean }, options) =>
    usageOf(context, prefix, { ...callOptionsOf(options), local }, true),
);

const largestCall = peerCall(
  "inventory.largest",
  (context, { pattern, ranking }: { pattern: string; ranking: LargestOptions }, options) =>
    largestMatches(context, pattern, { ...ranking, ...callOptionsOf(options) }, true),
);

const queuesCall = peerCall(
  "inventory.queues",
  (context, asked: QueuesOptions, options) =>
    listQueues(context, { ...asked, ...callOptionsOf(options) }, () => true),
);
