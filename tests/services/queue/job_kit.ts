/** The queue `jobs` in `eu`, with the consumer `w`, in a cluster whose other node has only `us`. It needs virtual time. */
import { open } from "../../../mod.ts";
import type { TakeOptions } from "../../../services/api.ts";
import type { Cluster, ClusterOptions } from "../../harness/cluster.ts";
import { startRegional } from "../../harness/regional_cluster.ts";
import { until } from "../../harness/until.ts";

export async function startQueue(front: "embedded" | "client", node: string, options: ClusterOptions = {}) {
  const cluster = await startRegional({ regions: { eu: 1, us: 1 }, ...options });
  const client = await open(cluster.url(node));
  const carillon = front === "client" ? client : cluster.node(node) as unknown as typeof client;
  const log = carillon.log("jobs");
  await log.create({ group: "eu", consumers: ["w"] });
  const consumer = log.consumer("w");
  const take = async (options?: TakeOptions) => (await consumer.take({ limit: 1_000, ...options })).jobs;
  return {
    cluster,
    carillon,
    log,
    consumer,
    take,
    texts: async () => (await take()).map((job) => job.text()),
    async [Symbol.asyncDispose]() {
      await client.close();
      await cluster[Symbol.asyncDispose]();
    },
  };
}

export async function moveLog(cluster: Cluster, name: string, group: string): Promise<void> {
  const node = cluster.node("eu1");
  await node.admin.moveLogs(group, { name });
  await until("the log has moved", async () => (await node.log(name).info()).group === group);
}
