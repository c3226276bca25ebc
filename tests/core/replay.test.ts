/** The entries that a starting node must replay to reach its previous state. */
import { expect, test } from "bun:test";
import type { JournalRecord } from "../../core/effects.ts";
import { packCommands } from "../../core/entry.ts";
import { ballot, origin } from "../../core/ids.ts";
import { defaultLimits } from "../../core/limits.ts";
import { CoreNode } from "../../core/node.ts";
import { parseTopology } from "../../core/topology.ts";

test("entries of the journal are left to replay until the replica has had them", () => {
  const topology = parseTopology({ nodes: [{ name: "alone" }] });
  const core = new CoreNode({
    id: 1,
    topology,
    limits: defaultLimits,
    durability: "sync",
    seed: 1,
    incarnation: 2,
  });
  const of = ballot(1, 1);
  const common = { ballot: of, count: 1 } as const;
  core.restore({
    kind: "install",
    group: 1,
    ballot: of,
    base: 0,
    start: 1,
    above: 0,
    entries: [{ ...common, instance: 1, stamp: 1, slotBase: 0, slots: 0, kind: "start", batches: [] }],
  });
  for (let instance = 2; instance <= 10; instance++) {
    const batches = [{
      origin: origin(1, 1),
      sequence: instance,
      count: 1,
      bytes: packCommands([new Uint8Array(4)]),
    }];
    const entry = {
      ...common,
      instance,
      stamp: instance,
      slotBase: instance - 2,
      slots: 1,
      kind: "batch",
      batches,
    } as const;
    core.restore({ kind: "accept", group: 1, ballot: of, entry } satisfies JournalRecord);
  }
  const left = (): number => core.view().groups[0]!.toReplay;
  let lsn = 0;
  const turn = (now: number): void => {
    const { records } = core.drain();
    lsn += records.length;
    core.step({ kind: "persisted", upTo: lsn }, { mono: now, wall: now * 1_000 });
  };
  core.step({ kind: "wake" }, { mono: 1_000, wall: 1_000_000 });
  for (let now = 1_001; now < 1_010; now++) turn(now);
  expect(left()).toBeGreaterThanOrEqual(10);
  core.step({ kind: "subscribe", subscription: 1, groups: [1], after: null, demand: Infinity }, {
    mono: 1_011,
    wall: 1_011_000,
  });
  turn(1_011);
  expect(left()).toBe(0);
});

test("a replica whose group is not hosted yet is unreliable, unless the journal is trusted", () => {
  const core = new CoreNode({
    id: 1,
    topology: parseTopology({ nodes: [{ name: "alone" }] }),
    limits: defaultLimits,
    durability: "sync",
    seed: 1,
    incarnation: 2,
  });
  const added = 2;
  expect(core.view().groups.map(({ group }) => group)).not.toContain(added);
  expect(core.trustIn(added)).toBe("valid");
  core.distrust();
  expect(core.trustIn(added)).toBe("incomplete");
});
