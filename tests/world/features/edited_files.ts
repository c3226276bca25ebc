/** Some nodes have an edited file, which must change nothing: see editor.ts. */
import { changes, losses } from "./changes.ts";
import type { Feature } from "./feature.ts";
import { recoveries } from "./recoveries.ts";
import { shards } from "./shards.ts";

export const editedFiles: Feature = {
  name: "edited-files",
  chance: 0.03,
  traits: ["manual roles", "lasting nodes"],
  excludes: {
    "the edited file is made from the first topology": [...changes, ...shards, ...recoveries].map((
      { name },
    ) => name)
      .concat("shuttles", "placements"),
    "the edit must find the key, and reach every node": [...losses, "dead-node", "permanent-fault"],
    "it strikes all nodes": ["confined"],
  },
  apply({ topology: { nodes }, safetyMs }, prng) {
    const hasty = prng.sample(
      nodes.map(({ id }) => id),
      prng.chance(0.7) ? 1 : prng.between(1, nodes.length),
    );
    const [at, addsGroup] = [prng.range(0, 0.5) * safetyMs, prng.chance(0.5)];
    return { edit: { at, hasty, addsGroup, founds: prng.chance(0.5) } };
  },
};
