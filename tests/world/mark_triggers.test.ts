/** How faults choose their marks. */
import { expect, test } from "bun:test";
import { mark } from "../../core/mark.ts";
import { Simulation } from "../harness/simulation/simulation.ts";
import { MarkTriggers } from "./mark_triggers.ts";

test("a fault strikes once, on the machine that runs, and a frequent mark does not crowd out a rare one", () => {
  using simulation = new Simulation();
  const [busy, quiet] = [simulation.machine(1).begin(), simulation.machine(2).begin()];
  const strikes: Record<string, number> = {};
  for (let salt = 0; salt < 500; salt++) {
    const triggers = new MarkTriggers(simulation.time.loop);
    const struck: string[] = [];
    triggers.arm({ salt, strike: ({ id }, name) => struck.push(`${name} at n${id}`) });
    for (let count = 0; count < 100; count++) busy.now(() => mark?.("frequent"));
    quiet.now(() => mark?.("rare"));
    triggers.close();
    expect(struck.length).toBeLessThanOrEqual(1);
    for (const strike of struck) strikes[strike] = (strikes[strike] ?? 0) + 1;
  }
  expect(Object.keys(strikes).sort()).toEqual(["frequent at n1", "rare at n2"]);
  expect(strikes["frequent at n1"]).toBeLessThan(5 * strikes["rare at n2"]!);
});
