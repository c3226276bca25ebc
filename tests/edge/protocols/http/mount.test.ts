/** `honoApp`: the API as a part of another Hono app. */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { Hono } from "hono";
import { RegExpRouter } from "hono/router/reg-exp-router";
import { honoApp, type MountOptions } from "../../../../edge/mount.ts";
import { type LocalCarillon, open } from "../../../../mod.ts";

let carillon: LocalCarillon;
beforeAll(async () => void (carillon = await open({ token: "open sesame" })));
afterAll(() => carillon.close());

const headers = { authorization: "Bearer open sesame" };
const options: MountOptions = { hosts: [] };

test.each<[string, () => Hono]>([
  ["", () => new Hono().route("/", honoApp(carillon, options))],
  ["/data", () => new Hono().route("/data", honoApp(carillon, options))],
  [
    "/a/b/c",
    () => new Hono().basePath("/a").route("/b", new Hono().route("/c/", honoApp(carillon, options))),
  ],
  ["/t/caf%C3%A9", () => new Hono().route("/t/:tenant{[^/]+}", honoApp(carillon, options))],
  ["/n/abcde", () => new Hono().route("/n/:id{[a-z]{2}[^/]*}", honoApp(carillon, options))],
  ["/wild/one", () => new Hono().route("/wild/*", honoApp(carillon, options))],
  [
    "/beside",
    () =>
      new Hono({ router: new RegExpRouter() }).get("/beside/mine", (c) => c.text(""))
        .route("/beside", honoApp(carillon, options)),
  ],
])("mounted at %p", async (prefix, mounted) => {
  const app = mounted();
  const put = await app.request(`${prefix}/v1/kv/a%2Fb%25`, { method: "PUT", headers, body: prefix });
  expect([put.ok, (await carillon.kv.get("a/b%"))!.text()]).toEqual([true, prefix]);
  expect(await (await app.request(`${prefix}/v1/kv/a/b%25`, { headers })).text()).toBe(prefix);
  const name = `log${prefix.length}`;
  const created = await app.request(`${prefix}/v1/logs/${name}`, { method: "PUT", headers });
  expect(created.headers.get("location")).toBe(`${prefix}/v1/logs/${name}`);
  const watch = await app.request(`${prefix}/v1/watch?prefix=a/&limit=1`, { headers });
  expect(await watch.json()).toMatchObject({ kind: "put", key: "a/b%" });
  const statusOf = async (path: string): Promise<number> => (await app.request(prefix + path)).status;
  expect(await Promise.all(["/v1/kv/a", "/metrics", "/livez", "/"].map(statusOf))).toEqual([
    401,
    401,
    200,
    200,
  ]);
  expect(await (await app.request(`${prefix}/v1/none`)).json()).toMatchObject({ code: "not-found" });
  expect((await app.request(`http://evil.example${prefix}/v1/cluster`, { headers })).status).toBe(403);
});

test("the other app keeps its middleware and its routes", async () => {
  const app = new Hono();
  app.use(async (c, next) => {
    if (c.req.method === "DELETE") return c.text("read-only", 405);
    await next();
    c.header("x-outer", "yes");
  });
  app.route("/", honoApp(carillon, options));
  app.get("/later", (c) => c.text("mine"));
  expect(await (await app.request("/later")).text()).toBe("mine");
  expect(await (await app.request("/v1/kv/a", { method: "DELETE", headers })).text()).toBe("read-only");
  const status = await app.request("/v1/cluster", { headers });
  expect([status.status, status.headers.get("x-outer")]).toEqual([200, "yes"]);
});
