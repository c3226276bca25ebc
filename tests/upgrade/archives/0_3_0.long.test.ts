/**
 * What 0.3.0 (1c42a026) stored: also placed tenants, a lost region, shards, mirrors, state machines, a hold, and a
 * cluster that is closed for a restore.
 */
import { expect } from "bun:test";
import { readBank, resumeMirror, transferAgain } from "./applications.ts";
import { Archive, oneNode, threeRegions } from "./check.ts";
import type { Cluster } from "./cluster.ts";
import { base64, etcd, get, jwt, outcome, patient } from "./http.ts";
import { administration, differences, messageList, only, ownData, pick, type Things } from "./things.ts";

const archive = new Archive("0.3.0");
const { expected } = archive;
/** The snapshots have 80 and 20. Transfers of 5 and of 1 follow, and the last one's exchange is open. */
const newBank = { balances: [74, 26], restored: [[7_700_000, 80], [7_700_000, 20]] };

archive.opens([
  {
    name: "world",
    ...threeRegions,
    stored: { ...expected.present, ...expected.layout, ...expected.reads, messages: expected.messages },
    async read(url) {
      const things = { ...await ownData(url), ...await layout(url) };
      for (const path of Object.keys(expected.reads)) things[path] = await outcome(url, `GET ${path}`);
      things["messages"] = (await messageList(url, "fra,sin")).map((one) =>
        pick(one, "position groups type text")
      );
      return things;
    },
    use: useWorld,
  },
  {
    name: "sharded",
    nodes: [1, 2, 3, 4, 5, 6].map((number) => `fra-${number}`),
    port: 5784,
    stored: { ...expected.sharded.present, ...expected.sharded.layout },
    read: async (url) => ({ ...await ownData(url), ...await layout(url) }),
  },
  // 0.3.0 ran it, held at 0.2.0.
  {
    name: "held",
    ...oneNode,
    stored: { a: "of 0.2.0", b: "during the hold" },
    read: async (url) => ({ a: await outcome(url, "GET /v1/kv/a"), b: await outcome(url, "GET /v1/kv/b") }),
    use: (cluster) => cluster.expectUpgraded(),
  },
]);

archive.restores([
  {
    name: "scheduled backup",
    into: "regions",
    restore: "@/scheduled/{region} --layout exact",
    stored: expected.present,
    read: ownData,
    async use(cluster) {
      await cluster.run("backup ls @/kept/{region}");
      const tenants = (things: Things): Things => only(things, (name) => name.startsWith("range tenant/"));
      expect(differences(tenants(await layout(cluster.url)), tenants(expected.layout))).toEqual([]);
      await expectRights(cluster.url);
      await using client = await cluster.connect();
      expect(await readBank(client, {})).toEqual(newBank);
    },
  },
  {
    name: "backup with shards",
    // 0.3.0 has closed it for this restore.
    into: {
      name: "closed",
      ...oneNode,
      command: (node) => `start --node.name ${node} --cluster.restoredFrom sharded.carillon`,
    },
    restore: "@/sharded.carillon --layout keep",
    stored: expected.sharded.present,
    read: ownData,
  },
]);

/** Each key range is a thing. Those of `job/` are left out, because they were moving. */
async function layout(url: string): Promise<Things> {
  const { nodes, regions, groups } = await get(url, "/v1/config");
  const things = await administration(url);
  for (const node of nodes) things[`machine ${node.name}`] = pick(node, "zone host");
  for (const { name, policy } of regions) {
    things[`shards ${name}`] = pick(policy ?? {}, "shards spares together pinned replaceAfterMs balance");
  }
  for (const { name, keys } of groups) {
    for (const { from, to } of keys) {
      if (![from, to].some((key) => key?.startsWith("job"))) things[`range ${from}`] = { to, group: name };
    }
  }
  return things;
}

async function expectRights(url: string): Promise<void> {
  const user = jwt(expected.privateKey, { sub: "ada", org_id: "1-2" });
  expect(await outcome(url, "GET /v1/kv/tenant/1-2/name", user)).toBe("tenant/1-2/");
  expect(await outcome(url, "GET /v1/kv/tenant/1-3/name", user)).toBe("forbidden");
  const { token } = expected;
  expect(await outcome(url, "PUT /v1/placement?prefix=tenant/1-2/&region=fra&dry-run", token)).toStartWith(
    "{",
  );
  expect(await outcome(url, "POST /v1/purge?prefix=tenant/none/", token)).toStartWith("{");
  expect(await outcome(url, "GET /v1/kv/tenant/1-2/name", token)).toBe("forbidden");
}

async function useWorld(cluster: Cluster): Promise<void> {
  const { url } = cluster;
  await using client = await cluster.connect();
  expect(await client.locate("job/", patient)).toMatchObject({ region: "sin", movingTo: null });
  for (const [prefix, region] of Object.entries(expected.homes)) {
    expect(await client.locate(prefix, { ...patient, local: true }), prefix).toMatchObject({ region });
  }
  expect(await client.admin.config(patient)).toMatchObject({
    lostGroups: [{ name: "iad", isRestored: true }],
  });
  expect((await etcd(url, "kv/put", { key: base64("/a"), value: "" })).header.revision)
    .toBe(`${Number(expected.revision) + 1}`);
  await expectRights(url);
  // A mirror resumes without a load, unless its cursor is in lost history.
  for (const [prefix, store] of Object.entries(expected.mirrors)) {
    await resumeMirror(client, prefix, store);
    expect(pick(store, "entries loads")).toEqual(
      prefix === "iad/"
        ? { entries: { "iad/saved": "x" }, loads: 2 }
        : { entries: { [`${prefix}later`]: "y" }, loads: 1 },
    );
  }
  expect(await readBank(client, expected.banks)).toEqual({ ...newBank, restored: [undefined, undefined] });
  expect(await readBank(client, {})).toEqual(newBank);
  for (const era of [1, 2]) {
    expect(
      await client.kv.increment(`tenant/${era}-0/paid`, 5, { ...patient, idempotencyKey: `paid ${era}` }),
    )
      .toMatchObject({ value: 5, replayed: true });
  }
  expect(await transferAgain(client)).toEqual([75, 25]);
  expect(await client.place("tenant/1-2/", "iad", patient)).toMatchObject({ from: [{ region: "sin" }] });
  expect(await outcome(url, "GET /v1/kv/tenant/1-2/name")).toBe("tenant/1-2/");
  expect(await client.admin.check(patient)).toMatchObject({ findings: [] });
}
