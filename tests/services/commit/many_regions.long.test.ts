/** Traffic for commit grows with the commands, not with the square of the regions. On the virtual clock. */
import { expect, test } from "bun:test";
import { measureCommit } from "../../harness/virtual_regions.ts";
import { isExhaustive } from "../../harness/exhaustive.ts";

test("the traffic of a command levels off as regions are added", async () => {
  const [few, more] = [await measureCommit(3), await measureCommit(10)];
  const many = isExhaustive ? await measureCommit(30) : null;
  for (const what of ["packets", "bytes"] as const) {
    // Chains of undecided commands reach a few regions far, which takes more than three regions.
    expect(more[what]).toBeLessThan(2.4 * few[what]);
    if (many !== null) expect(many[what]).toBeLessThan(1.3 * more[what]);
  }
}, 600_000);
