/** Where an automatic move may put a boundary. */
import { expect, test } from "bun:test";
import { mayCut, unitOf } from "../../../edge/cluster/regions/together.ts";

const policy = {
  together: ["fra/tenant/*/", "fra/shop/*/cart-*", "fra/one/"],
  pinned: [{ from: "fra/p", to: "fra/r" }],
};

test.each([
  ["etcd/", true],
  ["etcd/keys/", false],
  ["etcd0", true],
  ["fra/job.lock/", true],
  ["fra/job.lock/0", false],
  ["fra/job.lock0", true],
  ["fra/mail", true],
  ["fra/mail-", false],
  ["fra/mail-failed", false],
  ["fra/mail-out", true],
  ["fra/tenant/acme", true],
  ["fra/tenant/acme/", true],
  ["fra/tenant/acme/a", false],
  ["fra/tenant/acme0", true],
  ["fra/shop/1/cart-7", true],
  ["fra/shop/1/cart-7/item", false],
  ["fra/shop/1/2/cart-7/item", true],
  ["fra/one/a", false],
  ["fra/p", true],
  ["fra/q", false],
  ["fra/r", true],
])("a boundary before %j is allowed: %p", (key, isAllowed) => {
  expect(mayCut(policy, key)).toBe(isAllowed);
});

test("the outermost unit applies", () => {
  expect(["fra/tenant/a/job.lock/1", "fra/a.lock/b.lock/1", "fra/a"].map((key) => unitOf(policy, key)))
    .toEqual(["fra/tenant/a/", "fra/a.lock/", null]);
});
