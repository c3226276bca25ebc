/** Data files are repaired item by item, and every repair is reported. */
import { expect, test } from "bun:test";
import { readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { runtime } from "#runtime";
import type { Topology } from "../../../../core/topology.ts";
import type { NodeEvent } from "../../../../edge/health/event.ts";
import { openNode } from "../../../../edge/node/open.ts";
import { FilesView } from "../../../../services/machines/store/view.ts";
import { until } from "../../../harness/until.ts";
import { again, inDirectory, Node, topologyOf } from "../checkpoints/kit.ts";

const count = 60;
const valueOf = (n: number): string => `<value ${n}>${"x".repeat(1_000)}`;

function start(topology: Topology, self: number, directory: string, fileBytes = 20_000): Promise<Node> {
  return Node.start(topology, self, directory, "sync", { cacheBytes: 0 }, undefined, runtime, fileBytes);
}

/** Leaves two checkpoints with all values, and a log that is trimmed past the first data file. */
async function write(nodes: readonly Node[]): Promise<void> {
  const { kv } = nodes[0]!.services;
  for (let n = 0; n < count; n++) await again(() => kv.put(`key/${n}`, valueOf(n)));
  for (const round of ["one", "two"]) {
    await again(() => kv.put("round", round));
    for (const node of nodes) await node.services.kv.get("round");
    for (const node of nodes) await node.checkpoints.makeAll();
  }
  await until("the log is trimmed", () => nodes.every(({ trimmed }) => trimmed > 20));
}

function fileWith(directory: string, self: number, n: number): string {
  const folder = join(directory, `n${self}`);
  return readdirSync(folder).filter((name) => /^data-\w+$/.test(name)).map((name) => join(folder, name))
    .find((file) => readFileSync(file).includes(`<value ${n}>`))!;
}

/** `at`: within value `n`, or from the end of its file if negative. */
function flip(directory: string, self: number, n: number, at = 100): void {
  const file = fileWith(directory, self, n);
  const bytes = readFileSync(file);
  bytes[at + (at < 0 ? bytes.byteLength : bytes.indexOf(`<value ${n}>`))]! ^= 4;
  writeFileSync(file, bytes);
}

async function expectAll({ services: { kv } }: Node, but = -1): Promise<void> {
  for (let n = 0; n < count; n++) if (n !== but) expect((await kv.get(`key/${n}`))!.text()).toBe(valueOf(n));
}

function withThree(
  body: (nodes: Node[], directory: string, topology: Topology) => Promise<void>,
  fileBytes: readonly number[] = [],
): Promise<void> {
  return inDirectory(async (directory) => {
    const topology = await topologyOf(3);
    const nodes = await Promise.all(
      [1, 2, 3].map((self) => start(topology, self, directory, fileBytes[self - 1])),
    );
    try {
      await write(nodes);
      await body(nodes, directory, topology);
    } finally {
      for (const node of nodes) await node.stop();
    }
  });
}

test("a file that is damaged at every node, in other values, is repaired at each", () =>
  withThree(async (nodes, directory) => {
    const intact = readFileSync(fileWith(directory, 1, 0));
    for (let n = 0; n < 12; n++) flip(directory, n % 3 + 1, n);
    // One value is damaged everywhere, in other bits.
    for (const self of [1, 2, 3]) flip(directory, self, 12, 100 * self);
    await Promise.all(nodes.map((node) => expectAll(node)));
    for (const [index, node] of nodes.entries()) {
      expect(readFileSync(fileWith(directory, index + 1, 0))).toEqual(intact);
      expect(node.checkpoints.repairs()).toEqual({ found: 1, repaired: 1 });
      expect(node.checkpoints.stats().installed).toBe(0);
    }
  }));

test("a value that is lost everywhere does not keep the others in its file from being repaired", () =>
  withThree(async (nodes, directory) => {
    for (const self of [1, 2, 3]) for (const n of [self, 10]) flip(directory, self, n);
    await expectAll(nodes[0]!, 10);
    expect(nodes[0]!.checkpoints.repairs()).toEqual({ found: 1, repaired: 0 });
    await expect(nodes[0]!.services.kv.get("key/10")).rejects.toMatchObject({ code: "corrupt" });
  }));

test("a value is fetched from nodes that have it in other files, which are damaged too", () =>
  withThree(async (nodes, directory) => {
    for (const self of [1, 2, 3]) flip(directory, self, self);
    for (const node of nodes) {
      await expectAll(node);
      expect(node.checkpoints.repairs()).toEqual({ found: 1, repaired: 1 });
    }
  }, [14_000, 17_000, 20_000]));

test("nodes that all start with a damaged table and damaged values repair them", () =>
  withThree(async (nodes, directory, topology) => {
    for (const node of nodes.splice(0)) await node.stop();
    for (const self of [1, 2, 3]) {
      flip(directory, self, self);
      flip(directory, self, 0, -50 * self);
    }
    nodes.push(...await Promise.all([1, 2, 3].map((self) => start(topology, self, directory))));
    for (const node of nodes) {
      await again(() => expectAll(node));
      expect(node.checkpoints.repairs()).toEqual({ found: 1, repaired: 1 });
    }
  }));

for (const harm of ["damaged", "missing"]) {
  test(`a data file that is ${harm} at a start is counted and named`, () =>
    withThree(async (nodes, directory, topology) => {
      await nodes.pop()!.stop();
      const file = fileWith(directory, 3, 0);
      if (harm === "missing") rmSync(file);
      else flip(directory, 3, 0, -50);
      const node = await start(topology, 3, directory);
      nodes.push(node);
      await again(() => expectAll(node));
      expect(node.checkpoints.repairs()).toEqual({ found: 1, repaired: 1 });
      expect(node.notices.join("\n")).toContain(`${file.slice(-37)}" is damaged`);
    }));
}

test("damage in a deleted value fails no backup of a node alone", async () => {
  await inDirectory(async (directory) => {
    const node = await start(await topologyOf(1), 1, directory);
    await write([node]);
    await node.services.kv.delete("key/5");
    flip(directory, 1, 5);
    const view = new FilesView(node.services.replicas.find(({ name }) => name === "main")!.files);
    expect((await Array.fromAsync(view.all())).flat().length).toBe(count);
    view.close();
    await node.stop();
  });
});

test("files that are repaired at a start are events, and are counted in the metrics", async () => {
  await inDirectory(async (data) => {
    const first = await openNode({ data, checkpoints: { everyMs: 0, lookMs: 10 } }, runtime);
    await first.kv.put("key", "value");
    const checkpoints = (): string[] =>
      readdirSync(data).filter((name) => /^checkpoint-main-\w+$/.test(name)).sort();
    await until("there is a checkpoint", () => checkpoints().length > 0);
    await first.close();
    for (const name of ["superblock", checkpoints().at(-1)!]) {
      const bytes = readFileSync(join(data, name));
      bytes[40]! ^= 1;
      writeFileSync(join(data, name), bytes);
    }
    const events: NodeEvent[] = [];
    await using node = await openNode({ data, onEvent: (event) => events.push(event) }, runtime);
    expect((await node.kv.get("key"))!.text()).toBe("value");
    await until("the repair is reported", () => events.some(({ kind }) => kind === "repaired"));
    expect(events.filter(({ kind }) => kind === "damage-found" || kind === "repaired")).toMatchObject([
      { kind: "damage-found", found: 2, files: true },
      { kind: "repaired", repaired: 2, files: true },
    ]);
    const metrics = await (await node.fetch(new Request("http://localhost/metrics"))).text();
    expect(metrics).toContain("carillon_journal_damaged_records_total 2\n");
  });
});
