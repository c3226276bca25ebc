/**
 * Single flipped bits in the files of real nodes:
 * `bun tests/chaos/flips.ts [--flips 500] [--seed 1] [--from 0]`.
 *
 * Three nodes run under a light, recorded load. In each round one bit of one file is flipped, half of the time
 * while the node runs, and the node is restarted. Within 30 s it has to serve the same data as the others and vote
 * again, or refuse to start with an error message that names its directory. Then all of its data is checked.
 * Prints counts; exits with 1 at the first violation. The seed and the number of a flip determine its node, file and
 * offset; which bytes are there depends on what was written by then.
 */
import { rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { builtCommand, RealCluster, type RealNode } from "../harness/real_cluster.ts";
import { Random } from "../fuzz/random.ts";
import { Ballast } from "./ballast.ts";
import { checkNotes } from "./check.ts";
import { copyDirectory, refuses } from "./file_damage.ts";
import type { Load } from "./load.ts";
import { type Bit, chooseBit, describeBit, turn } from "./one_bit.ts";
import { acknowledged, caughtUp, startLoad } from "./scenarios.ts";
import { amount } from "./amount.ts";

/** The linearizability check searches whole histories, so a cluster is replaced before they grow long. */
const flipsPerCluster = 25;
const thinkMs = 80;
const repairMsMax = 30_000;
/** A repair that exceeds `repairMsMax` is counted as late; one that exceeds this aborts the run. */
const waitMsMax = 120_000;

const { values } = parseArgs({
  options: {
    flips: { type: "string", default: "500" },
    seed: { type: "string", default: "1" },
    from: { type: "string", default: "0" },
  },
});
const seed = Number(values.seed);
const from = Number(values.from);
const to = from + amount("flips", values.flips);
console.log(`seed ${seed}, flips ${from} to ${to - 1}`);

interface Outcome {
  readonly bit: Bit;
  /** As the node reports it, in its log or by refusing to start. Most flips go unmentioned. */
  readonly how: "served" | "put aside" | "refused";
  /** From its start until it was ready, which includes voting, and served the newest position. */
  readonly repairMs: number;
}

const outcomes: Outcome[] = [];
const startedAt = performance.now();
let writes = 0;
let operations = 0;
for (let number = from; number < to;) {
  await using cluster = await RealCluster.start({ command: builtCommand() });
  const ballast = new Ballast(cluster.nodes);
  await ballast.put(150);
  const load = await startLoad(cluster, thinkMs);
  for (let count = 0; count < flipsPerCluster && number < to; count++, number++) {
    const outcome = await attempt(cluster, load, ballast, new Random(seed * 1_000_003 + number)).catch(
      async (error: Error): Promise<never> => {
        const kept = join(tmpdir(), `carillon-flips-${seed}-${number}`);
        rmSync(kept, { recursive: true, force: true });
        await copyDirectory(cluster.directory, kept);
        throw new Error(
          `Cannot accept flip ${number}: ${error.message}\nAgain: bun tests/chaos/flips.ts --seed ${seed} --from ${number} --flips 1; all files: ${kept}`,
          { cause: error },
        );
      },
    );
    outcomes.push(outcome);
    const minutes = ((performance.now() - startedAt) / 60_000).toFixed(1);
    console.log(
      `${minutes} min, flip ${number}: ${outcome.how} after ${outcome.repairMs.toFixed(0)} ms: ${
        describeBit(outcome.bit)
      }`,
    );
  }
  await load.stop();
  await checkNotes(cluster.nodes, load.notes);
  writes += load.notes.acknowledgedAt.length;
  operations += [...load.notes.registers.values()].reduce((sum, history) => sum + history.length, 0);
}
report();

async function attempt(cluster: RealCluster, load: Load, ballast: Ballast, random: Random): Promise<Outcome> {
  const victim = random.pick(cluster.nodes);
  const running = random.chance(0.5);
  if (!running) await victim.kill();
  const bit = chooseBit(victim.directory, random);
  turn(bit);
  const what = `${describeBit(bit)}, turned while it was ${running ? "running" : "stopped"}`;
  let said = victim.output.length;
  await acknowledged(cluster, load, 10, waitMsMax);
  await ballast.put(1);
  if (running) {
    await checkAnswers(victim, load, ballast, what);
    await victim.kill();
  }
  said = running ? said : victim.output.length;
  const at = performance.now();
  victim.start();
  const refused = await refuses(victim, said, what, waitMsMax);
  if (refused) {
    // Only a damaged node key has to be restored by hand. Everything else can be repaired from the peers.
    if (bit.kind !== "key") {
      throw new Error(`${victim.name} refused itself after ${what}. It said:\n${victim.output.slice(said)}`);
    }
    turn(bit);
    victim.start();
    await victim.ready(waitMsMax);
  }
  await caughtUp(cluster, victim, waitMsMax);
  const repairMs = performance.now() - at;
  await checkAnswers(victim, load, ballast, what);
  if (!refused && bit.kind === "key") turn(bit);
  const how = refused
    ? "refused"
    : victim.output.slice(said).includes("quarantining the journal")
    ? "put aside"
    : "served";
  return { bit, how, repairMs };
}

/** Pauses the load, and checks that the node has exactly what was acknowledged. */
async function checkAnswers(victim: RealNode, load: Load, ballast: Ballast, what: string): Promise<void> {
  await load.pause();
  try {
    await checkNotes([victim], load.notes);
    await ballast.check(victim);
  } catch (error) {
    throw new Error(
      `${(error as Error).message}\nby ${victim.name}, after ${what}. It said:\n${victim.output}`,
      { cause: error },
    );
  }
  load.resume();
}

function report(): void {
  const kinds = [...new Set(outcomes.map(({ bit }) => bit.kind))].sort();
  console.log(`\n${"file".padEnd(12)} flips  served  put aside  refused  back after, median  max (ms)`);
  for (const kind of [...kinds, "all"]) {
    const here = outcomes.filter(({ bit }) => kind === "all" || bit.kind === kind);
    const times = here.map(({ repairMs }) => repairMs).sort((a, b) => a - b);
    const count = (how: Outcome["how"]): string =>
      String(here.filter((outcome) => outcome.how === how).length);
    const shown = (ms: number): string => ms.toFixed(0);
    console.log(
      `${kind.padEnd(12)} ${String(here.length).padStart(5)}  ${count("served").padStart(6)}  ${
        count("put aside").padStart(9)
      }  ${count("refused").padStart(7)}  ${shown(times[times.length >> 1]!).padStart(18)}  ${
        shown(times.at(-1)!).padStart(8)
      }`,
    );
  }
  const late = outcomes.filter(({ repairMs }) => repairMs > repairMsMax).length;
  if (late > 0) process.exitCode = 1;
  console.log(
    `${outcomes.length} flips, seed ${seed}: ${late} back later than ${
      repairMsMax / 1_000
    } s, 0 wrong answers, ${writes} acknowledged writes there, ${operations} operations on registers linearizable`,
  );
}
