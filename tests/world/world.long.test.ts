/** Random seeds, regression seeds, and determinism of the whole-node simulator in all three runtimes. */
import { describe as suite, expect, test } from "bun:test";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { defaultLimits } from "../../core/limits.ts";
import { defaultServiceLimits } from "../../services/limits.ts";
import { type Aim, aims } from "./aims.ts";
import { digestLines } from "./digest.ts";
import { expectClean, expectCovered } from "./expectations.ts";
import type { Fault } from "./fault.ts";
import { drawPlan, type Plan } from "./plan.ts";
import { type Outcome, runPlan, runSeed } from "./run.ts";
import { shrink } from "./shrink.ts";
import { runSeeds } from "./workers.ts";

/** At most this many seeds, and no new one after this time, because machines differ in speed. */
const freshSeeds = 30;
const freshMs = 25_000;
/** Always run, however busy the machine is, so that the averages below are meaningful. */
const freshSeedsMin = 10;

/** With the default limits, so that logs are hardly ever trimmed. */
const roomy = (plan: Plan): Plan => {
  const { sparseIndexEvery, retainBytes, retainEntries } = defaultLimits;
  return {
    ...plan,
    limits: { ...plan.limits, sparseIndexEvery, retainBytes, retainEntries },
    serviceLimits: { ...plan.serviceLimits, idempotencyKeys: defaultServiceLimits.idempotencyKeys },
  };
};

/** Seeds that once found a bug. Their clusters and faults are as then, but their timing is not, so they may miss it now. */
const regressions: readonly (readonly [
  aim: Aim | "roomy" | null,
  seed: number,
  what: string,
  seconds?: number,
])[] = [
  [null, 2, "after a failed sync, a node relied on data that was only in the page cache"],
  [
    "roomy",
    138_775_224,
    "subscribers from now were told that their position had been trimmed",
  ],
  [
    "roomy",
    42,
    "most of a new cluster crashed right after the first promise, and then all nodes waited for each other",
  ],
  ["bootstrap", 21, "the same, of five nodes"],
  ["legacy-transfers", 883, "a replica that waited for a checkpoint reported a position ahead of its own"],
  [
    "legacy-transfers",
    813,
    "a node kept its whole log for commands whose outcome no node knew any more",
  ],
  [
    "legacy-transfers",
    72_454_258,
    "a transaction was evaluated by a replica that did not yet know what it lacked",
  ],
  [
    "legacy-transfers",
    72_454_673,
    "a restart knew the end of the log's order, but no longer the entries before it",
  ],
  [
    "snapshot-scans",
    782_991_929,
    "a restart that had read old records and the new bases could not rebase its journal",
    29,
  ],
  ["cancelled-moves", 16, "a watch was woken before a command that superseded another had its placeholder"],
  ["cancelled-moves", 18, "a message without votes passed a parked one with the same idempotency key"],
  ["key-moves", 1_002, "a watch began in a group that had just given the keys away"],
  [
    "key-moves",
    700_083,
    "an idempotency key lookup was blocked until the key had moved back, and wrote an old value",
  ],
  ["key-moves", 703_517, "a node that no longer knew a new group lost its votes in it"],
  [
    "repeated-moves",
    20_481,
    "a node that kept a log for a peer waited half a minute for commands whose outcome no node knew any more",
  ],
  ["disk-loss", 810_046, "a node's voting flag became durable before the records that its votes depend on"],
  [
    "bootstrap",
    20,
    "a killed process left half a superblock in the page cache, and a power cut lost the next process's other half",
  ],
  [
    "lost-tail",
    6_000_054,
    "a node that had lost a promise counted as recovered before any consistency probe, and another stayed partitioned",
  ],
  [
    "lost-tail",
    6_300_042,
    "a partitioned node still had a retried message, and ordered it after the key was evicted",
  ],
];

suite("fresh seeds", () => {
  const base = Math.floor(Math.random() * 1_000_000_000);
  console.log(`world: seeds from ${base}; bun tests/world/cli.ts --seeds ${freshSeeds} --from ${base}`);

  test("random seeds violate nothing", async () => {
    const began = performance.now();
    const totals: Record<string, number> = {};
    let seeds = 0;
    for (; seeds < freshSeedsMin || seeds < freshSeeds && performance.now() - began < freshMs; seeds++) {
      const outcome = await runSeed(base + seeds);
      expectClean(outcome);
      for (const [name, count] of Object.entries(outcome.counts)) totals[name] = (totals[name] ?? 0) + count;
    }
    // Guards against runs that pass because nothing happened.
    expect(totals["calls"]! / seeds).toBeGreaterThan(50);
    expect(totals["faults"]! / seeds).toBeGreaterThan(1);
    expect(totals["statesMet"]! / seeds).toBeGreaterThan(20);
  }, 300_000);
});

suite("regressions", () => {
  for (const [aim, seed, what, seconds] of regressions) {
    const how = {
      ...(aim === null ? {} : { aim: aim === "roomy" ? roomy : aims[aim] }),
      ...(seconds === undefined ? {} : { seconds }),
    };
    test(`seed ${seed}: ${what}`, async () => expectClean(await runSeed(seed, how)), 120_000);
  }
});

test("workers finish every job, and deleted or expired data never reappears, despite crashes", async () => {
  let again = 0;
  let ended = 0;
  for (let seed = 1; seed <= 4; seed++) {
    const outcome = await runSeed(seed, { aim: aims.consumers });
    expectClean(outcome);
    expect(outcome.counts["worked"]).toBeGreaterThan(20);
    expect(outcome.counts["deletions"]).toBeGreaterThan(0);
    again += outcome.counts["workedAgain"]!;
    ended += outcome.counts["ended"]!;
  }
  expect(ended).toBeGreaterThan(5);
  expect(again).toBeGreaterThan(10);
}, 240_000);

test("a write with the outcome `none` has no effect, wherever it is interrupted", async () => {
  await expectCovered(["write-outcomes"], 4, { toldNone: 11 });
}, 240_000);

test("a recovery leaves intact groups consistent, and unavoidable divergence is repaired", async () => {
  await expectCovered(["quorum-loss"], 7, { recoveries: 1, rejectedReturns: 1, stateChecks: 1 });
}, 240_000);

test("cancelled and concurrent moves lose nothing, and leave no copies", async () => {
  await expectCovered(["cancelled-moves"], 2, { cancels: 2 });
}, 240_000);

test("scans of several groups see all of a transfer or nothing", async () => {
  for (let seed = 6; seed <= 8; seed++) expectClean(await runSeed(seed, { aim: aims["snapshot-scans"] }));
}, 240_000);

test(
  "a node fetches neither multi-group commands nor checkpoints of a removed group",
  async () => {
    for (const seed of [6, 149]) expectClean(await runSeed(seed, { aim: aims["group-removal"], link: "h2" }));
  },
  120_000,
);

test(
  "a new replica does not guess why a transaction was refused when the other group has forgotten it",
  async () => {
    expectClean(await runSeed(316_450, { aim: aims.membership, link: "h2", seconds: 3 }));
  },
  120_000,
);

test("members, votes, groups and keys change together, and every change completes", async () => {
  const least = { joined: 1, votesMoved: 1, groupsRemoved: 1, lost: 1, "faults: wipe": 1 };
  await expectCovered(["membership", "group-removal", "membership-disk-loss"], 4, least);
}, 240_000);

suite("journals lose their tails", () => {
  test("one at a time, and nothing acknowledged is lost", async () => {
    expectClean(await runSeed(1, { aim: aims["async-power-loss"] }));
    expectClean(await runSeed(1, { aim: aims["lost-tail"] }));
  }, 240_000);

  test(
    "several at once, and the others continue without the entries that only one node still has",
    () => expectCovered(["async-write-loss"], 1, { abandoned: 1 }),
    240_000,
  );
});

test("a failure is shrunk to the faults it needs", async () => {
  const drawn = drawPlan(1, { aim: aims.failovers });
  const faults = drawn.faults.filter(({ kind }) => kind === "handover").slice(0, 3);
  // All nodes are diskless and crash together, so no state is left to recover from.
  const end: Fault = { at: 1_000, kind: "black-out", downMs: drawn.topology.nodes.map(() => 1) };
  const plan: Plan = { ...drawn, durability: "memory", faults: [...faults, end] };
  const { failure } = await runPlan(plan);
  const shrunk = await shrink(plan, failure!.check);
  expect(shrunk.faults).toEqual([end]);
}, 300_000);

suite("determinism", () => {
  test("run twice", async () => {
    const first = await runSeed(11);
    const second = await runSeed(11);
    expect(second).toEqual(first);
    expect((await runSeed(8)).digest).not.toBe(first.digest);
  }, 120_000);

  test("in this process and in two others, which stop in order", async () => {
    const spec = { seconds: 1, long: false, link: null, aim: null };
    const range = { from: 8, seeds: 3, spec };
    const outcomes = async (
      workers: number,
      shouldContinue: (taken: number) => boolean,
    ): Promise<Outcome[]> => {
      const taken: Outcome[] = [];
      await runSeeds(
        { ...range, workers },
        () => shouldContinue(taken.length),
        (outcome) => void taken.push(outcome),
      );
      return taken.sort((a, b) => a.seed - b.seed);
    };
    const all = await outcomes(1, () => true);
    expect(all.map(({ seed, failure }) => ({ seed, failure }))).toEqual(
      [8, 9, 10].map((seed) => ({ seed, failure: null })),
    );
    expect(await outcomes(2, () => true)).toEqual(all);
    // Two seeds have started when the first one finishes.
    expect(await outcomes(2, (taken) => taken === 0)).toEqual(all.slice(0, 2));
  }, 120_000);

  test("in Bun, Deno and Node", async () => {
    const here = await digestLines();
    const folder = mkdtempSync(join(tmpdir(), "carillon-world-"));
    try {
      const script = new URL("digest.ts", import.meta.url).pathname;
      const bundle = await Bun.build({ entrypoints: [script], target: "node" });
      const file = join(folder, "digest.mjs");
      writeFileSync(file, await bundle.outputs[0]!.text());
      const deno = new URL("../../node_modules/.bin/deno", import.meta.url).pathname;
      expect(await linesOf([deno, "run", "-A", script]), "Deno").toEqual(here);
      expect(await linesOf(["node", file]), "Node").toEqual(here);
    } finally {
      rmSync(folder, { recursive: true });
    }
  }, 240_000);

  async function linesOf(command: string[]): Promise<string[]> {
    const child = Bun.spawn(command, { stdout: "pipe", stderr: "pipe" });
    const [output, errors] = await Promise.all([
      new Response(child.stdout).text(),
      new Response(child.stderr).text(),
    ]);
    expect(await child.exited, errors).toBe(0);
    return output.trimEnd().split("\n");
  }
});
