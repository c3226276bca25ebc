/** Long polls leave a node together with the client's other calls. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { type CarillonWithAdmin, type Jobs, open } from "../../../mod.ts";
import { Cluster } from "../../harness/cluster.ts";
import { failure } from "../../harness/failure.ts";
import { brokenConnection, startServer } from "../../harness/server.ts";
import { slow } from "../../harness/slow.ts";
import { elapse } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

async function start(): Promise<Cluster> {
  const nodes = ["n1", "n2", "n3"].map((name) => ({ name }));
  const cluster = await Cluster.start(withMeta(parseTopology({ nodes })));
  await cluster.settled();
  await cluster.node(2).log("jobs").create({ consumers: ["mailer"] });
  return cluster;
}

const connect = (cluster: Cluster): Promise<Jobs & CarillonWithAdmin> =>
  open(cluster.ids.map((node) => cluster.url(node)), { nearest: false });

slow.test("a worker takes jobs again as soon as another call has given up on its frozen node", async () => {
  await using cluster = await start();
  await using client = await connect(cluster);
  const taken = Promise.withResolvers<number>();
  const worker = client.log("jobs").work("mailer", ({ tries }) => taken.resolve(tries));
  await cluster.sleep(1_000);
  const resume = cluster.pause(1);
  await client.kv.get("k");
  await cluster.node(2).log("jobs").append("job");
  expect(await cluster.time(() => taken.promise)).toBeLessThan(500);
  expect(await taken.promise).toBe(1);
  await worker.stop();
  resume();
});

slow.test("a read that has moved waits only for the rest of its time", async () => {
  await using cluster = await start();
  await using client = await connect(cluster);
  await client.kv.put("k", "v");
  const waitedMs = cluster.time(() => client.log("jobs").read({ waitMs: 20_000 }));
  await cluster.sleep(1_000);
  const resume = cluster.pause(1);
  // It is not sent again, so no other node responds.
  expect(await failure(client.kv.put("k", "v"))).toMatchObject({ code: "timeout" });
  expect(Math.round(await waitedMs / 2_000)).toBe(10);
  resume();
});

test("a poll returns to its node if the others are down", async () => {
  const position = "0".repeat(19) + "1";
  const down = await startServer(() => new Response());
  let polls = 0;
  await using node = await startServer(async ({ url }) => {
    if (!url.includes("wait=")) return brokenConnection();
    polls++;
    await elapse(5_000, "the wait for a record");
    return Response.json({ records: [], next: 0, tail: 0, position }, {
      headers: { "carillon-position": position },
    });
  });
  await down[Symbol.asyncDispose]();
  await using client = await open([node.url, down.url], { nearest: false });
  const read = client.log("jobs").read({ waitMs: 30_000 });
  await elapse(100, "the poll arrives");
  await failure(client.kv.get("k"));
  expect([(await read).records, polls > 1]).toEqual([[], true]);
});
