/** Random seeds, regression seeds, and determinism of the protocol simulator in all three runtimes. */
import { describe as suite, expect, test } from "bun:test";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { defaultLimits } from "../../core/limits.ts";
import { aims } from "./aims.ts";
import { digestLines } from "./digest.ts";
import { drawPlan, type Plan } from "./plan.ts";
import { type Outcome, replay, runPlan, runSeed } from "./run.ts";
import { World } from "./world.ts";

const freshSeeds = 100;

/** Seeds that once found a bug. If the way plans are drawn changes, they become ordinary seeds. */
const regressions: readonly (readonly [seed: number, what: string])[] = [
  [14, "learning moved the log it was compared with"],
  [41, "an empty chunk had no last entry"],
  [45, "proposals circled a ring forever when their proposer was dead"],
  [52, "a ballot longer than one chunk was fetched from its beginning for ever"],
  [111, "skips stopped in the middle of a round-robin turn"],
  [165, "a coordinator did not notice that it was preempted"],
  [1064, "a recovering node could not fetch entries that only one other node had"],
  [1193, "a subscription resumed after a sparse index entry of the wrong round-robin turn"],
  [2150, "a hybrid clock stalled while it was ahead of the wall clock"],
  [2349, "a diskless learner followed an older ballot"],
  [20_500, "a response to a node's previous incarnation confirmed a read"],
  [357_808_789, "the oracle compared with a ballot that only a crashed diskless node had known"],
  [80_260_022, "a coordinator received nothing from the group that its own was merged with"],
  [235_968_031, "commands waited behind skips for ever"],
  [610_004_194, "the simulator crashed the only diskless replica just before its peers trimmed"],
];

function expectClean(outcome: Outcome): void {
  const { failure } = outcome;
  if (failure !== null) {
    throw new Error(
      `seed ${outcome.seed} violates "${failure.oracle}": ${failure.message}\nreplay: ${
        replay(outcome)
      }\n${failure.stack}`,
    );
  }
}

suite("fresh seeds", () => {
  const base = Math.floor(Math.random() * 1_000_000_000);
  console.log(
    `simulator: ${freshSeeds} seeds from ${base}; bun tests/sim/cli.ts --seeds ${freshSeeds} --from ${base}`,
  );

  test(`${freshSeeds} random seeds violate nothing`, () => {
    let deliveries = 0;
    let crashes = 0;
    for (let seed = base; seed < base + freshSeeds; seed++) {
      const outcome = runSeed(seed);
      expectClean(outcome);
      deliveries += outcome.counts["deliveries"]!;
      crashes += outcome.counts["crashes"]!;
    }
    // Guards against runs that pass because nothing happened.
    expect(deliveries).toBeGreaterThan(20_000);
    expect(crashes).toBeGreaterThan(10);
  }, 600_000);
});

suite("regressions", () => {
  for (const [seed, what] of regressions) {
    test(`seed ${seed}: ${what}`, () => expectClean(runSeed(seed)), 120_000);
  }

  test("the simulator spares the last diskless replica whose checkpoint covers the trimmed log", () => {
    const plan = drawPlan(1314);
    expectClean(runPlan({
      ...plan,
      durability: "memory",
      safetyMs: 1_500,
      limits: { ...plan.limits, sparseIndexEvery: 5, retainBytes: 8_000 },
      checkpoints: { ...plan.checkpoints, everyMs: 20, writeMs: 1 },
      faultRates: { ...plan.faultRates, crashEveryMs: 150, downMs: 50 },
    }));
  });

  for (
    const aim of [
      "failovers",
      "slow-clocks",
      "lagging",
      "reconfiguration",
      "diskless-reconfiguration",
      "early-crashes",
      "multi-group",
      "multi-group-reconfiguration",
      "sparse",
      "read-leases",
    ] as const
  ) {
    test(`five seeds of ${aim} violate nothing`, () => {
      for (let seed = 1; seed <= 5; seed++) expectClean(runSeed(seed, { aim }));
    }, 240_000);
  }

  for (
    const [seed, what] of [
      [11, "a vote was still in flight when an epoch revoked the right to vote"],
      [1339, "a read did not wait for the end of an epoch that had just begun"],
      [1597, "the same, after a checkpoint"],
      [12_472, "an epoch named an incarnation that its node did not remember"],
      [
        10_337,
        "a message whose first entry ended an epoch carried another entry of the ended ballot",
      ],
    ] as const
  ) {
    test(
      `seed ${seed} of reconfiguration: ${what}`,
      () => expectClean(runSeed(seed, { aim: "reconfiguration" })),
      120_000,
    );
  }

  for (
    const [seed, what] of [
      [14, "each node trimmed entries that its slowest replica still needed"],
      [1102, "checkpoints did not advance while a group only skipped slots"],
    ] as const
  ) {
    test(`seed ${seed} of lagging: ${what}`, () => expectClean(runSeed(seed, { aim: "lagging" })), 120_000);
  }

  for (
    const [seed, what] of [
      [20_032, "a multi-group command filled the window, and another entry was sent with it"],
      [23_205, "a subscription still held an entry that had been trimmed"],
      [
        23_206,
        "judging by positions, a log was trimmed in the middle of a multi-group batch",
      ],
      [20_290, "groups had more proposed timestamps than they could meet, and so met none"],
      [732_216_261, "a node trimmed entries that only one other node had, in an installed checkpoint"],
      [732_216_434, "the same, while messages were lost"],
      [301_251, "after a trim, a subscription mistook entries read from disk for later ones"],
      [302_444, "a restarted node needed entries that its previous incarnation had trimmed"],
      [
        500_186,
        "a node dropped entries that it held for a peer, because of a command that others had trimmed",
      ],
    ] as const
  ) {
    test(
      `seed ${seed} of multi-group: ${what}`,
      () => expectClean(runSeed(seed, { aim: "multi-group" })),
      240_000,
    );
  }

  test(
    "seed 89 of failovers: a subscription started after a sparse index entry that was not decided",
    () => expectClean(runSeed(89, { aim: "failovers" })),
    120_000,
  );
});

suite("calm", () => {
  /** No faults: default limits, a good network, and pauses in the workload that let all nodes go idle. */
  function calm(seed: number): Plan {
    const plan = drawPlan(seed);
    const never = Infinity;
    return {
      ...plan,
      limits: { ...defaultLimits },
      network: { delayMinMs: 0.2, delayTypicalMs: 0.5, loss: 0, duplicate: 0, inOrder: true },
      disk: { syncMinMs: 0.2, syncTypicalMs: 0.5, stallMs: 0, stallChance: 0, keepTornTail: 0 },
      clock: { offsetMs: 20, drift: 0.0001, stepMs: 0, stepEveryMs: 1_000 },
      faultRates: {
        partitionEveryMs: never,
        partitionLastsMs: 0,
        holdEveryMs: never,
        crashEveryMs: never,
        downMs: 0,
        pauseEveryMs: never,
        pauseMs: 0,
        handoverEveryMs: never,
        unreachableEveryMs: never,
        staleCoordinatorEveryMs: never,
      },
      work: { ...plan.work, proposeEveryMs: 1_200, burst: 3, payloadBytes: 64, demand: never },
      tickMs: 0,
      safetyMs: 15_000,
      permanentFault: "none",
    };
  }

  test("no coordinator is replaced without a fault", () => {
    for (let seed = 1; seed <= 4; seed++) {
      const world = new World(calm(seed));
      world.run();
      for (const group of world.oracles.groups.values()) {
        const ballots = group.chosen.filter(({ entry }) => entry.kind === "start").length;
        // One initial ballot, and one when the preferred acceptor, which may have started later, takes over.
        expect(ballots, `seed ${seed}, group ${group.spec.id}`).toBeLessThanOrEqual(2);
      }
    }
  }, 240_000);
});

suite("determinism", () => {
  test("a seed gives the same digest twice, and through an explicit plan", () => {
    const first = runSeed(12);
    expect(runSeed(12).digest).toBe(first.digest);
    expect(runPlan(drawPlan(12)).digest).toBe(first.digest);
    expect(runSeed(23).digest).not.toBe(first.digest);
    expect(runPlan(drawPlan(12, { aim: aims.failovers })).digest).not.toBe(first.digest);
  }, 120_000);

  test("in Bun, Deno and Node", async () => {
    const here = digestLines();
    const folder = mkdtempSync(join(tmpdir(), "carillon-digest-"));
    try {
      const script = new URL("digest.ts", import.meta.url).pathname;
      const bundle = await Bun.build({ entrypoints: [script], target: "node" });
      const file = join(folder, "digest.mjs");
      writeFileSync(file, await bundle.outputs[0]!.text());
      const deno = new URL("../../node_modules/.bin/deno", import.meta.url).pathname;
      expect(await linesOf([deno, "run", script]), "Deno").toEqual(here);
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
