/** A program with many open streams can still make other requests. */
import { expect, test } from "bun:test";
import { open } from "../../../mod.ts";

test("a put is sent while 300 watches are open, and all of them receive it", async () => {
  await using node = await open({ http: { host: "127.0.0.1", port: 0 } });
  await using client = await open(node.url!);
  await client.kv.put("key", "before");
  const watches = Array.from({ length: 300 }, () => client.kv.watch({ key: "key" })[Symbol.asyncIterator]());
  const heard = (): Promise<Set<string>> =>
    Promise.all(watches.map(async (watch) => {
      for (;;) {
        const { value } = await watch.next();
        if (value.kind === "put") return value.entry.text();
      }
    })).then((texts) => new Set(texts));
  expect(await heard()).toEqual(new Set(["before"]));
  await client.kv.put("key", "after");
  expect(await heard()).toEqual(new Set(["after"]));
}, 30_000);

test("a direct stream uses no proxy, regardless of the environment", async () => {
  const serve = (text: string) =>
    Bun.serve({ hostname: "127.0.0.1", port: 0, fetch: () => new Response(text) });
  using proxy = serve("proxy");
  using node = serve("node");
  const program = `
    import { newHttpClient } from ${
    JSON.stringify(import.meta.resolve("../../../edge/requests/http_client.ts"))
  };
    const { pass } = await newHttpClient(() => false);
    const answer = await pass("${node.url}v1/watch", { method: "GET", headers: {}, signal: new AbortController().signal });
    console.log(await answer.text());`;
  const { stdout } = Bun.spawn([process.execPath, "-e", program], {
    env: { http_proxy: proxy.url.origin, NODE_USE_ENV_PROXY: "1" },
  });
  expect(await new Response(stdout).text()).toBe("node\n");
});
