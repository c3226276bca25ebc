/** A cluster that changes under load; the long form is `bun tests/chaos/changes.ts`. */
import { expect, test } from "bun:test";
import { builtCommand } from "../harness/real_cluster.ts";
import { changeAtRandom } from "./changes.ts";
import { testSeed } from "../harness/seed.ts";

test(
  "twenty changes of all kinds under load: nothing acknowledged is lost, and clients see one copy",
  async () => {
    const seed = testSeed;
    const { kinds, writes } = await changeAtRandom({
      changes: 20,
      seed,
      command: builtCommand(),
      log: console.log,
    });
    expect([...kinds.keys()].sort()).toEqual([
      "drain",
      "join",
      "move keys",
      "move replicas",
      "move votes",
      "remove",
      "remove group",
      "replace",
    ]);
    expect(writes).toBeGreaterThan(500);
  },
  120_000,
);
