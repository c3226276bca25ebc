/** `POST /v1/kv` undoes no write that came after the export. */
import { expect, test } from "bun:test";
import { startNodes } from "./nodes.ts";

test("an import is refused only if it would overwrite a newer value", async () => {
  await using cluster = await startNodes({ nodes: [{ name: "n1", link: "n1:4101" }] });
  const { services: { kv }, request } = cluster.nodes[0]!;
  const type = "application/x-ndjson";
  const load = async (body: string, query = "", more = {}) => {
    const response = await request(`/v1/kv${query}`, {
      method: "POST",
      headers: { "content-type": type, ...more },
      body,
    });
    await response.text();
    return [response.status, ...(await kv.getMany(["a", "b"])).map((entry) => entry?.text())];
  };
  for (const key of ["a", "b"]) await kv.put(key, "old");
  const exported = await (await request("/v1/kv", { headers: { accept: type } })).text();
  const edited = exported.replaceAll('"old"', '"edited"');
  expect(await load(edited)).toEqual([200, "edited", "edited"]);
  expect(await load(edited)).toEqual([200, "edited", "edited"]);
  await kv.delete("a");
  expect(await load(exported)).toEqual([409, undefined, "edited"]);
  expect(await load(exported, "", { "if-none-match": "*" })).toEqual([200, "old", "edited"]);
  expect(await load(exported, "?insist=1")).toEqual([200, "old", "old"]);
  expect(await load('{"key":"b","text":"plain"}')).toEqual([200, "old", "plain"]);
});
