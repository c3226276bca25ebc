/** Keys move back and forth without a break, so each move begins while a replica may still lack the one before. */
import type { Millis } from "../../../core/ids.ts";
import type { Fault } from "../fault.ts";
import type { Order } from "../orders.ts";
import { targetsOf } from "./changes.ts";
import type { Feature } from "./feature.ts";

export const shuttles: Feature = {
  name: "shuttles",
  chance: 0.18,
  // If a group's only replica stalls, the move just waits.
  traits: ["redundancy"],
  needs: ["key-moves", "write-once"],
  favours: ["registers"],
  excludes: { "its faults must begin immediately": ["bootstrap"] },
  apply(plan, prng) {
    // The other faults and orders begin this much later. Among them, two moves rarely complete in a row.
    const headStartMs = 1_500 + 60 * plan.distanceMs;
    const delayed = <T extends { readonly at: Millis }>(one: T): T => ({ ...one, at: one.at + headStartMs });
    // The first of them lags, so it must not be g1, which may have all the keys.
    const pair = prng.sample(targetsOf(plan), 2).sort().reverse();
    const orders = ["a", "z"].map((side): Order => ({
      at: prng.range(0, 100),
      kind: "shuttle",
      from: `${side}-`,
      to: `${side}.`,
      groups: pair,
    }));
    // A group that the first move adds comes last.
    const choice = [...plan.topology.groups.map(({ name }) => name), ...pair].indexOf(pair[0]!);
    const lag: Fault = {
      at: prng.range(150, 400),
      kind: "slow-replica",
      target: 0,
      choice,
      lastsMs: prng.range(0.7, 0.9) * headStartMs,
    };
    return {
      safetyMs: plan.safetyMs + headStartMs,
      orders: [...orders, ...plan.orders.map(delayed)],
      faults: [lag, ...plan.faults.map(delayed)],
    };
  },
};
