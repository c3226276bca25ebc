/** A backup is a consistent snapshot, even while others write to several groups. */
import { expect } from "bun:test";
import { readBackup, writeBackup } from "../../edge/backups/file/content.ts";
import { startNodes, type TestNode } from "../edge/protocols/http/nodes.ts";
import { slow } from "../harness/slow.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";
import { laggingServices } from "./lagging.ts";

onVirtualTime({ stepMs: 2 });

interface Read {
  readonly keys: ReadonlyMap<string, string>;
  readonly logs: ReadonlyMap<string, readonly string[]>;
}

async function overHttp(node: TestNode): Promise<Read> {
  const response = await node.request("/v1/backup");
  expect(response.status).toBe(200);
  return await read(response.body!);
}

async function read(file: AsyncIterable<Uint8Array>): Promise<Read> {
  const keys = new Map<string, string>();
  const logs = new Map<string, string[]>();
  const text = (bytes: Uint8Array): string => new TextDecoder().decode(bytes);
  let log: string[] = [];
  for await (const part of readBackup(file, "the backup")) {
    if (part.kind === "keys") { for (const { key, bytes } of part.content) keys.set(text(key), text(bytes)); }
    if (part.kind === "log") logs.set(part.content.name, log = []);
    if (part.kind === "records") log.push(...part.content.map(({ bytes }) => text(bytes)));
  }
  return { keys, logs };
}

const apart = [{ name: "eu", keys: [{ to: "m" }] }, { name: "us", keys: [{ from: "m" }] }];
/** Its positions are ahead of those of the others, as in the demo. */
const spanned = [...apart, { name: "world", spans: ["eu", "us"], leadMs: 50 }];

/** Concurrent writers, so that a write is in flight at any moment. */
const writers = 6;
const forMs = 2_000;

for (const [what, groups] of [["independent groups", apart], ["one group spans them", spanned]] as const) {
  slow.test(`what was written later is never there without what was written before: ${what}`, async () => {
    await using cluster = await startNodes({
      nodes: [{ name: "n1" }, { name: "n2" }, { name: "n3" }],
      groups,
    });
    const { log } = cluster.nodes[0]!.services;
    await log("a").create({ group: "eu" });
    await log("b").create({ group: "us" });
    let isOver = false;
    const written: number[] = new Array(writers).fill(0);
    const write = async (writer: number): Promise<void> => {
      for (let n = 1; !isOver; n++) {
        // Each write begins when the one before it has been acknowledged, in turns at all nodes.
        const { kv, log, append } = cluster.nodes[(writer + n) % 3]!.services;
        await kv.put(`a${writer}`, String(n));
        await kv.put(`z${writer}`, String(n));
        await log("a").append(`${writer}`);
        await log("b").append(`${writer}`);
        if (groups === spanned) await append(["a", "b"], [`both ${writer}`]);
        written[writer] = n;
      }
    };
    const writing = written.map((_, writer) => write(writer));
    const late = cluster.topology.groups.slice(0, 2).map(({ id }) =>
      laggingServices(cluster.nodes[2]!.orderer, id, 15)
    );
    const end = performance.now() + forMs;
    let backups = 0;
    // On a busy machine, continue until enough backups and writes have overlapped.
    for (; performance.now() < end || backups <= 10 || Math.min(...written) <= 10; backups++) {
      const before = written.slice();
      const { keys, logs } = backups % 2 === 0
        ? await overHttp(cluster.nodes[backups % 3]!)
        : await read(writeBackup(await late[backups % 4 === 1 ? 0 : 1]!.backup(), "now"));
      const count = (name: string, record: string): number =>
        (logs.get(name) ?? []).filter((one) => one === record).length;
      for (let writer = 0; writer < writers; writer++) {
        // In the order in which they were written: each has as many as the next, or the first ones have one more.
        const chain = [
          Number(keys.get(`a${writer}`) ?? 0),
          Number(keys.get(`z${writer}`) ?? 0),
          count("a", `${writer}`),
          count("b", `${writer}`),
        ];
        const [most, least] = [chain[0]!, chain.at(-1)!];
        expect([chain, most - least <= 1]).toEqual([chain.toSorted((x, y) => y - x), true]);
        expect(count("a", `both ${writer}`)).toBe(count("b", `both ${writer}`));
        // Everything that was acknowledged before the backup was asked for is in it.
        expect(least).toBeGreaterThanOrEqual(before[writer]!);
      }
    }
    isOver = true;
    await Promise.all(writing);
    for (const services of late) await services.close();
    expect(backups).toBeGreaterThan(10);
    // Writes continued throughout.
    expect(Math.min(...written)).toBeGreaterThan(10);
  }, 60_000);
}
