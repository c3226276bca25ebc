/** What `erase` takes and leaves, and who may call it. */
import { expect, test } from "bun:test";
import { reasonOf } from "../../../../core/reasons.ts";
import { parseTopology } from "../../../../core/topology.ts";
import { withMeta } from "../../../../edge/cluster/document/document.ts";
import { open } from "../../../../mod.ts";
import { stateMachine } from "../../../../state-machine.ts";
import { Cluster } from "../../../harness/cluster.ts";
import { failure } from "../../../harness/failure.ts";
import { slow } from "../../../harness/slow.ts";
import { onVirtualTime } from "../../../harness/virtual_time.ts";
import { hurried, kindsWith } from "../../storage/checkpoints/erasure_kit.ts";
import { amounts, fill, prefix, start } from "./kit.ts";

onVirtualTime();

test("a standalone node erases keys, history, queues and state machines, and no neighbour's", async () => {
  await using db = await open();
  await fill(db, prefix, 5_200);
  await db.kv.put(new Uint8Array([...new TextEncoder().encode(prefix), 255]), "binary", { ttlMs: 60_000 });
  await db.kv.put(prefix, "itself");
  for (const other of ["tenant/4", "tenant/42/"]) await fill(db, other);
  const at = (await db.kv.get("tenant/42/k0"))!.version;
  await db.kv.put("tenant/42/k0", "new");
  await db.log(`${prefix}events-failed`).create();
  const partition = `${prefix}bank`;
  const bank = stateMachine<number, number>(db, { partitions: [partition] });
  const replica = await bank.serve(partition, {
    rulesVersion: 1,
    apply: (sum) => sum,
    snapshot: () => [],
    restore: () => {},
  });
  const stopped = failure(replica.done);
  await bank.call(partition, 1);

  const found = {
    prefix,
    keys: 5_202,
    logs: 6,
    left: { keys: 0, logs: 0 },
    hasGlobalData: false,
    returnedTo: null,
  };
  expect(await db.erase(prefix, { dryRun: true })).toEqual({ ...found, erasure: null });
  expect(await amounts(db)).toEqual([5_202, 6]);
  expect(await db.erase(prefix)).toMatchObject(found);
  await stopped;
  expect([await amounts(db), await amounts(db, "tenant/")]).toEqual([[0, 0], [2, 2]]);
  expect((await failure(db.kv.get(`${prefix}k0`, { at }))).code).toBe("compacted");
  expect((await db.kv.get("tenant/42/k0", { at }))?.text()).toBe("old");
});

slow.test("every entrance refuses a prefix that may take more than one tenant", async () => {
  await using cluster = await start({ fra: 1, sin: 1 });
  const [node, client] = [cluster.node(1), await cluster.client(2)];
  await fill(node, prefix);
  await Promise.all(["app/orgs/1/", "shop/7/eu/"].map((one) => node.place(one, "sin")));
  await node.admin.moveKeys("sin", { from: "old/users/m", to: "old/users/n" });
  await cluster.sleep(1_000);
  for (const pattern of ["x/users/teams/*/", "shop/*/", "*/"]) {
    await node.admin.setQuota(pattern, { keys: 9 });
  }
  await cluster.sleep(1_000);
  const kinds = {
    "no-separator": ["tenant/4", "tenant/4-", "site/acme.", "tenant/4/ "],
    "invalid-value": ["tenant/4/*", "tenant/*/"],
    "etcd-keys": ["etcd/", "etcd/leases/"],
    "several-tenants": [
      ...[
        "/",
        "tenant/",
        "user:",
        "user.",
        "fra/",
        "sin/tenant/",
        "app/orgs/",
        "old/users/",
        "x/users/teams/",
      ],
      ...["deno/", "deno/app/\x02users\0", "etcd/keys/", "etcd/keys//app/"],
    ],
  };
  for (const db of [node, client]) {
    for (const [kind, prefixes] of Object.entries(kinds)) {
      for (const one of prefixes) {
        const error = await failure(db.erase(one));
        expect([one, error.code, error.outcome, reasonOf(error)?.kind]).toEqual([
          one,
          "bad-request",
          "none",
          kind,
        ]);
      }
    }
    expect((await failure(db.erase("", { severalTenants: true }))).code).toBe("bad-request");
    expect((await failure(db.erase(prefix, { dryrun: true } as never))).code).toBe("bad-request");
  }
  const single = [
    "user:4:",
    "user.4.",
    "sin/tenant/4/",
    "shop/7/",
    "deno/app/",
    "deno/app/\x02users\0\x024\0",
    "etcd/keys//app/4/",
  ];
  for (const one of single) {
    await node.kv.put(`${one}k`, "old");
    expect([one, (await client.erase(one)).keys, await node.kv.get(`${one}k`)]).toEqual([one, 1, null]);
  }

  const refused = await cluster.carillon(1, ["erase", "tenant/"]);
  const next = /try: carillon (.*)/.exec(refused.stderr)![1]!;
  expect((await cluster.carillon(1, next.split(" "))).stdout).toStartWith(
    'Would erase 1 key and 1 log under "tenant/"',
  );
  expect(await amounts(node)).toEqual([1, 1]);
  expect((await cluster.carillon(1, ["erase", "tenant/", "--several-tenants"])).code).toBe(0);
  expect(await amounts(node)).toEqual([0, 0]);
});

test("it needs a right of its own, and is audited once", async () => {
  await using cluster = await start({ fra: 1 }, { options: () => ({ token: "root" }) });
  const node = cluster.node(1);
  const holderOf = async (...rights: ("write" | "purge" | "place" | "erase")[]) => {
    const { token } = await node.admin.createToken(rights[0]!, {
      grants: [{ kind: "keys", prefix, rights }],
    });
    return await cluster.client(1, token!);
  };
  const [writer, eraser] = [await holderOf("write", "purge", "place"), await holderOf("erase")];
  await fill(node, prefix);
  const refused = [
    writer.erase(prefix, { dryRun: true }),
    eraser.erase("tenant/42/"),
    eraser.erase("tenant/", { severalTenants: true }),
    eraser.erase(prefix, { unplace: true }),
    eraser.kv.get(`${prefix}k0`),
  ].map(async (call) => (await failure(call)).facts["right"]);
  expect(await Promise.all(refused)).toEqual(["erase", "erase", "erase", "place", "read"]);

  await eraser.erase(prefix, { dryRun: true });
  const first = await eraser.erase(prefix, { idempotencyKey: "request 1" });
  await fill(node, prefix, 2);
  expect(await eraser.erase(prefix, { idempotencyKey: "request 1" })).toEqual(first);
  expect(await amounts(node)).toEqual([2, 1]);
  expect((await node.admin.audit()).records.filter(({ action }) => action !== "createToken")).toMatchObject([
    { by: "erase", action: "erase", target: prefix, details: "keys=1 logs=1", outcome: "applied" },
  ]);
});

slow.test("global data is erased too, and the placement stays unless asked", async () => {
  await using cluster = await start({ fra: 1, iad: 1, sin: 1 });
  const db = cluster.node("iad-1");
  await db.place(prefix, "sin");
  await db.admin.addGlobal(`${prefix}flags/`);
  await cluster.sleep(3_000);
  await fill(db, prefix, 200);
  await fill(db, `${prefix}flags/`);
  await db.log(`${prefix}far`).create({ group: "fra" });
  expect(await db.erase(prefix)).toMatchObject({ keys: 201, logs: 3, hasGlobalData: true, returnedTo: null });
  expect((await db.erase(prefix, { unplace: true, dryRun: true })).returnedTo).toBe("fra");
  expect([await amounts(db), (await db.locate(prefix)).region]).toEqual([[0, 0], "sin"]);
  expect((await db.erase(prefix, { unplace: true })).returnedTo).toBe("fra");
  expect((await db.locate(prefix)).region).toBe("fra");
  expect((await db.erase("sin/", { unplace: true, severalTenants: true })).returnedTo).toBeNull();
});

test("erase --wait returns when no disk has the tenant's keys, jobs, reasons or schedules", async () => {
  await using cluster = await start({ fra: 1 }, { durability: "async", options: hurried() });
  const [db, secret] = [await cluster.client(1), "ERASE-ME"];
  await fill(db, prefix, 3, secret);
  const log = db.log(`${prefix}events`);
  await log.append(secret, { delayMs: 1e9, id: "later" });
  await log.schedule("daily", { cron: "0 0 * * *" }, secret);
  const worker = log.work("mailer", () => Promise.reject(new Error(secret)), {
    maxTries: 1,
    onError: () => {},
  });
  await cluster.sleep(1_000);
  await worker.stop();
  await cluster.node(1).components.checkpoints.makeAll();
  expect([await amounts(db), kindsWith(cluster, secret, "fra-1").length > 1]).toEqual([[3, 2], true]);
  expect((await cluster.carillon(1, ["erase", prefix, "--wait"])).stderr).toContain("complete on every node");
  expect(kindsWith(cluster, secret, "fra-1")).toEqual([]);
});

test("it erases across groups that no transaction can span", async () => {
  const groups = [{ name: "a", keys: [{ to: `${prefix}k5` }] }, {
    name: "b",
    keys: [{ from: `${prefix}k5` }],
  }];
  await using cluster = await Cluster.start(
    withMeta(parseTopology({ merge: "rr", nodes: [{ name: "n1" }], groups })),
  );
  await cluster.settled();
  await fill(cluster.node(1), prefix, 200);
  await cluster.node(1).erase(prefix, { severalTenants: true });
  expect(await amounts(cluster.node(1))).toEqual([0, 0]);
});
