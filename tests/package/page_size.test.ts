/** The size of the client in a page. installed.long.test.ts checks the same for the package. */
import { expect, test } from "bun:test";
import { join } from "node:path";
import * as browser from "../../browser.ts";
import * as client from "../../client.ts";
import { failure } from "../harness/failure.ts";
import { firstDownload, pageBytesMax } from "./page_size.ts";

test("a page with one get downloads only two dependencies, and none of the parts that are loaded on first use", async () => {
  const { bytes, sources } = await firstDownload(join(import.meta.dir, "../../browser.ts"));
  expect(sources).toContain("edge/client/kv.ts");
  expect(
    sources.filter((path) =>
      /node_modules\/(?!cbor-x|damerau-levenshtein)|\/(admin|follow|lock|consume|problems)\.ts/.test(path)
    ),
  )
    .toEqual([]);
  expect(bytes).toBeLessThan(pageBytesMax);
});

test("a page has the client's exports, and loads the rest", async () => {
  expect({ ...browser, open: null }).toEqual({ ...client, open: null });
  await using carillon: browser.CarillonWithAdmin = await browser.open("http://127.0.0.1");
  expect((await failure(carillon.admin.removeNode(""))).code).toBe("bad-request");
  expect((await failure(carillon.kv.lock(""))).code).toBe("bad-key");
});

test.each(["client.ts", "mirror.ts", "state-machine.ts"])(
  "%s has no dynamic import, which some builds refuse",
  async (file) => {
    const { outputs } = await Bun.build({
      entrypoints: [join(import.meta.dir, "../..", file)],
      splitting: true,
    });
    for (const output of outputs) expect(/\bimport\(/.test(await output.text())).toBe(false);
  },
);
