/** Runs `modelled` in a process of its own, so that simulations can run in parallel and be stopped. */
import type { Costs } from "./cost_model.ts";
import { type Modelled, modelled } from "./figures.ts";
import type { Layout } from "./layouts.ts";

type Arguments = [costs: Costs, layout: Layout, crossPercents: readonly number[]];

/** Returns the figures, or why there are none. */
export async function modelledWithin(limitMs: number, ...args: Arguments): Promise<Modelled[] | string> {
  const child = Bun.spawn([process.execPath, import.meta.path, JSON.stringify(args)], {
    stdio: ["ignore", "pipe", "inherit"],
    timeout: Math.max(1, Math.round(limitMs)),
  });
  const output = await new Response(child.stdout).text();
  if (await child.exited === 0) return JSON.parse(output, (_key, value) => value ?? NaN);
  return child.signalCode === "SIGTERM" ? "exceeded the time limit" : "failed";
}

if (import.meta.main) {
  console.log(JSON.stringify(await modelled(...JSON.parse(process.argv[2]!) as Arguments)));
  process.exit(0);
}
