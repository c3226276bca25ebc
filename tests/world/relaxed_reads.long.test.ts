/** Runs a few seeds with sessions, bounded reads and transaction functions, and checks that they reach their target cases. */
import { test } from "bun:test";
import { expectCovered } from "./expectations.ts";

test("no bound is exceeded, no session goes back, and no function is applied twice", async () => {
  await expectCovered(["relaxed-reads"], 6, {
    staleReads: 3,
    sessionReads: 100,
    transacted: 5,
    transactReruns: 1,
  });
}, 240_000);
