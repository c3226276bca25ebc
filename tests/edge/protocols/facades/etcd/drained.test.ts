/** The probes of a drained node's etcd port. */
import { expect } from "bun:test";
import { parseTopology } from "../../../../../core/topology.ts";
import { withMeta } from "../../../../../edge/cluster/document/document.ts";
import { HealthRequest, HealthResponse } from "../../../../../edge/protocols/facades/etcd/messages.ts";
import { Cluster } from "../../../../harness/cluster.ts";
import { slow } from "../../../../harness/slow.ts";
import { Client } from "./kit.ts";

slow.test("a drained node is live and serves, but fails every other probe until it is undrained", async () => {
  // The gRPC client needs a real socket.
  await using cluster = await Cluster.start(
    withMeta(parseTopology({ nodes: [{ name: "n1" }, { name: "n2" }] })),
    {
      simulation: false,
      options: () => ({ etcd: { host: "127.0.0.1", port: 0 } }),
    },
  );
  await cluster.settled();
  const { etcdUrl, admin } = cluster.node("n2");
  using client = new Client(etcdUrl);
  const watch = client.open("grpc.health.v1.Health/Watch", [HealthRequest, HealthResponse]).send({});
  const paths = ["livez", "readyz", "readyz/linearizable_read", "health", "health?serializable=true"];
  const probes = async (): Promise<unknown[]> => [
    await watch.next(),
    await client.call("grpc.health.v1.Health/Check"),
    ...await Promise.all(paths.map(async (path) => (await fetch(`${etcdUrl}/${path}`)).status)),
  ];
  const ready = [{ status: 1 }, { status: 1 }, 200, 200, 200, 200, 200];
  expect(await probes()).toEqual(ready);
  await admin.drainNode("n2");
  expect(await probes()).toEqual([{ status: 2 }, { status: 2 }, 200, 503, 503, 503, 503]);
  await client.put("a", "1");
  await admin.undrainNode("n2");
  expect(await probes()).toEqual(ready);
});
