/** Shared by the tests of `erase`. */
import { withMeta } from "../../../../edge/cluster/document/document.ts";
import { parseCluster } from "../../../../edge/cluster/regions/input.ts";
import type { Carillon } from "../../../../mod.ts";
import { Cluster, type ClusterOptions } from "../../../harness/cluster.ts";
import { nodesIn } from "../regional.ts";

export const prefix = "tenant/4/";

export async function start(
  sizes: Record<string, number>,
  options: ClusterOptions = {},
): Promise<Cluster> {
  const regions = Object.keys(sizes).map((name) => ({ name }));
  const cluster = await Cluster.start(withMeta(parseCluster({ nodes: nodesIn(sizes), regions })), options);
  await cluster.settled();
  return cluster;
}

export async function fill(db: Carillon, under: string, keys = 1, value = "old"): Promise<void> {
  await Promise.all(Array.from({ length: keys }, (_, at) => db.kv.put(`${under}k${at}`, value)));
  await db.log(`${under}events`).create();
  await db.log(`${under}events`).append(value);
}

/** The numbers of keys and logs. */
export async function amounts(db: Carillon, under: string = prefix): Promise<[number, number]> {
  const logs = (await db.logs()).filter(({ name }) => name.startsWith(under));
  return [(await db.kv.count({ prefix: under })).count, logs.length];
}
