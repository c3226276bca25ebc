/** What 0.2.0 (a419f3e2) stored: also history, global prefixes, read leases, etcd's revisions and scheduled backups. */
import { expect } from "bun:test";
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { until } from "../../harness/until.ts";
import { Archive, oneNode, threeRegions } from "./check.ts";
import type { Cluster } from "./cluster.ts";
import {
  base64,
  call,
  change,
  etcd,
  etcdRequest,
  get,
  isCaughtUp,
  type Json,
  jwt,
  keyed,
  lines,
  outcome,
  patient,
  replayed,
  send,
} from "./http.ts";
import {
  administration,
  differences,
  etcdKeys,
  only,
  ownData,
  pick,
  type Things,
  valueOf,
  without,
} from "./things.ts";

const archive = new Archive("0.2.0");
const { expected } = archive;
/** These have history. */
const prefixes = ["fra/h/", "sin/h/", "flags/h/"];
/** Deno KV's entries are compared as keys. */
const storedEtcdKeys = only(expected.adapters, (name) => !name.startsWith("deno "));

archive.opens([
  // It was changed at run time.
  {
    name: "world",
    ...threeRegions,
    resume: expectTransfers,
    stored: { ...expected.present, ...expected.layout, ...storedEtcdKeys },
    read: async (url) => ({ ...await present(url), ...await layout(url), ...await etcdKeys(url) }),
    async use(cluster) {
      await expectHistory(cluster);
      await cluster.stop();
      cluster.flags = expected.schedule;
      await cluster.start();
      await expectHistory(cluster);
      await expectSessions(cluster);
      await write(cluster);
      await expectSchedule(cluster);
      cluster.flags = "";
    },
  },
  // It knows only its file.
  {
    name: "filed",
    ...threeRegions,
    stored: expected.filed,
    read: async (url) => ({ ...await present(url), ...await layout(url) }),
    use: expectReadLeases,
  },
  // 0.1.2 began it, so its revisions are timestamps.
  {
    name: "upgraded",
    ...oneNode,
    stored: expected.upgraded.past,
    read: (url) => etcdHistory(url, expected.upgraded.revisions),
    use: ({ url }) => expectNextRevision(url, expected.upgraded.past),
  },
]);

const whole = {
  stored: { ...expected.present, ...storedEtcdKeys },
  read: async (url: string) => ({ ...await present(url), ...await etcdKeys(url) }),
};

archive.restores([
  {
    name: "scheduled backup",
    into: "regions",
    restore: "@/scheduled/{region} --identity @/backup.key --layout exact",
    ...whole,
    async use(cluster) {
      const lasting = (things: Things): Things => only(things, (name) => !/^(audit|node|group) /.test(name));
      expect(differences(lasting(await layout(cluster.url)), lasting(expected.layout))).toEqual([]);
      await expectRestored(cluster);
      await expectReadLeases(cluster);
    },
  },
  {
    name: "whole backup",
    restore: "@/whole.carillon --layout keep --credentials add",
    ...whole,
    use: expectRestored,
  },
  {
    name: "backup of one tenant",
    restore: "@/whole.carillon --prefix tenant/1/ --layout keep",
    stored: only(expected.present, (name) => name.includes(" tenant/1/")),
    read: present,
  },
]);

/** Without the keys of the transfers that were under way. */
async function present(url: string): Promise<Things> {
  return only(await ownData(url), (name) => !name.includes("/wave/"));
}

async function layout(url: string): Promise<Things> {
  const { regions, groups, global } = await get(url, "/v1/config");
  const things = await administration(url);
  things["global"] = pick(global, "group state keys storedIn localIn");
  for (const { name, policy } of regions) things[`reads ${name}`] = policy.localReads ?? "none";
  for (const { name, keys } of groups) things[`keys ${name}`] = keys;
  return things;
}

/** Each transfer is in both regions or in neither, as its client was told. */
async function expectTransfers({ url }: Cluster): Promise<void> {
  const entries = new Map((await lines(url, "/v1/kv")).map(({ key, text }) => [key, text]));
  const { length } = expected.wave.filter((told: string, id: number) => {
    const marks = ["fra", "sin"].map((region) => entries.has(`${region}/wave/mark/${id}`));
    const isApplied = told === "unknown" ? marks[0]! : told === "applied";
    expect(marks, `transfer ${id}`).toEqual([isApplied, isApplied]);
    return isApplied;
  });
  expect([entries.get("fra/wave/sum"), entries.get("sin/wave/sum")]).toEqual([`${-length}`, `${length}`]);
}

async function snapshot(url: string, prefix: string, at?: string): Promise<Things> {
  const entries = await lines(url, `/v1/kv?prefix=${prefix}${at === undefined ? "" : `&at=${at}`}`);
  return Object.fromEntries(
    entries.map((
      entry,
    ) => [entry.key, { ...pick(entry, "version type expiresAtMs"), content: valueOf(entry) }]),
  );
}

/** Every change since the first mark, and the state at each mark, by position and by time. */
async function history(url: string): Promise<Things> {
  const things: Things = {};
  for (const prefix of [...prefixes, "tenant/"]) {
    const changes = await lines(
      url,
      `/v1/watch?prefix=${prefix}&after=${expected.marks[0].position}`,
      isCaughtUp,
    );
    for (const [index, one] of changes.filter(({ kind }) => kind !== "caught-up").entries()) {
      const fields = "kind key position version text base64 type code";
      things[`change ${prefix} ${index}`] = pick({ ...one, ...one.entry }, fields);
    }
  }
  for (const [index, mark] of expected.marks.entries()) {
    for (const by of ["position", "time"]) {
      for (const prefix of prefixes) {
        things[`mark ${index} ${by} ${prefix}`] = await snapshot(url, prefix, mark[by]);
      }
    }
    if (index === 0) continue;
    things[`mark ${index} of a moved key`] = await outcome(
      url,
      `GET /v1/kv/tenant/1/plan?at=${mark.position}`,
    );
  }
  return things;
}

/** The same through etcd: the keys at each revision, and the events from the first one on. */
async function etcdHistory(url: string, revisions: readonly string[]): Promise<Things> {
  const range = { key: base64("/"), range_end: base64("0") };
  const fields = "key value version create_revision mod_revision lease";
  const things: Things = { revision: (await etcd(url, "kv/range", range)).header.revision };
  for (const revision of revisions) {
    const { kvs = [], message } = await etcd(url, "kv/range", { ...range, revision });
    things[`at ${revision}`] = message ?? kvs.map((kv: Json) => pick(kv, fields));
  }
  const [at, request] = await etcdRequest(url, {
    create_request: { ...range, start_revision: revisions[0], prev_kv: true },
  });
  const isWhole = (text: string): boolean =>
    text.includes(`"mod_revision":"${things["revision"]}"`) || text.includes("canceled");
  const events = (await lines(at, "/v3/watch", isWhole, request)).flatMap(({ result }) =>
    result.events ?? []
  );
  for (const [index, { type = "PUT", kv, prev_kv }] of events.entries()) {
    things[`event ${index}`] = { type, ...pick(kv, fields), before: prev_kv?.mod_revision ?? null };
  }
  return things;
}

async function expectHistory({ url, urls }: Cluster): Promise<void> {
  for (const at of urls) expect(await history(at), at).toEqual(expected.past);
  expect(await etcdHistory(url, expected.revisions.slice(2))).toEqual(expected.etcdPast);
  expect((await etcd(url, "kv/range", { key: base64("/"), revision: expected.revisions[0] })).message)
    .toContain("compacted");
}

async function expectReadLeases(cluster: Cluster): Promise<void> {
  for (const url of cluster.urls) {
    const wanted = url === cluster.url ? "fra,global,iad" : "global,iad";
    await until(`${url} holds the read leases of ${wanted}`, async () => {
      const held = (await cluster.metrics(url)).matchAll(/^carillon_group_lease_held\{group="(\w+)"\} 1/gm);
      return [...held].map(([, group]) => group).sort().join() === wanted;
    }, patient.timeoutMs);
  }
}

async function expectTokens(url: string): Promise<void> {
  for (const token of Object.values<string>(expected.tokens)) {
    expect(await outcome(url, "GET /v1/kv/sin/mark", token)).toBe(await outcome(url, "GET /v1/kv/sin/mark"));
    expect(await outcome(url, "GET /v1/kv/fra/mark", token)).toBe("forbidden");
  }
}

async function expectRestored({ url }: Cluster): Promise<void> {
  expect(Number((await etcd(url, "kv/range", { key: base64("/") })).header.revision))
    .toBeGreaterThan(Number(expected.etcdPast.revision));
  await expectTokens(url);
}

/** What clients may still hold: a session, tokens and idempotency keys. */
async function expectSessions(cluster: Cluster): Promise<void> {
  const { url, urls } = cluster;
  const session = { "carillon-session": expected.session };
  expect((await call(urls[1]!, "GET /v1/kv/tenant/1/plan", undefined, session)).text).toBe("after the move");
  await expectReadLeases(cluster);
  await expectTokens(url);
  // Its issuer is down, so the node uses the keys that it has stored.
  expect(await outcome(url, "GET /v1/whoami", jwt(expected.privateKey, { sub: "ada" }))).toContain("ada");
  for (const { path, body, key, json } of expected.txns) {
    expect(await send(url, `POST ${path}`, body, keyed(key))).toMatchObject({ json, headers: replayed });
  }
}

async function expectNextRevision(url: string, { revision }: Things): Promise<void> {
  const key = base64("/1/plain");
  const [{ mod_revision }] = (await etcd(url, "kv/range", { key })).kvs;
  const swap = {
    compare: [{ key, target: "MOD", mod_revision }],
    success: [{ request_put: { key, value: base64("three") } }],
  };
  expect(await etcd(url, "kv/txn", swap))
    .toMatchObject({ succeeded: true, header: { revision: `${Number(revision) + 1}` } });
}

async function write(cluster: Cluster): Promise<void> {
  const { url } = cluster;
  await expectNextRevision(url, expected.etcdPast);
  await etcd(url, "lock/unlock", { key: expected["lock 1"] });
  expect(await etcd(url, "lock/lock", { name: base64("/lock-1"), lease: "2" }))
    .toMatchObject({ key: base64("/lock-1/2") });
  for (const prefix of prefixes) {
    await cluster.run(`kv revert --prefix ${prefix} --to ${expected.marks[1].time}`);
    const reassigned = ["version", "expiresAtMs"];
    expect(without(await snapshot(url, prefix), reassigned))
      .toEqual(without(expected.past[`mark 1 position ${prefix}`], reassigned));
  }
  await change(url, "DELETE /v1/global?prefix=prices/&to=sin");
  expect(await outcome(url, "GET /v1/kv/prices/1")).toBe("9");
}

/** The series of backups continues, and its retention deletes those of 0.2.0. */
async function expectSchedule({ home }: Cluster): Promise<void> {
  const stored = readdirSync(join(archive.folder, "scheduled/fra"));
  const kept = (): string[] => readdirSync(join(home, "backups/fra"));
  await until(
    "the old backups are deleted",
    () => !kept().some((name) => stored.includes(name)),
    patient.timeoutMs,
  );
  expect(new Set([...stored, ...kept()].map((name) => name.split("-").at(-1))).size).toBe(1);
}
