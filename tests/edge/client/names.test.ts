/** Names that mean something else in a URL. */
import { expect } from "bun:test";
import { open } from "../../../edge/open.ts";
import { slow } from "../../harness/slow.ts";

slow.test("keys that are dot segments are keys over HTTP too, and logs of such names are refused", async () => {
  await using node = await open({ http: { host: "127.0.0.1", port: 0 } });
  await using remote = await open(node.url!);
  const keys = [".", "..", "../x", "a/../b", "a\\b", "a/", "//", "%2e%2e", "?a=b#c"];
  for (const key of keys) await remote.kv.put(key, key);
  for (const key of keys) {
    expect([key, (await node.kv.get(key))?.text(), (await remote.kv.get(key))?.text()]).toEqual([
      key,
      key,
      key,
    ]);
  }
  expect((await node.kv.scan()).entries.length).toBe(keys.length);
  expect(() => remote.log("..")).toThrow('Cannot use log ".." over HTTP: no URL can have this name');
});
