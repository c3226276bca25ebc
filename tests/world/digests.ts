/** `bun tests/world/digests.ts FROM COUNT` prints the digests of these seeds, cycling through the aims. */
import { optionsOf } from "./plan_shape.ts";
import { runSeed } from "./run.ts";

const [from, count] = process.argv.slice(2).map(Number) as [number, number];

for (let seed = from; seed < from + count; seed++) {
  const { digest, failure } = await runSeed(
    seed,
    optionsOf({ aim: "each", seconds: null, long: false, link: null }, seed),
  );
  console.log(`--aim each --seed ${seed}: ${digest} ${failure?.check ?? "no violation"}`);
}
