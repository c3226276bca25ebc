/** `bun tests/world/digests.ts FROM COUNT` prints the digests of these seeds, cycling through the aims. */
import { type Aim, aims } from "./aims.ts";
import { optionsOf } from "./plan_shape.ts";
import { runSeed } from "./run.ts";

const [from, count] = process.argv.slice(2).map(Number) as [number, number];
const turns = [null, ...Object.keys(aims) as Aim[]];

for (let seed = from; seed < from + count; seed++) {
  const aim = turns[seed % turns.length] ?? null;
  const { digest, failure } = await runSeed(seed, optionsOf({ aim, seconds: null, long: false, link: null }, seed));
  console.log(
    `--seed ${seed}${aim === null ? "" : ` --aim ${aim}`}: ${digest} ${failure?.check ?? "no violation"}`,
  );
}
