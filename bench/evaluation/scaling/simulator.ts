/** The program that simulates one layout. It takes a job as JSON, and prints the results as JSON. */
import process from "node:process";
import { saturate, type Simulated, simulateLoad } from "./capacity.ts";
import type { Costs } from "./cost_model.ts";
import type { Layout } from "./layouts.ts";
import type { Load } from "./load.ts";
import { simulate } from "./simulated.ts";

export interface Job {
  readonly layout: Layout;
  readonly loads: readonly Load[];
  /** With these, the rate of each load is changed until it fills a core. */
  readonly costs?: Costs;
}

const { layout, loads, costs } = JSON.parse(process.argv[2]!) as Job;
const simulation = await simulate(layout);
const results: Simulated[] = [];
for (const load of loads) {
  const run = (perSecond: number): Promise<Simulated> => simulateLoad(simulation, { ...load, perSecond });
  results.push(await (costs === undefined ? run(load.perSecond) : saturate(costs, load.perSecond, run)));
}
await simulation[Symbol.asyncDispose]();
await Bun.write(Bun.stdout, JSON.stringify(results));
process.exit(0);
