/** The HTTP API as a part of other servers: `fetchHandler` and `nodeHandler` of edge/mount.ts. */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { createServer, type IncomingMessage, type Server, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { Hono } from "hono";
import { type LocalCarillon, open } from "../../mod.ts";
import { fetchHandler, nodeHandler } from "../../edge/mount.ts";

const everyone = { hosts: ["*"], authorize: () => true };

let carillon: LocalCarillon;
beforeAll(async () => {
  carillon = await open();
});
afterAll(() => carillon.close());

/** A key that a URL parser would change, and one with characters that every framework treats in its own way. */
const keys = ["a\\b", "50% off/ä?#", "tenants/../mail"];

test("under a path of a Hono app, every key is the one that the client means", async () => {
  const api = fetchHandler(carillon, { ...everyone, path: "/carillon" });
  const app = new Hono();
  app.all("/carillon/*", (context) => api(context.req.raw));
  app.get("/", (context) => context.text("the app"));
  const server = Bun.serve({ port: 0, hostname: "127.0.0.1", fetch: app.fetch });
  try {
    const url = `http://127.0.0.1:${server.port}`;
    expect(await (await fetch(url)).text()).toBe("the app");
    await using client = await open(`${url}/carillon`);
    for (const key of keys) {
      expect(await client.kv.put(key, key)).toMatchObject({ ok: true });
      expect((await carillon.kv.get(key))?.text()).toBe(key);
    }
    const created = await fetch(`${url}/carillon/v1/logs/audit`, { method: "PUT" });
    expect([created.status, created.headers.get("location")]).toEqual([201, "/carillon/v1/logs/audit"]);
  } finally {
    await server.stop(true);
  }
});

test("the body of a refused request is read, so that the server can keep its connection", async () => {
  const [length, { promise: end, resolve }] = [1_200_000, Promise.withResolvers<string>()];
  let sent = 0;
  const body = new ReadableStream({
    pull(controller) {
      if (sent === length) return void (controller.close(), resolve("read"));
      sent += 100_000;
      controller.enqueue(new Uint8Array(100_000));
    },
    cancel: () => resolve("cancelled"),
  });
  const init = { method: "PUT", headers: { "content-length": `${length}` }, body };
  const { status } = await fetchHandler(carillon, everyone)(new Request("http://any/v1/kv/large", init));
  expect([status, await end]).toEqual([413, "read"]);
});

test("it serves nothing outside its path", async () => {
  const api = fetchHandler(carillon, { ...everyone, path: "carillon/" });
  await carillon.kv.put("k", "v");
  const statuses = ["/carillon/v1/kv/k", "/v1/kv/k", "/carillon2/v1/kv/k", "/"].map(async (path) => {
    const answer = await api(new Request(`http://any${path}`));
    return [path, answer.status, answer.status === 200 ? await answer.text() : (await answer.json()).detail];
  });
  const detail = (path: string): string =>
    `Cannot serve "${path}": on this server, the paths of Carillon begin with /carillon/v1`;
  expect(await Promise.all(statuses)).toEqual([
    ["/carillon/v1/kv/k", 200, "v"],
    ["/v1/kv/k", 404, detail("/v1/kv/k")],
    ["/carillon2/v1/kv/k", 404, detail("/carillon2/v1/kv/k")],
    ["/", 404, detail("/")],
  ]);
});

test("a cluster that cannot be reached gives an error response, not an exception", async () => {
  await using nobody = await open("http://127.0.0.1:1");
  const answer = await fetchHandler(nobody)(new Request("http://any/v1/kv/k", { method: "PUT", body: "v" }));
  expect(await answer.json()).toMatchObject({ code: "unreachable", outcome: "none", retryable: true });
});

/** Calls `handle` as Express does: without the path under which it was added, which is in `baseUrl`. */
async function serveAsExpress(
  handle: (request: IncomingMessage, response: ServerResponse) => void,
): Promise<{ readonly url: string; readonly server: Server }> {
  const server = createServer((request, response) => {
    const url = request.url!.replace(/^\/data/, "");
    handle(Object.assign(request, { baseUrl: "/data", url }), response);
  });
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  return { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}/data`, server };
}

test("under a path of an Express app", async () => {
  const { url, server } = await serveAsExpress(nodeHandler(carillon, everyone));
  try {
    await using client = await open(url);
    for (const key of keys) {
      expect(await client.kv.put(key, `2 ${key}`)).toMatchObject({ ok: true });
      expect((await carillon.kv.get(key))?.text()).toBe(`2 ${key}`);
    }
    const created = await fetch(`${url}/v1/logs/sales`, { method: "PUT" });
    expect([created.status, created.headers.get("location")]).toEqual([201, "/data/v1/logs/sales"]);
  } finally {
    server.closeAllConnections();
    server.close();
  }
});

test("a body that other middleware has read gives a clear error instead of a hang", async () => {
  const handle = nodeHandler(carillon, everyone);
  const { url, server } = await serveAsExpress((request, response) => {
    request.resume().on("end", () => handle(request, response));
  });
  try {
    const answer = await fetch(`${url}/v1/kv/k`, { method: "PUT", body: "{}" });
    expect([answer.status, await answer.json()]).toEqual([500, {
      type: "/problems/internal",
      title: "Internal error",
      status: 500,
      code: "internal",
      detail: "Cannot read the request: this server has read its body before Carillon could; " +
        "mount it before express.json() and other middleware that reads bodies, and do not read one in authorize",
      outcome: "none",
      retryable: false,
    }]);
  } finally {
    server.closeAllConnections();
    server.close();
  }
});
