/** The protocol simulator without faults, and its determinism in all three runtimes. */
import { describe as suite, expect, test } from "bun:test";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { defaultLimits } from "../../core/limits.ts";
import { digestLines } from "./digest.ts";
import { drawPlan, type Plan } from "./plan.ts";
import { runPlan } from "./run.ts";
import { World } from "./world.ts";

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
  test("a seed gives the same digest twice", () => {
    const digestOf = (seed: number) => runPlan({ ...drawPlan(seed), safetyMs: 500 }).digest;
    const first = digestOf(1);
    expect(digestOf(1)).toBe(first);
    expect(digestOf(2)).not.toBe(first);
  }, 120_000);

  test("in Bun, Deno and Node", async () => {
    const here = digestLines();
    for (const line of here) expect(line, "a run without a violation").toEndWith(" events");
    const folder = mkdtempSync(join(tmpdir(), "carillon-digest-"));
    try {
      const script = Bun.fileURLToPath(new URL("digest.ts", import.meta.url));
      const bundle = await Bun.build({ entrypoints: [script], target: "node" });
      const file = join(folder, "digest.mjs");
      writeFileSync(file, await bundle.outputs[0]!.text());
      const deno = Bun.fileURLToPath(new URL("../../node_modules/.bin/deno", import.meta.url));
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
