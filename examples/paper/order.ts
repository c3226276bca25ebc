/** Listeners of overlapping groups receive different messages in one order. */
import type { Carillon } from "@carillon/carillon";
import { type Cluster, type Region, regions } from "./cluster.ts";

export async function showOrder(cluster: Cluster): Promise<void> {
  const { fra, iad, sin } = cluster;
  const listeners = Promise.all([
    listen(fra, ["fra", "iad"], 6),
    listen(iad, ["iad", "sin"], 6),
    listen(sin, ["sin", "fra"], 6),
  ]);
  // Each region sends one message to each group, all concurrently.
  const send = (from: Region, to: Region): Promise<unknown> => cluster[from].multicast([to], `${from}>${to}`);
  await Promise.all(regions.flatMap((from) => regions.map((to) => send(from, to))));
  const received = await listeners;

  const order = commonOrder(received);
  console.log("fra+iad   iad+sin   sin+fra");
  for (const text of order) {
    console.log(received.map((texts) => (texts.includes(text) ? text : "").padEnd(10)).join("").trimEnd());
  }
  console.log(`No cycle: one order of ${order.length} messages agrees with all three listeners.`);
}

async function listen(node: Carillon, groups: Region[], count: number): Promise<string[]> {
  const texts: string[] = [];
  for await (const event of node.deliveries(groups, { after: "start" })) {
    if (event.kind === "message") texts.push(event.text());
    if (texts.length === count) break;
  }
  return texts;
}

/** A topological sort, which uses only what the listeners saw. Throws if their orders form a cycle. */
export function commonOrder(lists: readonly (readonly string[])[]): string[] {
  if (lists.every((list) => list.length === 0)) return [];
  const next = lists.flat().find((text) => lists.every((list) => list.indexOf(text) <= 0));
  if (next === undefined) throw new Error(`Cannot find one order: ${JSON.stringify(lists)} has a cycle`);
  return [next, ...commonOrder(lists.map((list) => list[0] === next ? list.slice(1) : list))];
}
