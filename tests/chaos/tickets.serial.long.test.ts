/** The ticket shop through two outages. It does not judge how long sales pause; `npm run example:tickets:outages` reports that. */
import { expect, test } from "bun:test";
import { sellThroughOutages } from "../harness/outage/tickets.ts";
import { sourceCommand } from "../harness/real_cluster.ts";

test(
  "the shop's data is what its buyers were told, after one region was killed and another frozen",
  async () => {
    const { answers, differences } = await sellThroughOutages({
      outages: [{ lost: "iad", fault: "killed" }, { lost: "fra", fault: "frozen" }],
      outageMs: 6_000,
      nodesEach: 1,
      // On a busy machine, building the binary takes several times as long as the outages.
      command: sourceCommand,
    });
    expect(differences).toEqual([]);
    expect(Object.keys(answers).sort()).toEqual(["sold", "taken", "unavailable"]);
  },
  240_000,
);
