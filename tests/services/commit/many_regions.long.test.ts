/** Traffic for commit grows with the commands, not with the square of the regions. On the virtual clock. */
import { expect, test } from "bun:test";
import { measureCommit } from "../../harness/virtual_regions.ts";

test("the traffic of a command levels off from 3 to 30 regions", async () => {
  const [few, more, many] = [await measureCommit(3), await measureCommit(10), await measureCommit(30)];
  for (const what of ["packets", "bytes"] as const) {
    // Chains of undecided commands reach a few regions far, which takes more than three regions.
    expect(more[what]).toBeLessThan(2.4 * few[what]);
    expect(many[what]).toBeLessThan(1.3 * more[what]);
  }
}, 600_000);
