/** A machine dies early and for good, and the others continue with their faults and changes. */
import type { Fault } from "../fault.ts";
import { whileAway } from "./changes.ts";
import type { Feature } from "./feature.ts";

export const deadNode: readonly Feature[] = [
  {
    name: "dead-node",
    chance: 0.02,
    traits: ["redundancy"],
    favours: ["rolling-restart", "join"],
    excludes: {
      // It may be removed together with healthy nodes, and it replaces the plan's departure with its own.
      "second-absence": ["region-loss", "independence"],
      ...whileAway,
      "both choose the nodes that stay broken": ["permanent-fault"],
    },
    leastMs: 4_000,
    apply({ topology: { nodes, regions }, founding, membership, sharding, safetyMs }, prng) {
      const [at, orderedAt] = [prng.range(0.05, 0.2) * safetyMs, prng.range(0.6, 0.9) * safetyMs];
      if (membership !== undefined) {
        return {
          death: { at, node: membership.peer },
          membership: { ...membership, invitedAt: orderedAt, departure: { at: orderedAt, how: "replaced" } },
        };
      }
      const { id, region } = prng.pick(sharding && founding ? founding.nodes : nodes);
      const isRemovable = regions === undefined ||
        nodes.some((other) => other.id !== id && other.region === region);
      // Other removals would wait for ever for the dead voter, which is its region's last node and must stay.
      if (!isRemovable && sharding?.removals !== undefined) {
        return { death: { at, node: id }, sharding: { ...sharding, removals: [] } };
      }
      return {
        death: {
          at,
          node: id,
          ...isRemovable && (prng.chance(0.8) || sharding?.removals !== undefined) &&
            { removedAt: orderedAt },
        },
      };
    },
  },
  {
    // Afterwards, no process has ever heard from the dead node.
    name: "rolling-restart",
    chance: 0,
    needs: ["dead-node"],
    excludes: { "it strikes all nodes": ["confined"] },
    apply({ topology, faults, safetyMs }, prng) {
      const restarts = prng.shuffle(topology.nodes).map(({ id }, turn, all): Fault => (
        { at: (0.3 + 0.3 * turn / all.length) * safetyMs, kind: "crash", how: "kill", target: id, downMs: 20 }
      ));
      return { faults: [...faults, ...restarts].sort((a, b) => a.at - b.at) };
    },
  },
];
