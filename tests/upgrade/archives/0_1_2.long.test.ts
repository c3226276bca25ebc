/**
 * What 0.1.2 (3731bca9) stored: also regions, credentials, etcd and Deno KV, unfinished moves, and multi-group commands
 * that were under way when the nodes were killed.
 */
import { expect } from "bun:test";
import { until } from "../../harness/until.ts";
import { Archive } from "./check.ts";
import type { Cluster } from "./cluster.ts";
import {
  type Answer,
  base64,
  bearer,
  call,
  change,
  contentOf,
  etcd,
  get,
  type Json,
  jwt,
  keyed,
  lines,
  logPath,
  replayed,
  send,
} from "./http.ts";
import {
  administration,
  data,
  differences,
  etcdKeys,
  keys,
  logs,
  messageList,
  only,
  type Things,
} from "./things.ts";

const archive = new Archive("0.1.2");
const { expected } = archive;
/** The commands that were under way wrote below `wave/`. */
const calm = (things: Things): Things => only(things, (name) => !name.includes("/wave/"));
/** Deno KV's entries are compared as keys. */
const storedEtcdKeys = only(expected.facades, (name) => !name.startsWith("deno "));
const isBulk = (name: string): boolean => name.includes("/bulk/");
const withLargeValues = (node: string): string => `start --node.name ${node} --store.valueKb 1536`;

archive.opens([
  // It was changed at run time, and has removed syd-1 by force.
  {
    name: "world",
    nodes: ["fra-1", "fra-2", "fra-3", "iad-1", "sin-1"],
    port: 5771,
    async resume({ urls }) {
      for (const url of urls) {
        await until("no key is blocked", () => smallData(url).catch(() => null));
        await appliedDeals(url);
      }
    },
    stored: {
      ...only(calm(expected.all), (name) => !isBulk(name)),
      ...expected.administration,
      ...storedEtcdKeys,
    },
    read: async (url) => ({
      ...calm(await smallData(url)),
      ...await administration(url),
      ...await etcdKeys(url),
    }),
    async use({ urls }) {
      const [fra, iad, sin] = [urls[0]!, urls[3]!, urls[4]!];
      for (const [region, url] of Object.entries({ fra, iad, sin })) {
        const stored = only(expected.all, (name) => name.startsWith(`key ${region}/bulk/`));
        expect(differences(await keys(url, `prefix=${region}/bulk/`), stored)).toEqual([]);
      }
      await expectOwners(iad);
      for (const url of [fra, sin]) await expectCredentials(url);
      await retry(iad);
      await write(iad);
      await writeAsEtcd(fra);
    },
  },
  // It knows only its file.
  {
    name: "filed",
    nodes: ["fra-1", "iad-1", "sin-1"],
    port: 5771,
    stored: { entries: expected.filed.entries.map(({ key, version, text }: Json) => [key, version, text]) },
    read: async (url) => ({
      entries: (await lines(url, "/v1/kv")).map(({ key, version, text }) => [key, version, text]),
    }),
    use: useFile,
  },
]);

archive.restores([
  {
    name: "whole backup",
    command: withLargeValues,
    restore: "@/whole.carillon",
    stored: { ...calm(expected.whole), ...storedEtcdKeys },
    read: async (url) => ({ ...await restoredData(url, expected.whole), ...await etcdKeys(url) }),
    async use(cluster) {
      expect(await taken(cluster.url, "jobs-1")).toEqual([3, 5]);
      await cluster.run("token import @/credentials.json");
      await expectCredentials(cluster.url);
    },
  },
  {
    name: "backup that lacks a region",
    command: withLargeValues,
    restore: "@/partial.carillon --partial",
    stored: only(calm(expected.partialAll), (name) => {
      const readable = name.replace(/64:(.*)/, (_, key) => Buffer.from(key, "base64url").toString("latin1"));
      return !/^\w+ (sin\/|tenant\/|deno\/app\/.sin)/s.test(readable);
    }),
    read: (url) => restoredData(url, expected.partialAll),
    async use(cluster) {
      const { keys, records, missing } = expected.partial;
      expect(JSON.parse(await cluster.run("backup inspect @/partial.carillon --json")))
        .toMatchObject({ keys, records, missing });
    },
  },
]);

/** Without the 20 MB that fill each region's data files. */
async function smallData(url: string): Promise<Things> {
  const things = await logs(url);
  const gaps = ["fra", "iad", "sin"].map((region) => `&end=${region}/bulk/ start=${region}/bulk0`);
  for (const range of gaps.join("").split(" ")) Object.assign(things, await keys(url, range));
  // The first request of an etcd client starts the counter of revisions.
  return only(things, (name) => !/^key etcd\/(leases\/|counter$)/.test(name));
}

/** A restore records the creation revision of each etcd key in its type, which keeps the order of locks. */
async function restoredData(url: string, stored: Things): Promise<Things> {
  const things = calm(await data(url));
  for (const [name, thing] of Object.entries(things)) {
    if (name.startsWith("key etcd/") && !stored[name]?.type.includes(";create=")) {
      thing.type = thing.type.replace(/;create=\d+/, "");
    }
  }
  return things;
}

/**
 * A deal is a command that was under way. It is applied once in all its groups, or in none: in all if its client was
 * told so or a group had executed it, and in none if it was refused. Returns those that are applied.
 */
async function appliedDeals(url: string): Promise<Json[]> {
  const things = await smallData(url);
  const messages: Record<string, Json[]> = {};
  for (const group of ["fra", "iad", "global"]) {
    messages[group] = await messageList(url, group, expected.messagesAfter);
  }
  const positionsIn = (group: string, { id, kind, wave }: Json): string[] => {
    if (kind === "message") {
      return messages[group]!.filter(({ text }) => text === id).map((one) => one.position);
    }
    const prefix = kind === "append" ? `record ${group}/wave/${wave} ` : `key ${group}/wave/mark/`;
    const content = contentOf(id);
    return Object.values(only(things, (name) => name.startsWith(prefix) && things[name].content === content))
      .map(({ version, position }) => version ?? position);
  };
  const sums: Record<string, number> = {};
  const applied = expected.deals.filter((deal: Json) => {
    const { id, kind, groups, told, executedIn, wave } = deal;
    const found = groups.map((group: string) => positionsIn(group, deal));
    const isApplied = kind !== "failing" && told !== "none" &&
      (told === "applied" || executedIn.length > 0 || found.flat().length > 0);
    const positions = isApplied ? [deal.position ?? found.flat()[0] ?? "some"] : [];
    expect(found, `${kind} ${id} at ${url}`).toEqual(groups.map(() => positions));
    for (const group of groups) {
      if (kind === "range") expect(`key ${group}/wave/old/${id}/` in things, id).toBe(!isApplied);
      const name = `key ${group}/wave/hot/${wave}`;
      if (/hot|behind/.test(kind)) sums[name] = (sums[name] ?? 0) + Number(isApplied);
    }
    return isApplied;
  });
  for (const [name, sum] of Object.entries(sums)) {
    expect(things[name]?.content ?? contentOf("0"), name).toBe(contentOf(`${sum}`));
  }
  return applied;
}

async function expectOwners(url: string): Promise<void> {
  const { groups } = await get(url, "/v1/config");
  for (const [key, owner] of Object.entries(expected.owners)) {
    const contains = ({ from, to }: Json): boolean => from <= key && (to === null || key < to);
    expect(groups.find((group: Json) => group.keys.some(contains)).name, key).toBe(owner);
  }
}

async function expectCredentials(url: string): Promise<void> {
  const status = async (token: string, line: string): Promise<number> => {
    const { status } = await send(url, line, line.startsWith("PUT") ? "x" : undefined, bearer(token));
    return status < 300 ? 200 : status;
  };
  const iat = Math.floor(expected.at / 1_000) - 1;
  const issuedThen = (sub: string): string => jwt(expected.privateKey, { sub, iat, exp: iat + 365 * 86_400 });
  const ada = jwt(expected.privateKey, { sub: "ada" });
  for (const era of [1, 2]) {
    const [shop, board, revoked] = ["shop", "board", "revoked"].map((name) =>
      expected.tokens[`${name}-${era}`]
    );
    const cases: readonly (readonly [string, string, number])[] = [
      [shop, "PUT /v1/kv/sin/new", 200],
      [shop, "GET /v1/kv/fra/1/0", 200],
      [shop, "GET /v1/kv/fra/1/1", 403],
      [board, "GET /v1/kv/fra/1/1", 200],
      [board, "PUT /v1/kv/x", 403],
      [revoked, "GET /v1/whoami", 401],
      [issuedThen("ada"), "GET /v1/whoami", 200],
      [issuedThen(`eve-${era}`), "GET /v1/whoami", 401],
      [ada, "PUT /v1/kv/sin/user/ada/x", 200],
      [ada, "PUT /v1/kv/sin/user/bob/x", 403],
    ];
    for (const [token, line, wanted] of cases) expect(await status(token, line), line).toBe(wanted);
  }
}

async function taken(url: string, log: string): Promise<number[]> {
  const { json } = await call(url, `POST ${logPath(log)}/consumers/mailer/take?limit=9`);
  return json.jobs.map(({ offset }: Json) => offset);
}

async function retry(url: string): Promise<void> {
  const again = ({ path, body, key }: Json): Promise<Answer> => send(url, `POST ${path}`, body, keyed(key));
  const applied = await appliedDeals(url);
  for (const txn of expected.txns) {
    expect(await again(txn)).toMatchObject({ status: txn.status, json: txn.json, headers: replayed });
  }
  for (const era of [1, 2]) {
    expect(await again({ path: `/v1/logs/jobs-${era}/records`, body: "job 5", key: `jobs-${era} 5` }))
      .toMatchObject({ json: { first: 5 }, headers: replayed });
    const headers = { ...bearer(expected.tokens[`shop-${era}`]), ...keyed("the same for both") };
    expect(await call(url, "POST /v1/increment?key=sin/by-shop", undefined, headers))
      .toMatchObject({ json: { value: era }, headers: replayed });
  }
  for (const deal of expected.deals.filter(({ key }: Json) => key !== undefined)) {
    const { status, json, headers } = await again(deal);
    if (deal.kind === "failing") expect(status, deal.id).toBe(412);
    else {
      expect([status < 300, "idempotent-replayed" in headers], deal.id).toEqual([
        true,
        applied.includes(deal),
      ]);
      Object.assign(deal, { told: "applied", position: deal.position ?? json.position });
    }
  }
  await appliedDeals(url);
}

async function write(url: string): Promise<void> {
  const { all, held } = expected;
  const checks = ["fra/acct/1", "tenant/2/2/0", "leaving/1/0"]
    .map((key) => ({ key, version: all[`key ${key}`].version }));
  const ops = [
    { sum: "global/count", by: 1 },
    { sum: "sin/acct/1", by: 1 },
    { append: "iad/audit-1", text: "new" },
    { put: "syd/new", text: "x" },
    { put: "staying/1/0", text: "x" },
  ];
  const { expiresAtMs } = all["key sin/acct/1"];
  expect((await call(url, "POST /v1/txn", { checks, ops })).json.results)
    .toMatchObject([{ value: 3 }, { value: 11, expiresAtMs }, { offset: 2 }, {}, {}]);
  // Nothing that the deals touched is still blocked.
  await call(url, "POST /v1/txn", {
    ops: ["fra", "iad", "sin", "global"].flatMap((group) => [
      { deleteRange: { prefix: `${group}/wave/hot/` } },
      { append: `${group}/wave/1`, text: "x" },
      { append: `${group}/wave/2`, text: "x" },
    ]),
  });
  for (const { log, id } of held) {
    expect((await call(url, `POST ${logPath(log)}/consumers/mailer/settle?done=${id}`)).json.lost).toEqual(
      [],
    );
    expect(await taken(url, log)).toEqual([5]);
  }
  expect((await send(url, `GET ${logPath("sin/again-1")}/records?generation=0`)).status).toBe(404);
  await change(url, "PUT /v1/groups/fra/keys?prefix=tenant/1/");
  const tenant = (things: Things): Things => only(things, (name) => /^(key|record) tenant\/1\//.test(name));
  expect(differences(tenant(await smallData(url)), tenant(all))).toEqual([]);
}

async function writeAsEtcd(url: string): Promise<void> {
  const [key, { mod_revision, create_revision }] = [
    base64("/app/1/plain"),
    storedEtcdKeys["etcd /app/1/plain"],
  ];
  const swapped = await etcd(url, "kv/txn", {
    compare: [{ key, target: "MOD", mod_revision }],
    success: [{ request_put: { key, value: base64("three") } }],
  });
  expect(swapped.succeeded).toBe(true);
  expect(Number(swapped.header.revision)).toBeGreaterThan(Number(expected.compacted));
  expect((await etcd(url, "kv/range", { key })).kvs).toMatchObject([{ version: "3", create_revision }]);
  expect((await etcd(url, "kv/compaction", { revision: expected.compacted })).message)
    .toContain("has been compacted");
  await etcd(url, "lease/revoke", { ID: "1" });
  expect((await etcd(url, "kv/range", { key: base64("/app/1/"), range_end: base64("/app/10") })).kvs)
    .toMatchObject([{ key: base64("/app/1/freed") }, { key }]);
}

async function useFile({ url }: Cluster): Promise<void> {
  const { groups, token } = expected.filed;
  expect((await get(url, "/v1/config")).groups).toMatchObject(groups);
  expect((await send(url, "PUT /v1/kv/sin/b", "x", bearer(token))).status).toBe(201);
  expect((await send(url, "GET /v1/kv/fra/a", undefined, bearer(token))).status).toBe(403);
}
