/** What 0.5.0 (604251765) stored, as write.ts had it do. */
import { expect, test } from "bun:test";
import { join } from "node:path";
import { expectUsers, expectVotes, readBank, resumeMirror, transferAgain } from "./applications.ts";
import { Archive } from "./check.ts";
import type { Cluster } from "./cluster.ts";
import { base64, change, etcd, get, outcome, replayed, send } from "./http.ts";
import { unappliedKinds } from "./journals.ts";
import { contents, eras, everything, sites } from "./newest.ts";
import { differences, keys, only, type Things } from "./things.ts";

const archive = new Archive("0.5.0");
const { expected } = archive;

/**
 * By service: the ops of services/machines, or the kinds of a transaction's operations. The other ops that 0.5.0 writes need
 * a race, a leap of the clock, a lost group or 20 000 deleted logs: kv 16, log 6 and 7, logMove 9 and 12, catalog 8, 9 and
 * 11, queue 18 and 22.
 */
const unapplied = {
  catalog: "1 2 3 4 5 6 7 10 12",
  key: "bounded",
  kv: "1 2 4 7 8 9 10 11 12 14 15 17 18 19 20 22 24 26 27 30 31 32",
  log: "1 2 3 4 5",
  logMove: "1 2 3 5 6 7 8 10 11",
  multicast: "",
  parking: "",
  queue: "3 7 8 9 12 14 15 16 17 19 21 28 29 31 32 33 34 36 37 39 40 41 42",
  retention: "1",
  txn: "append cancel check delete done enqueue erase etcd get list number put unchanged update",
};

// It runs first, because a node that stops writes checkpoints.
test("the journals of 0.5.0 hold every kind of command unapplied", async () => {
  const found = new Set<string>();
  for (const { name, nodes } of Object.values(sites)) {
    const groups = Object.entries(only(expected.sites[name], (thing) => thing.startsWith("group ")));
    const names = new Map(groups.map(([thing, { id }]) => [id, thing.slice("group ".length)]));
    for (const node of nodes) {
      for (const kind of await unappliedKinds(join(archive.folder, name, node), names)) found.add(kind);
    }
  }
  const wanted = Object.entries(unapplied)
    .flatMap(([service, kinds]) => kinds.split(" ").map((kind) => `${service} ${kind}`.trim()));
  expect(found).toEqual(new Set(wanted));
}, 120_000);

/** The upgrade may add to the audit log. */
function withoutNewAudit(things: Things, stored: Things): Things {
  return only(things, (name) => !name.startsWith("audit ") || name in stored);
}

archive.opens(
  ([[sites.world, useWorld], [sites.filed, useFiled], [sites.restored, useRestored]] as const).map((
    [site, use],
  ) => ({
    ...site,
    stored: expected.sites[site.name],
    read: async (url) => withoutNewAudit(await everything(url), expected.sites[site.name]),
    use,
  })),
);

archive.restores([{
  name: "backup",
  restore: "@/whole.carillon --layout keep --credentials add",
  stored: expected.backup,
  read: contents,
  use: useRestored,
}]);

async function useWorld(cluster: Cluster): Promise<void> {
  const { url } = cluster;
  await using client = await cluster.connect();
  for (const { line, body, headers, answer } of expected.requests) {
    expect(await send(url, line, body, headers), line).toMatchObject({ ...answer, headers: replayed });
  }
  for (const { log, id } of expected.leases) {
    expect(await client.log(log).consumer("worker").settle({ done: [id] })).toMatchObject({ lost: [] });
  }
  for (const era of eras) {
    expect(await client.locate(`tenant/${era}/`)).toMatchObject({ region: "sin" });
    expect(await client.log(`fra/${era}/deleted`).delete({ idempotencyKey: `delete ${era}` }))
      .toMatchObject({ replayed: true });
  }
  const { loads } = expected.mirror;
  await resumeMirror(client, "fra/mirrored/", expected.mirror);
  expect(expected.mirror).toMatchObject({ loads, entries: { "fra/mirrored/1": "x", "fra/mirrored/2": "x" } });
  expect(await readBank(client, expected.banks, 1)).toEqual({
    balances: [150, 50],
    restored: [undefined, undefined],
  });
  expect(await transferAgain(client)).toEqual([150, 50]);
  expect(await expectUsers(client, join(archive.folder, "users.db"))).toBe(0);
  expect(await expectVotes(client, join(archive.folder, "votes.db"), 2)).toBe(1);
  await useRestored(cluster, 3);
}

/** What a restore keeps too. */
async function useRestored(cluster: Cluster, votes = 2): Promise<void> {
  const { url } = cluster;
  await using client = await cluster.connect();
  for (const era of eras) {
    const token = expected.tokens[era - 1];
    expect(await outcome(url, `GET /v1/kv/fra/${era}/plain`, token)).toBe("plain");
    expect(await outcome(url, `GET /v1/kv/sin/${era}/put`, token)).toBe("forbidden");
    expect(await outcome(url, `PUT /v1/kv/sin/${era}/trial/b`)).toBe("too-large");
    const log = client.log(`tenant/${era}/jobs`);
    const cancelled = await Promise.all(["later", "txn", "cancelled"].map((id) => log.cancel(id)));
    expect(cancelled).toMatchObject([{ cancelled: true }, { cancelled: true }, { cancelled: false }]);
    expect((await log.jobs({ state: "dead" })).jobs.map((job) => job.text())).toEqual(["dead"]);
    expect(await client.log(`fra/${era}/ticks`).consumers()).toMatchObject([{ name: "clock", delayed: 1 }]);
    await etcd(url, "lease/revoke", { ID: era });
    expect((await etcd(url, "kv/range", { key: base64(`/${era}/leased`) })).kvs ?? []).toEqual([]);
  }
  expect(await readBank(client, {}, 1)).toMatchObject({ balances: [150, 50] });
  await expectVotes(client, ":memory:", votes);
}

/** Each edit has left a fence in the group that gave up a range. Keys must still be written there, and move across. */
async function useFiled({ url }: Cluster): Promise<void> {
  expect((await get(url, "/v1/config")).groups).toMatchObject([{ keys: [{ to: "p" }] }, {
    keys: [{ from: "p" }],
  }]);
  for (const key of ["m", "o", "p", "w"]) {
    expect((await send(url, `PUT /v1/kv/${key}`, key)).status).toBe(201);
  }
  const before = await keys(url, "start=m&end=x");
  await change(url, "PUT /v1/groups/main/keys?from=p&to=x");
  await change(url, "PUT /v1/groups/second/keys?from=m&to=p");
  expect(differences(await keys(url, "start=m&end=x"), before)).toEqual([]);
  for (const key of ["m", "o", "p", "w"]) {
    expect((await send(url, `PUT /v1/kv/${key}`, key)).status).toBe(204);
  }
}
