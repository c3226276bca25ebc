/** `first.ts SIMULATOR AIM FROM TO` prints the first of these seeds that fails in this tree, as JSON, or null. */
import { spawnSync } from "node:child_process";
import { existsSync } from "node:fs";
import { join } from "node:path";
import { runLeasedSeed, runSeed as runRegionsSeed } from "../regions/run.ts";
import { type Aim as CoreAim, aims as coreAims } from "../sim/aims.ts";
import { runSeed as runCoreSeed } from "../sim/run.ts";
import { type Aim, aims } from "../world/aims.ts";
import { runSeed } from "../world/run.ts";
import type { Seeds } from "./bugs.ts";
import { root } from "./copy.ts";

/** A failing seed. */
export interface Found {
  readonly seed: number;
  readonly check: string;
  readonly message: string;
}

export function knowsAim({ simulator, aim }: Seeds): boolean {
  if (simulator === "test") return aim !== null && existsSync(join(root, aim));
  if (simulator === "regions") return aim === null || aim === "crossing" || aim === "leases";
  return aim === null || aim in (simulator === "sim" ? coreAims : aims);
}

/** A test has no seed, so its failure is reported as seed 1. */
function failedIn(file: string): Found | null {
  const { stderr } = spawnSync(process.execPath, ["test", "--bail", "--timeout", "60000", `./${file}`], {
    cwd: root,
    env: { ...process.env, TEST_EXHAUSTIVE: "1" },
    encoding: "utf8",
  });
  const message = /^\(fail\) (.*)/m.exec(stderr)?.[1];
  return message === undefined ? null : { seed: 1, check: "test", message };
}

async function first({ simulator, aim }: Seeds, from: number, to: number): Promise<Found | null> {
  if (simulator === "test") return from === 1 ? failedIn(aim!) : null;
  for (let seed = from; seed <= to; seed++) {
    if (simulator === "regions") {
      const { failure } = aim === "leases"
        ? await runLeasedSeed(seed)
        : await (aim === null ? runRegionsSeed(seed) : runRegionsSeed(seed, true, true));
      if (failure !== null) return { seed, check: failure.check, message: failure.message };
    } else if (simulator === "sim") {
      const { failure } = runCoreSeed(seed, aim === null ? {} : { aim: aim as CoreAim });
      if (failure !== null) return { seed, check: failure.oracle, message: failure.message };
    } else {
      const { failure } = await runSeed(seed, aim === null ? {} : { aim: aims[aim as Aim] });
      if (failure !== null) return { seed, check: failure.check, message: failure.message };
    }
  }
  return null;
}

if (import.meta.main) {
  const [simulator, aim, from, to] = process.argv.slice(2);
  const seeds = { simulator, aim: aim === "" ? null : aim } as Seeds;
  console.log(JSON.stringify(await first(seeds, Number(from), Number(to))));
}
