/** A batch takes effect once, however many incarnations write to its group before it is resent. */
import { expect, test } from "bun:test";
import { type Batch, type Entry, packCommands } from "../../core/entry.ts";
import { RepeatedBatches } from "../../core/group/repeats.ts";
import { origin } from "../../core/ids.ts";
import { parseTopology } from "../../core/topology.ts";
import { CoreEnv } from "../harness/core_env.ts";
import { slow } from "../harness/slow.ts";
import { deliveredAt, isolate, tickUntil } from "./kit.ts";

/** The first batch of each of 1100 incarnations of n2. */
const crashLoop: Batch[] = Array.from({ length: 1_100 }, (_, index) => ({
  origin: origin(2, 1_000 + index),
  sequence: 1,
  count: 1,
  bytes: packCommands([new TextEncoder().encode("other")]),
}));

slow.test("a batch that is resent after a crash loop is ordered once", () => {
  const voters = ["n1", "n2", "n3"];
  const topology = parseTopology({
    nodes: [...voters, "n4"].map((name) => ({ name })),
    groups: [{ name: "g1", acceptors: voters, learners: voters }],
  });
  const env = new CoreEnv(topology, "sync");
  for (const id of env.nodes.keys()) env.start(id);
  env.tick(1_000);
  env.propose(4, 1, "once");
  env.deliver(({ from }) => from === 4);
  isolate(env, 4);
  env.tick(100);
  expect(deliveredAt(env, 1)).toEqual(["once"]);
  env.input(1, {
    kind: "receive",
    from: 2,
    message: { kind: "submit", group: 1, after: 0, batches: crashLoop },
  });
  env.tick(100);
  expect(deliveredAt(env, 1)).toHaveLength(crashLoop.length);
  env.mend();
  const lines: string[] = [];
  tickUntil(env, () => {
    lines.push(...env.take());
    return lines.some((line) => line.endsWith("-> n4 receipt g1 #1"));
  });
  env.tick(100);
  expect([...lines, ...env.take()].filter((line) => line.includes('"once"'))).toEqual([]);
});

test("evicted incarnations change neither what replicas skip, nor what earlier releases read", () => {
  const [repeats, restored] = [new RepeatedBatches(), new RepeatedBatches()];
  const cutOff = origin(4, 7);
  const entry = (instance: number, batches: readonly Partial<Batch>[]): Entry =>
    ({ instance, kind: "batch", batches }) as Entry;
  repeats.learn(entry(1, [1, 3].map((sequence) => ({ origin: cutOff, sequence }))));
  repeats.learn(entry(2, crashLoop));
  const rows = repeats.before([]);
  // Releases up to 0.4.0 load the rows into a map.
  expect([...new Map(rows.map((row) => [row.origin, row])).values()])
    .toEqual(crashLoop.slice(-1_024).map(({ origin }) => ({ origin, upTo: 1, ahead: [] })));
  expect(rows).toHaveLength(1_024 + 4 + 1);

  restored.restore(rows, []);
  for (const each of [repeats, restored]) {
    const last = entry(3, [1, 2].map((sequence) => ({ origin: cutOff, sequence })));
    const known = (): boolean[] => [1, 2, 3, 4].map((sequence) => each.has(cutOff, sequence));
    expect(known()).toEqual([true, false, true, false]);
    each.learn(last);
    expect([each.at(3), known()]).toEqual([null, [true, true, true, false]]);
  }
  expect(restored.before([])).toEqual(repeats.before([]));
});

test("the copies of unvoted commands are stored in rows that earlier releases do not use", () => {
  const [repeats, restored] = [new RepeatedBatches(), new RepeatedBatches()];
  const entries = [1, 2, 3].map((sequence) =>
    ({ instance: sequence, kind: "batch", batches: [{ origin: 7, sequence }] }) as unknown as Entry
  );
  for (const entry of entries) {
    repeats.learn(entry);
    repeats.copies.add(entry.batches[0]!, entry.instance, entry.instance !== 2);
  }
  const stored = [
    { origin: 7, upTo: 0, ahead: [2 ** 50 + 7, 1] },
    { origin: 7, upTo: 0, ahead: [2 ** 51 + 7, 2] },
    { origin: 7, upTo: 2, ahead: [] },
  ];
  expect(repeats.before(entries.slice(2))).toEqual(stored);

  restored.restore(stored, []);
  expect([1, 2, 3].map((sequence) => restored.copies.isKept(7, sequence))).toEqual([true, false, null]);
  expect(restored.before([])).toEqual(stored);
});
