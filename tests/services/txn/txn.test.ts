/** Transactions where the order of things matters: what a node knows may be old. */
import { afterEach, expect, test } from "bun:test";
import { type ServicesCluster, servicesCluster } from "../../harness/services_cluster.ts";

const open: ServicesCluster[] = [];
afterEach(async () => {
  for (const { services } of open.splice(0)) for (const each of services) await each.close();
});

function cluster(): ServicesCluster {
  const groups = [{ name: "eu", keys: [{ to: "m" }] }, { name: "us", keys: [{ from: "m" }] }];
  const made = servicesCluster({ topology: { groups } });
  open.push(made);
  return made;
}

test("a number is added to as it is at that position, though the node knows an older one, or none", async () => {
  const { services: [a, b] } = cluster();
  await a!.kv.put("text", "x");
  for (const key of ["new", "text"]) {
    const put = a!.kv.put(key, { json: 5 });
    const sum = await b!.txn().sum(key).sum("zoe").commit();
    await put;
    expect(sum).toMatchObject({ ok: true, results: [{ value: 6 }, { kind: "number" }] });
    expect((await a!.kv.get(key))!.json()).toBe(6);
  }
  expect((await b!.kv.get("zoe"))!.json()).toBe(2);
  expect(a!.digest()).toEqual(b!.digest());
});

test("numbers are not asked for before they are added to", async () => {
  const { services: [a], orderers: [orderer] } = cluster();
  await a!.txn().sum("anna", 2).commit();
  let requests = 0;
  const { confirm } = orderer!;
  orderer!.confirm = (...args) => {
    requests++;
    return confirm.apply(orderer!, args);
  };
  expect(await a!.txn().sum("anna").max("zoe", 1).commit()).toMatchObject({
    results: [{ value: 3 }, { value: 1 }],
  });
  expect(requests).toBe(0);
});

test("under rr, a transaction is refused if no node has all of its groups", async () => {
  const groups = [{ name: "eu", keys: [{ to: "m" }], learners: ["n1"] }, {
    name: "us",
    keys: [{ from: "m" }],
    learners: ["n2"],
  }];
  const made = servicesCluster({ topology: { groups, merge: "rr" } });
  open.push(made);
  const both = made.services[0]!.txn().put("anna", "1").put("zoe", "1").commit();
  await expect(both).rejects.toMatchObject({ code: "no-spanning-group", facts: { groups: ["eu", "us"] } });
});

// Replicas of one node apply a transaction in the order in which the node got them, and that differs from node to node.
test.each(["bob", "tom"])(
  "a repetition is not taken for a failed check when only the group of %s has forgotten its key",
  async (busy) => {
    const groups = [{ name: "eu", keys: [{ to: "m" }] }, { name: "us", keys: [{ from: "m" }] }];
    const made = servicesCluster({ topology: { groups }, limits: { idempotencyKeys: 2 } });
    open.push(made);
    const [a] = made.services;
    const insert = () =>
      a!.txn().check("anna", null).put("anna", "1").put("zoe", "1").commit({ idempotencyKey: "once" });
    expect(await insert()).toMatchObject({ ok: true });
    for (const idempotencyKey of ["1", "2"]) await a!.kv.put(busy, "x", { idempotencyKey });
    await expect(insert()).rejects.toMatchObject({ code: "key-reused" });
  },
);

test("a check of a value fails if the same value is written during the commit, and passes when retried", async () => {
  const { services: [a], orderers: [orderer] } = cluster();
  await a!.kv.put("anna", "same");
  const { propose } = orderer!;
  orderer!.propose = (...args) => {
    orderer!.propose = propose;
    void a!.kv.put("anna", "same");
    return propose.apply(orderer!, args);
  };
  const commit = () => a!.txn().checkValue("anna", "same").put("bob", "1").commit();
  expect(await commit()).toMatchObject({ ok: false, failed: [{ check: 0 }] });
  expect(await commit()).toMatchObject({ ok: true });
});
