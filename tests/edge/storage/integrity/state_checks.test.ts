/** Replicas compare their states. One that has diverged from the majority serves nothing until it is repaired. */
import { expect, test } from "bun:test";
import { existsSync } from "node:fs";
import { join } from "node:path";
import { runtime } from "#runtime";
import type { NodeId } from "../../../../core/ids.ts";
import type { TopologyInput } from "../../../../core/topology.ts";
import type { CheckpointLimits } from "../../../../edge/storage/checkpoints/limits.ts";
import type { StateHealth } from "../../../../edge/health/health.ts";
import { decodeCheck, encodeCheck } from "../../../../edge/storage/integrity/messages.ts";
import { compareHashes } from "../../../../edge/storage/integrity/comparison.ts";
import { stateHashVersion } from "../../../../services/integrity/state_hash.ts";
import { KvMachine } from "../../../../services/machines/kv/machine.ts";
import { reaching } from "../../../harness/marks.ts";
import { slow } from "../../../harness/slow.ts";
import { until } from "../../../harness/until.ts";
import { onVirtualTime } from "../../../harness/virtual_time.ts";
import { again, digests, inDirectory, Node, topologyOf, write } from "../checkpoints/kit.ts";

onVirtualTime({ stepMs: 2 });

const often = { stateCheckMs: 100 };
/** Checkpoints are written only when the test requests one. */
const unhelpful = {
  ...often,
  everyBytes: 1 << 30,
  restMs: 3_600_000,
  wantedMs: 3_600_000,
  reclaimMs: 3_600_000,
};

interface Cluster {
  readonly nodes: Node[];
  readonly directory: string;
  restart(id: NodeId, limits: Partial<CheckpointLimits>): Promise<Node>;
}

function withCluster(
  count: number,
  limits: Partial<CheckpointLimits>,
  body: (cluster: Cluster) => Promise<void>,
  more: Partial<TopologyInput> = {},
): Promise<void> {
  return inDirectory(async (directory) => {
    const topology = await topologyOf(count, more);
    const start = (id: NodeId, own: typeof limits) =>
      Node.start(topology, id, directory, "sync", own, undefined, runtime);
    const nodes = await Promise.all(topology.nodes.map(({ id }) => start(id, limits)));
    const restart = async (id: NodeId, own: typeof limits): Promise<Node> => {
      await nodes[id - 1]!.stop();
      return nodes[id - 1] = await start(id, own);
    };
    try {
      await again(() => nodes[0]!.services.kv.put("key", "right"));
      for (const node of nodes) await again(() => node.services.kv.get("key"));
      await body({ nodes, directory, restart });
    } finally {
      await Promise.all(nodes.map((node) => node.stop()));
    }
  });
}

const state = (node: Node): StateHealth => node.checkpoints.states()[0]!;
const local = async (node: Node): Promise<string | undefined> =>
  (await node.services.kv.get("key", { consistency: "local" }))?.text();

const checks = (nodes: readonly Node[]): number => nodes.reduce((sum, node) => sum + state(node).checks, 0);

/** Resolves to the number of checks, once they have stopped. */
async function whenIdle(nodes: readonly Node[]): Promise<number> {
  let [seen, since] = [0, performance.now()];
  await until("ten intervals pass without a check", () => {
    if (checks(nodes) !== seen) [seen, since] = [checks(nodes), performance.now()];
    return seen > 0 && performance.now() - since > 10 * often.stateCheckMs;
  });
  return seen;
}

/** Changes a value at this node alone, as a command would that the others ignore. */
function spoil(node: Node, value: string): void {
  const replica = node.services.replicas[0]!;
  const machine = replica.sections.map(({ state }) => state).find((state) => state instanceof KvMachine)!;
  machine.write(machine.versionOf("key")!, "key", "text/plain", new TextEncoder().encode(value));
  replica.commands++;
}

/** Starts n3 from checkpoints that have a wrong value. */
async function restartSpoiled(restart: Cluster["restart"], limits: Partial<CheckpointLimits>): Promise<Node> {
  const node = await restart(3, { ...limits, stateCheckMs: 0 });
  await again(() => node.services.kv.put("other", "value"));
  spoil(node, "wrong");
  const { made } = node.checkpoints.stats();
  while (node.checkpoints.stats().made === made) {
    await again(() => node.services.kv.put("other", "value"));
    await node.checkpoints.makeAll();
  }
  return await restart(3, limits);
}

slow.test(
  "the minority takes the state of the majority, without any further write",
  reaching(
    ["repair: a diverged replica is replaced"],
    () =>
      withCluster(3, often, async ({ nodes, directory, restart }) => {
        const [n1, n2] = nodes as [Node, Node];
        await write(n1, 0, 100);
        const n3 = await restartSpoiled(restart, often);
        await until(
          "n3 is repaired",
          () => state(n3).repairs === 1 && nodes.every((node) => !state(node).differs),
        );
        expect(await local(n3)).toBe("right");
        expect(digests(n3)).toEqual(digests(n1));
        expect([n1, n2].map((node) => state(node).repairs)).toEqual([0, 0]);
        await until("the file is gone", () => !existsSync(join(directory, "n3/diverged")));
        // Its own checkpoints had the wrong value.
        expect(await local(await restart(3, { stateCheckMs: 0 }))).toBe("right");
      }),
  ),
);

slow.test("a diverged replica serves no requests and offers no checkpoints, also after a restart", () =>
  withCluster(3, unhelpful, async ({ nodes, directory, restart }) => {
    const { services } = await restartSpoiled(restart, unhelpful);
    const watched = (async () => {
      for await (const _ of services.kv.watch({ key: "absent" }));
    })().catch((error) => error);
    await until("n3 knows that it differs", () => existsSync(join(directory, "n3/diverged")));
    const refusal = { code: "joining", outcome: "none", retryable: true };
    expect(await watched).toMatchObject(refusal);

    // Without checks, only the file can tell.
    const n3 = await restart(3, { ...unhelpful, stateCheckMs: 0 });
    await expect(local(n3)).rejects.toMatchObject(refusal);
    await expect(n3.services.kv.put("key", "refused")).rejects.toMatchObject(refusal);
    await again(() => nodes[0]!.services.kv.put("later", "value"));

    const offered: number[] = [];
    const { checkpointing } = nodes[0]!.running;
    const ignore = (): void => {};
    checkpointing.listen({
      onMessage: (_, message) => void (message.kind === "offer" && offered.push(message.bytes)),
      onBehind: ignore,
      onProposed: ignore,
      onCheck: ignore,
      onRemoved: ignore,
    });
    await until("n3 responds", () => {
      checkpointing.send(3, { kind: "seek", request: 1, replica: "main@2" });
      return offered.length > 0;
    });
    expect([n3.checkpoints.stats().bytes > 0, offered[0]]).toEqual([true, 0]);

    await nodes[1]!.checkpoints.makeAll();
    await until("n3 is repaired", () => state(n3).repairs === 1);
    expect([await local(n3), (await again(() => n3.services.kv.get("later")))?.text()]).toEqual([
      "right",
      "value",
    ]);
  }));

for (const count of [2, 3]) {
  test(`${count} replicas that all differ report it once, and keep serving`, () =>
    withCluster(count, often, async ({ nodes }) => {
      // In a round that is under way, two hashes of the earlier state would be a majority.
      await whenIdle(nodes);
      nodes.forEach((node, index) => spoil(node, `value ${index}`));
      await until("all have noticed", () => nodes.every((node) => state(node).differs));
      const before = nodes.map(state);
      await until(
        "more checks",
        () => nodes.every((node, index) => state(node).checks > before[index]!.checks + 2),
      );
      expect(await Promise.all(nodes.map(local))).toEqual(nodes.map((_, index) => `value ${index}`));
      expect(state(nodes[0]!)).toMatchObject({ differs: true, repairs: 0 });
      expect(state(nodes[0]!).mismatches).toBeLessThan(count);
    }));
}

for (const merge of ["ts", "rr"] as const) {
  slow.test(`checks complete under load, and find no difference (${merge})`, () =>
    withCluster(3, often, async ({ nodes }) => {
      const before = nodes.map((node) => state(node).checks);
      for (let at = 0; nodes.some((node, index) => state(node).checks < before[index]! + 3); at += 20) {
        await write(nodes[0]!, at, 20);
      }
      expect(nodes.map((node) => state(node).mismatches)).toEqual([0, 0, 0]);
    }, { merge }));
}

test("an idle cluster stops checking, until something is written", () =>
  withCluster(3, often, async ({ nodes }) => {
    const seen = await whenIdle(nodes);
    await again(() => nodes[0]!.services.kv.put("key", "new"));
    await until("the new state is checked", () => checks(nodes) > seen);
  }));

test("a majority is counted among all replicas, not among those that responded", () => {
  const hashes = new Map([[1, { keys: "a" }], [2, { keys: "b" }], [3, { keys: "b" }]]);
  expect(compareHashes(1, hashes, 3)).toEqual({
    differing: [2, 3],
    parts: ["keys"],
    majority: [2, 3],
    minority: [1],
  });
  expect(compareHashes(1, hashes, 4)).toEqual({
    differing: [2, 3],
    parts: ["keys"],
    majority: null,
    minority: [],
  });
});

test("notes that cannot be read are ignored", () => {
  const id = `"replica":"main","home":1,"by":1,"number":1,"position":"${"0".repeat(20)}"`;
  const decode = (text: string) => decodeCheck(new TextEncoder().encode(` ${text}`));
  expect(decode(`{"kind":"ask",${id}}`)?.kind).toBe("ask");
  // As 0.5.0 sends it.
  expect(decode(`{"kind":"hash",${id},"basis":"1","hash":{}}`)).toMatchObject({ kind: "hash", ends: [] });
  for (
    const text of [
      "",
      "null",
      "7",
      `{"kind":"ask"}`,
      `{"kind":"later",${id}}`,
      `{"kind":"hash",${id},"basis":"1","hash":{"a":1}}`,
      `{"kind":"hash",${id},"basis":"1","hash":{},"ends":[{"group":1}]}`,
    ]
  ) {
    expect(decode(text)).toBeNull();
  }
});

test("a round whose number is reused at another position is another round", () =>
  withCluster(3, often, async ({ nodes }) => {
    await whenIdle(nodes);
    const [n1, , n3] = nodes as [Node, Node, Node];
    const { name: replica, home, applied: position } = n3.services.replicas[0]!;
    const id = { replica, home, by: 1, number: 1, position };
    const hash = { kind: "hash", basis: `${stateHashVersion} 0`, hash: { keys: "other" } } as const;
    const elsewhere = { ...position, major: position.major - 1 };
    for (const message of [{ ...id, kind: "ask" } as const, { ...id, ...hash, position: elsewhere }]) {
      n1.running.checkpointing.send(3, { kind: "note", bytes: encodeCheck(message) });
    }
    await whenIdle(nodes);
    expect(state(n3).mismatches).toBe(0);
  }));
