/** The simulators find a sample of the planted bugs. */
import { describe as suite, expect, test } from "bun:test";
import { findPlanted } from "./search.ts";

suite("seeds detect", () => {
  // A sample of each kind. `npm run planted` tries all of them.
  const quick = [
    "pending-returned",
    "holds",
    "own-confirmations",
    "read-confirmed",
    "watch-once",
    "scan-real-time",
    "read-lease-scan",
    "sync-before-done",
    "spanning-barrier",
    "recovery-per-group",
    "wiped-trusts-file",
    "wiped-begins-again",
  ];
  for (const rule of quick) {
    test(`the removal of "${rule}"`, async () => expect(await findPlanted(rule, 30)).not.toBeNull(), 240_000);
  }
});
