/** Runs a few seeds of whole nodes with read leases, and checks that many reads were served under one. */
import { test } from "bun:test";
import { expectCovered } from "./expectations.ts";

test("no read at a holder is stale, while policies change and holders fall silent", async () => {
  await expectCovered(["read-leases"], 3, {
    leased: 300,
    expired: 2,
    "calls by front: etcd": 50,
    "calls by front: deno": 50,
    "policy changes: region": 1,
    "policy changes: add-global": 1,
  });
}, 240_000);

test("the clients of other aims see no difference under leases", async () => {
  await expectCovered(["leases-everywhere"], 3, { leased: 100 });
}, 240_000);
