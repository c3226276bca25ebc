/** Disks are lost, one at a time, just as a group is added. Drawn faults hardly ever meet that moment. */
import type { Fault } from "../fault.ts";
import type { Feature } from "./feature.ts";

const addedAt = 1_800;

export const youngGroups: Feature = {
  name: "young-groups",
  chance: 0.01,
  traits: ["region policies", "timestamps"],
  needs: ["wipe"],
  excludes: { "it adds the global group itself": ["global-data"] },
  leastMs: 3_000,
  apply({ topology: { nodes }, orders, faults }, prng) {
    const [first, second, third] = prng.shuffle(nodes.map(({ id }) => id)) as [number, number, number];
    const wipe = (at: number, target: number): Fault => ({ at, kind: "wipe", target, downMs: 5 });
    const whileAway: Fault[] = [
      { at: addedAt - 1_000, kind: "cut", shape: "isolated", target: third, lastsMs: 1_600, breaks: true },
      wipe(addedAt + 500, first),
    ];
    // The second disk is lost as soon as the first node votes again.
    const inTurn = [
      wipe(addedAt + prng.range(-10, 10), first),
      ...Array.from({ length: 100 }, (_, turn) => wipe(addedAt + 20 + 5 * turn, second)),
    ];
    return {
      orders: [
        ...orders,
        // The first change waits a moment for absent nodes.
        { at: 0, kind: "move-keys", from: "o", to: "p", group: "g1" },
        { at: addedAt, kind: "add-global", prefix: "north/young/" },
      ],
      faults: [...faults, ...prng.pick([whileAway, inTurn])],
    };
  },
};
