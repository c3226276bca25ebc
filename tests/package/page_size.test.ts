/** The size of the client in a page. installed.long.test.ts checks the same for the package. */
import { expect, test } from "bun:test";
import { join } from "node:path";
import { firstDownload, pageBytesMax } from "./page_size.ts";

test("a page with one get downloads no dependency but cbor-x, and none of the parts that are loaded on first use", async () => {
  const { bytes, sources } = await firstDownload(join(import.meta.dir, "../../client.ts"));
  expect(sources).toContain("edge/client/kv.ts");
  expect(sources.filter((path) => /node_modules\/(?!cbor-x)|\/(admin|lock|consume|problems)\.ts/.test(path)))
    .toEqual([]);
  expect(bytes).toBeLessThan(pageBytesMax);
});
