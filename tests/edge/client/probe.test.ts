/** How a client uses the response to its liveness probe. */
import { expect } from "bun:test";
import { open } from "../../../mod.ts";
import { slow } from "../../harness/slow.ts";

slow.test("a write without a key is not sent to a node that reports that it is stopping", async () => {
  await using staying = await open({ http: { host: "127.0.0.1", port: 0 } });
  const stopping = await open({ http: false });
  const closed = stopping.close();
  const greeting = await stopping.fetch(new Request("http://localhost/livez"));
  await closed;
  // After the probe its address is gone, so requests get no response.
  using address = Bun.serve({
    hostname: "127.0.0.1",
    port: 0,
    fetch: ({ method }) => method === "GET" ? greeting : new Promise<Response>(() => {}),
  });
  await using client = await open([address.url.origin, staying.url!]);
  expect(await client.kv.put("key", "value")).toMatchObject({ ok: true });
}, 30_000);
