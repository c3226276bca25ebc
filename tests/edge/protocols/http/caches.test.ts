/** What caches between a node and its users may keep. */
import { expect, test } from "bun:test";
import { Tokens } from "../../../../edge/access/tokens.ts";
import { type AppContext, startNodes } from "./nodes.ts";

async function cachingUnder(context: Partial<AppContext>): Promise<string | null> {
  await using cluster = await startNodes({ nodes: [{ name: "n1" }] }, () => context);
  const { request, services } = cluster.nodes[0]!;
  await services.log("l").create();
  await services.log("l").append("r");
  const record = await request("/v1/logs/l/records/0", { headers: { authorization: "Bearer s3cret" } });
  expect(record.status).toBe(200);
  return record.headers.get("cache-control");
}

test("caches revalidate records, and are private if the node has tokens", async () => {
  expect(await cachingUnder({})).toBe("public, no-cache");
  expect(await cachingUnder({ tokens: new Tokens() })).toBe("public, no-cache");
  expect(await cachingUnder({ tokens: new Tokens(["s3cret"]) })).toBe("private, no-cache");
});
