/** Programs that know nothing of shards keep working while the balancer divides their keys and logs. */
import { expect } from "bun:test";
import { slow } from "../../harness/slow.ts";
import { Balanced, tenant } from "./balanced.ts";

const fast = { balance: { pollMs: 250, quickPollMs: 250, windowMs: 500 } };

async function halved(): Promise<Balanced> {
  const region = await Balanced.start({ fra: 6 }, fast);
  await region.write(20, 2);
  await region.set({ shards: 2 });
  await region.filled(2);
  return region;
}

slow.test("a job fails into a dead-letter log that was created in another shard", async () => {
  await using region = await halved();
  const client = await region.cluster.client("fra-2");
  const [queue, dead] = [client.log(`${tenant(1)}jobs`), client.log(`${tenant(19)}dead`)];
  expect([(await queue.create()).group, (await dead.create()).group]).toEqual(["fra", "fra.2"]);
  await queue.append("job");
  const worker = queue.consumer("worker");
  const { jobs } = await worker.take();
  await worker.settle({ fail: [jobs[0]!.id], failures: dead.name });
  expect([await worker.info(), await dead.info()]).toMatchObject([{ failed: 1, leased: 0 }, { next: 1 }]);
});

slow.test("creating a log in the region's group finds it in any shard", async () => {
  await using region = await halved();
  const name = `${tenant(19)}events`;
  await region.node.log(name).create();
  for (const node of region.cluster.names) {
    expect(await region.cluster.node(node).log(name).create({ group: "fra" }))
      .toMatchObject({ created: false, group: "fra.2" });
  }
});

slow.test("a worker, a lock and a watch continue through a fill", async () => {
  await using region = await Balanced.start({ fra: 6 }, fast);
  const client = await region.cluster.client("fra-2");
  await region.write(20, 10);
  const queue = client.log(`${tenant(18)}jobs`);
  await queue.create({ consumers: ["worker"] });
  const lock = await client.kv.lock(`${tenant(18)}leader`);
  const [worked, watched] = [[], []] as [string[], string[]];
  const stop = new AbortController();
  const { signal } = stop;
  const readers = Promise.allSettled([
    (async () => {
      for await (const job of queue.consume("worker", { signal })) {
        worked.push(job.text());
        await (worked.length % 2 === 0 ? job.fail("even") : job.done());
      }
    })(),
    (async () => {
      for await (const event of client.kv.watch({ prefix: `${tenant(18)}seen/` }, { signal })) {
        if (event.kind === "put") watched.push(event.entry.text());
      }
    })(),
  ]);
  await region.set({ shards: 2 });
  const sent: string[] = [];
  let sentAfter = 0;
  await region.until("the queue has moved", async () => {
    const text = String(sent.length + 1_000);
    sent.push(text);
    await Promise.all([queue.append(text), client.kv.put(`${tenant(18)}seen/${text}`, text)]);
    return (await queue.info()).group === "fra.2" && ++sentAfter === 4;
  }, 8_000);
  await region.until("all have arrived", async () => {
    const { done, failed } = await queue.consumer("worker").info();
    return done + failed === sent.length && watched.length >= sent.length;
  });
  expect([worked, watched]).toEqual([sent, sent]);
  expect(await client.log(`${queue.name}-failed`).info())
    .toMatchObject({ group: "fra.2", next: sent.length >> 1 });
  await expect(client.kv.lock(`${tenant(18)}leader`, { waitMs: 0 })).rejects.toMatchObject({
    code: "timeout",
  });
  await lock.release();
  stop.abort();
  await readers;
});

slow.test("binary keys are cut at a boundary that is text", async () => {
  await using region = await Balanced.start({ fra: 6 }, fast);
  const keys = Array.from(
    { length: 64 },
    (_, at) => Uint8Array.of(...Buffer.from("fra/\x02u\0"), at >> 3, 0xff, at),
  );
  await Promise.all(keys.map((key) => region.node.kv.put(key, "")));
  await region.set({ shards: 2 });
  await region.filled(2);
  expect(region.topology.groups.at(-1)!.keys).toEqual([{ from: "fra/\x02u\0\x04", to: null }]);
  expect([(await region.node.kv.count({ prefix: "fra/" })).count, region.cluster.notices]).toEqual([64, []]);
});
