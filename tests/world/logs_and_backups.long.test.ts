/**
 * Runs a few seeds of the aims for the catalog, log moves, backups and restores, and checks that they reach their target cases.
 */
import { expect, test } from "bun:test";
import { type Aim, aims } from "./aims.ts";
import { runSeed } from "./run.ts";

const cases: readonly (readonly [Aim, seeds: readonly number[], reached: readonly string[]])[] = [
  ["catalog", [1, 2, 6], ["logsCreated", "deletionsRepeated", "callsInOutage"]],
  ["backups", [1, 2, 3, 5], ["backups", "partialBackups", "backupsWithUndecided"]],
  ["log-moves", [1, 2, 3], ["logMoves", "backups"]],
  ["restores", [1, 3], ["restoresBegun"]],
];

for (const [aim, seeds, reached] of cases) {
  test(`the aim ${aim} violates nothing`, async () => {
    const found = new Set<string>();
    for (const seed of seeds) {
      const { failure, counts } = await runSeed(seed, { aim: aims[aim] });
      expect(failure, `bun tests/world/cli.ts --aim ${aim} --seed ${seed} --trace`).toBeNull();
      for (const name of reached) if (counts[name]! > 0) found.add(name);
    }
    expect(found).toEqual(new Set(reached));
  }, 240_000);
}
