/** Pages with large values. */
import { expect, test } from "bun:test";
import { runtime } from "#runtime";
import { decodeCbor } from "../../../../edge/codec/cbor.ts";
import { pageReply } from "../../../../edge/protocols/http/routes/pages.ts";
import { startNodes } from "./nodes.ts";
import { TimeSlices } from "../../../../edge/protocols/http/streams/time_slices.ts";

test("a page of large values holds what a small one would", async () => {
  await using cluster = await startNodes({ nodes: [{ name: "n1" }] });
  const { request, services: { kv } } = cluster.nodes[0]!;
  const expected: [string, string][] = [];
  for (let index = 0; index < 300; index++) {
    // Text and bytes, and many small ones between the large.
    const value = new Uint8Array(index % 40 === 0 ? 200_000 + index : index).fill(
      index % 2 === 0 ? 0x78 : 0xff,
    );
    const key = `k${String(index).padStart(3, "0")}`;
    await kv.put(key, value);
    expected.push([key, Buffer.from(value).toString("base64")]);
  }
  const json = await request("/v1/kv?prefix=k");
  const page = await json.json();
  expect([json.headers.get("content-type"), json.headers.get("carillon-position")]).toEqual([
    "application/json",
    page.position,
  ]);
  expect(page.cursor).toBe(null);
  const base64Of = (entry: { text?: string; base64?: string }): string =>
    entry.base64 ?? Buffer.from(entry.text!).toString("base64");
  expect(page.entries.map((entry: { key: string; text?: string }) => [entry.key, base64Of(entry)])).toEqual(
    expected,
  );

  const cbor = await request("/v1/kv?prefix=k", { headers: { accept: "application/cbor" } });
  const decoded = decodeCbor(new Uint8Array(await cbor.arrayBuffer())) as {
    cursor: null;
    entries: { key: string; bytes: Uint8Array }[];
  };
  expect(decoded.cursor).toBe(null);
  expect(decoded.entries.map(({ key, bytes }) => [key, Buffer.from(bytes).toString("base64")])).toEqual(
    expected,
  );
});

test("other work runs while a large page is encoded", async () => {
  let round = 0;
  const rounds = setInterval(() => round++);
  const seen = new Set<number>();
  const items = Array.from({ length: 10 }, () => ({ bytes: () => new Uint8Array(70_000) }));
  await pageReply(new TimeSlices(runtime.clock), "json", "items", items, () => {
    for (const until = performance.now() + 3; performance.now() < until;);
    seen.add(round);
    return {};
  }, {});
  clearInterval(rounds);
  expect(seen.size).toBeGreaterThan(1);
});
