/** What 0.1.1 (c2bd5cb9) stored: also transactions, TTLs, locks, queues, retention, and a cluster that was changed. */
import { expect } from "bun:test";
import { runProgram } from "../../harness/program.ts";
import { until } from "../../harness/until.ts";
import { Archive } from "./check.ts";
import type { Cluster, Site } from "./cluster.ts";
import { call, change, get, type Json, replayed, rootToken, send } from "./http.ts";
import { data, differences, keys, members, messages, only, type Things } from "./things.ts";

const archive = new Archive("0.1.1");

const sites: readonly Site[] = [
  { name: "single", nodes: ["dev"], port: 5701 },
  // Bootstrapped by a, b and x. Then c, which has no file, was invited and replaced x.
  {
    name: "cluster",
    nodes: ["a", "b", "c"],
    port: 5711,
    command: (node) => node === "c" ? "start" : `start --config founding.toml --node.name ${node}`,
  },
];

archive.opens(sites.map((site) => {
  const expected = archive.expected.sites[site.name];
  const { groups, after } = expected.messages;
  return {
    ...site,
    async resume({ url }) {
      await until(
        "ttl/brief has expired",
        async () => (await send(url, "GET /v1/kv/ttl/brief")).status === 404,
      );
    },
    stored: summed(expected.all),
    read: async (url) => ({
      ...await data(url),
      ...await members(url),
      ...await messages(url, groups, after),
    }),
    use: (cluster) => use(cluster, expected),
  };
}));

archive.restores([{
  name: "backup",
  restore: "@/cluster.carillon",
  stored: only(
    summed(archive.expected.sites.cluster.all),
    (name) => /^(key|log|record|consumer) /.test(name),
  ),
  read: data,
  async use({ url }) {
    expect(await taken(url, "jobs-1", "mailer")).toEqual([[3, 1], [4, 1], [5, 1], [6, 1], [7, 1]]);
  },
}]);

function summed(things: Things): Things {
  return Object.fromEntries(
    Object.entries(things).map(([name, { waiting, leased, ...rest }]) => [
      name,
      leased === undefined ? rest : { ...rest, unfinished: waiting + leased },
    ]),
  );
}

/** The offset and the attempt of each job. */
async function taken(url: string, log: string, consumer: string): Promise<number[][]> {
  const { json } = await call(url, `POST /v1/logs/${log}/consumers/${consumer}/take?limit=5`);
  return json.jobs.map(({ offset, tries }: Json) => [offset, tries]);
}

async function use({ urls }: Cluster, { all, txns, held }: Json): Promise<void> {
  const url = urls.at(-1)!;
  for (const { body, headers, answer } of txns) {
    expect(await call(url, "POST /v1/txn", body, headers)).toMatchObject({ json: answer, headers: replayed });
  }
  const checks = ["acct/1", "zacct/2", "asia/1/0"].map((key) => ({
    key,
    version: all[`key ${key}`].version,
  }));
  const ops = [
    { sum: "count", by: 1 },
    { sum: "asia/count", by: 1 },
    { max: "zmax", value: 1 },
    { append: "audit-1", text: "new" },
  ];
  expect((await call(url, "POST /v1/txn", { checks, ops })).json.results)
    .toMatchObject([{ value: 6 }, { value: 3 }, { value: 2 }, { offset: 21 }]);
  for (const { log, id } of held) {
    expect((await call(url, `POST /v1/logs/${log}/consumers/mailer/settle?done=${id}`)).json.lost).toEqual(
      [],
    );
    expect(await taken(url, log, "mailer")).toEqual([[3, 2], [4, 1], [6, 2], [7, 1], [8, 1]]);
    expect(await taken(url, log, "reports")).toEqual([[4, 1], [18, 1], [19, 1]]);
  }
  for (const era of [1, 2]) {
    const key = `ttl/${era}/lasting`;
    const renewed = await call(url, `POST /v1/renew?key=${key}`, undefined, { "carillon-ttl": "1" });
    expect(renewed.json.expiresAtMs).toBe(all[`key ${key}`].expiresAtMs);
    const lock = ["lock", `held-${era}`, "--wait", "0", "--url", url, "--token", rootToken, "--", "true"];
    expect(await runProgram(lock)).toMatchObject({ code: 5 });
    expect((await call(url, `PUT /v1/logs/gone-${era}`)).json).toMatchObject({
      created: true,
      first: 0,
      next: 0,
    });
    await call(url, `POST /v1/logs/last-${era}/records`, "one more");
    await until("retention has trimmed", async () => (await get(url, `/v1/logs/last-${era}`)).first === 16);
  }
  if (urls.length === 1) return;
  await change(url, "PUT /v1/groups/eu/keys?from=early/&to=early0");
  await change(url, "PUT /v1/groups/us?acceptors=a,b,c&shape=star");
  const movedBack = only(all, (name) => name.startsWith("key early/"));
  expect(differences(await keys(url, "prefix=early/"), movedBack)).toEqual([]);
}
