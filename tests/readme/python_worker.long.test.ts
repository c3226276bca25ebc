/** examples/python-worker, with a scoped token, through a proxy that loses responses. */
import { expect, test } from "bun:test";
import { open } from "../../mod.ts";
import { until } from "../harness/until.ts";

test(
  "each order counts once, a bad one becomes a dead letter, and SIGTERM or a forget stops a worker",
  async () => {
    await using node = await open({ http: { host: "127.0.0.1", port: 0 }, token: crypto.randomUUID() });
    const orders = node.log("orders");
    await orders.create({ consumers: ["billing"] });
    await orders.appendAll([{ json: {} }, '{"cents":250}', ...Array(20).fill({ json: { cents: 1 } })]);
    const { token } = await node.admin.createToken("billing", {
      grants: [
        { kind: "logs", name: "orders", rights: ["consume"] },
        { kind: "keys", prefix: "revenue", rights: ["write"] },
      ],
    });
    let lost = 0;
    using proxy = Bun.serve({
      hostname: "127.0.0.1",
      port: 0,
      async fetch(request) {
        const { pathname, search } = new URL(request.url);
        const init = { method: "POST", headers: request.headers, body: await request.text() };
        const response = await fetch(new URL(pathname + search, node.url!), init);
        return pathname === "/v1/txn" && lost++ < 2 ? new Response("", { status: 502 }) : response;
      },
    });
    const start = () =>
      Bun.spawn(["python3", `${import.meta.dir}/../../examples/python-worker/worker.py`], {
        env: { ...process.env, CARILLON_URL: proxy.url.href, CARILLON_TOKEN: token!, no_proxy: "*" },
      });
    await using first = start();
    await using second = start();
    await until("all orders are settled", async () => {
      const { done, failed } = await orders.consumer("billing").info();
      return done === 21 && failed === 1;
    }, 40_000);
    first.kill("SIGTERM");
    expect(await first.exited).toBe(0);
    await orders.consumer("billing").forget({ insist: true });
    expect([await second.exited, await orders.consumers()]).toEqual([1, []]);
    expect((await node.kv.get("revenue"))?.text()).toBe("270");
    const { records } = await node.log("orders-failed").read();
    expect(records.map((record) => record.json())).toMatchObject([{ tries: 3, reason: "KeyError('cents')" }]);
  },
  60_000,
);
