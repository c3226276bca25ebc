/** What 0.1.0 (d04397d) stored: keys, logs, messages and idempotency records. */
import { expect } from "bun:test";
import { Archive } from "./check.ts";
import type { Cluster, Site } from "./cluster.ts";
import { call, type Json, keyed, replayed, send } from "./http.ts";
import { data, messages, type Things } from "./things.ts";

const archive = new Archive("0.1.0");

const sites: readonly (Site & { readonly groups: string })[] = [
  { name: "single", nodes: ["dev"], port: 5601, data: "data", groups: "main" },
  // The others know node c only by the key that they learned from its join token, which has expired.
  { name: "cluster", nodes: ["a", "b", "c"], port: 5611, groups: "eu,us" },
  { name: "turns", nodes: ["t"], port: 5631, data: "data", groups: "main", isRoundRobin: true },
];

archive.opens(sites.map(({ groups, ...site }) => {
  const expected = archive.expected.sites[site.name];
  return {
    ...site,
    stored: thingsOf(expected),
    read: async (url) => ({ ...await data(url), ...await messages(url, groups, expected.after) }),
    async use(cluster) {
      await retry(cluster, expected);
      await write(cluster, expected, groups.split(",")[0]!);
    },
  };
}));

function thingsOf({ keys, logs, messages }: Json): Things {
  const things: Things = {};
  const withContent = ({ bytes, hash, ...rest }: Json): Json => ({ ...rest, content: `${bytes} ${hash}` });
  for (const [key64, entry] of Object.entries(keys)) {
    const key = String(Buffer.from(key64, "base64url"));
    things[`key ${Buffer.from(key).toString("base64url") === key64 ? key : `64:${key64}`}`] = withContent(
      entry,
    );
  }
  for (const [name, { records, ...log }] of Object.entries<Json>(logs)) {
    things[`log ${name}`] = log;
    for (const { offset, ...record } of records) things[`record ${name} ${offset}`] = withContent(record);
  }
  for (const { position, groups, ...message } of messages) {
    things[`message ${position}`] = { ...withContent(message), groups: groups.split(",") };
  }
  return things;
}

async function retry({ urls }: Cluster, { idempotent }: Json): Promise<void> {
  for (const { method, path, headers, body, status, told, answer } of idempotent) {
    const bytes = body === null ? undefined : Buffer.from(body, "base64url");
    const again = await send(urls.at(-1)!, `${method} ${path}`, bytes, headers);
    expect(again, path).toMatchObject({ status, headers: { ...told, ...replayed } });
    // Wording may change, and a trim that is replayed from the journal may count the bytes of a later append.
    const { title: _title, detail: _detail, ...facts } = JSON.parse(answer || "{}");
    if (path.includes("/trim")) delete facts.bytes;
    expect(again.json ?? {}, path).toMatchObject(facts);
  }
}

async function write({ urls }: Cluster, { keys, logs, messages }: Json, group: string): Promise<void> {
  const url = urls.at(-1)!;
  const { version } = keys[Buffer.from("swapped/2").toString("base64url")];
  const swap = () => send(url, "PUT /v1/kv/swapped/2", "third", { "if-match": `"${version}"` });
  expect([await swap(), await swap()]).toMatchObject([{ status: 204 }, { status: 412 }]);
  await call(url, "DELETE /v1/kv/many/1/0000");
  for (const log of ["audit-1", "cut-2"]) {
    const { first, next } = logs[log];
    expect((await send(url, `GET /v1/logs/${log}/records?from=${first - 1}`)).json)
      .toMatchObject({ code: "trimmed", oldest: first });
    const append = () => call(url, `POST /v1/logs/${log}/records`, "new", keyed(`new ${log}`));
    expect([await append(), await append()])
      .toMatchObject([{ json: { first: next } }, { json: { first: next }, headers: replayed }]);
  }
  const { json } = await call(url, `POST /v1/multicast?groups=${group}`, "new");
  expect(json.position > messages.at(-1).position).toBe(true);
}
