/** A crash takes the clock to the ceiling that is on disk. */
import { expect, test } from "bun:test";
import type { JournalRecord } from "../../core/effects.ts";
import { defaultLimits } from "../../core/limits.ts";
import { CoreNode } from "../../core/node.ts";
import { parseTopology } from "../../core/topology.ts";
import { CoreEnv } from "../harness/core_env.ts";

test("crashes in a row do not take the clock further and further from the wall clock", () => {
  const topology = parseTopology({ nodes: ["n1", "n2", "n3"].map((name) => ({ name })) });
  const journal: JournalRecord[] = [];
  let wall = 1_000_000_000;
  for (let incarnation = 1; incarnation <= 20; incarnation++) {
    const core = new CoreNode({
      id: 1,
      topology,
      limits: defaultLimits,
      durability: "sync",
      seed: 1,
      incarnation,
    });
    for (const record of journal) core.restore(record);
    for (let mono = 0; mono < 200; mono += 10) {
      core.step({ kind: "wake" }, { mono, wall: wall += 10_000 });
      const { records } = core.drain();
      journal.push(...records);
      core.step({ kind: "persisted", upTo: journal.length }, { mono, wall });
    }
  }
  const ceilings = journal.flatMap((record) => record.kind === "ceiling" ? [record.stamp] : []);
  expect(ceilings.length).toBeGreaterThanOrEqual(20);
  expect(Math.max(...ceilings) - wall).toBeLessThan(3 * defaultLimits.clockAheadMicros);
});

test("a rebase before the first tick keeps the ceiling, and all else that was restored", () => {
  const topology = {
    ...parseTopology({ nodes: ["n1", "n2", "n3"].map((name) => ({ name })) }),
    changes: true,
  };
  const env = new CoreEnv(topology, "sync");
  for (const id of [1, 2, 3]) env.start(id);
  env.tick(1_000);
  env.propose(1, 1, "before");
  env.tick(1_000);
  const bases = env.nodes.get(3)!.core!.bases();
  expect(bases.find(({ kind }) => kind === "ceiling")).not.toEqual({ kind: "ceiling", stamp: 0 });
  const core = new CoreNode({
    id: 3,
    topology,
    limits: defaultLimits,
    durability: "sync",
    seed: 1,
    incarnation: 2,
  });
  for (const record of [...env.nodes.get(3)!.journal, ...bases]) core.restore(record);
  expect(core.bases()).toEqual(bases);
});

// TTLs count from timestamps, so a lock taken after a crash outlives its holder by this much.
test("a node in use keeps its ceiling within a second, and an idle one seldom writes it", () => {
  const env = new CoreEnv(parseTopology({ nodes: ["n1", "n2", "n3"].map((name) => ({ name })) }), "sync");
  for (const id of [1, 2, 3]) env.start(id);
  /** How far each ceiling that n3 writes within this time is above the one before. */
  const steps = (ms: number): number[] => {
    const { journal } = env.nodes.get(3)!;
    const from = journal.length;
    env.tick(ms);
    const stamps = journal.slice(from).flatMap((record) => record.kind === "ceiling" ? [record.stamp] : []);
    expect(stamps.length).toBeGreaterThan(2);
    return stamps.slice(1).map((stamp, index) => stamp - stamps[index]!);
  };
  env.tick(40_000);
  expect(Math.min(...steps(10_000))).toBeGreaterThanOrEqual(2_000_000);
  env.propose(1, 1, "in use");
  expect(Math.max(...steps(20_000))).toBeLessThan(1_000_000);
});
