/** Pages of other origins: listed ones may use a node, and read its responses; all others may not. */
import { expect, test } from "bun:test";
import type { CarillonError } from "../../../../core/errors.ts";
import { Tokens } from "../../../../edge/access/tokens.ts";
import { type ConfigSources, loadConfig } from "../../../../edge/config.ts";
import { asOrigin } from "../../../../edge/config/origins.ts";
import { operations } from "../../../../edge/protocols/http/routes.ts";
import { open } from "../../../../mod.ts";
import { startNodes } from "./nodes.ts";

const app = "https://app.example";
const other = "https://other.example";
const allowed = "access-control-allow-origin";

const preflight = (origin: string): RequestInit => ({
  method: "OPTIONS",
  headers: {
    origin,
    "access-control-request-method": "PUT",
    "access-control-request-headers": "authorization,content-type,if-match",
  },
});

test("a listed origin may use every route, with or without a token; other origins none", async () => {
  for (const tokens of [new Tokens(), new Tokens(["open sesame"])]) {
    await using cluster = await startNodes({ nodes: [{ name: "n1" }] }, () => ({ tokens, origins: [app] }));
    const { request } = cluster.nodes[0]!;
    const put = (origin: string): Promise<Response> =>
      request("/v1/kv/k", {
        method: "PUT",
        body: "x",
        headers: { origin, authorization: "Bearer open sesame" },
      });

    const asked = await request("/v1/kv/k", preflight(app));
    expect([asked.status, Object.fromEntries(asked.headers)]).toEqual([204, {
      [allowed]: app,
      "access-control-allow-methods": "GET, HEAD, PUT, POST, DELETE",
      "access-control-allow-headers": "authorization,content-type,if-match",
      "access-control-max-age": "600",
      vary: "origin, access-control-request-headers",
    }]);
    const written = await put(app);
    expect([written.status, written.headers.get(allowed), written.headers.get("vary")]).toEqual([
      201,
      app,
      "origin",
    ]);

    expect(written.headers.get("timing-allow-origin")).toBe(app);

    expect((await request("/v1/kv/k", preflight(other))).headers.get(allowed)).toBe(null);
    const refused = await put(other);
    expect(refused.headers.get("timing-allow-origin")).toBe(null);
    // A client that has the token needs no page to use it. Without tokens, the browser would be the only guard.
    expect([refused.status, refused.headers.get(allowed)]).toEqual([tokens.none ? 403 : 204, null]);
  }
});

test("a listed page can read errors, streams and every header of the API", async () => {
  await using cluster = await startNodes({ nodes: [{ name: "n1" }] }, () => ({ origins: [app] }));
  const { request } = cluster.nodes[0]!;
  const headers = { origin: app };
  await request("/v1/kv/k", { method: "PUT", body: "x", headers });
  for (
    const [path, status] of [
      ["/v1/watch?limit=1", 200],
      ["/v1/kv/none", 404],
      ["/v1/kv/k?wrong", 400],
      ["/nowhere", 404],
      ["/v1/kv/%ff", 400],
      ["/livez", 200],
    ] as const
  ) {
    const answer = await request(path, { headers });
    expect([path, answer.status, answer.headers.get(allowed)]).toEqual([path, status, app]);
    await answer.body?.cancel();
  }
  const readable = (await request("/v1/kv/k", { headers })).headers.get("access-control-expose-headers")!
    .split(", ");
  const sent = Object.values(operations).flatMap(({ answers }) =>
    Object.values(answers).flatMap(({ headers = [] }) => headers)
  );
  expect(readable).toEqual(
    expect.arrayContaining([...sent, "Carillon-Position", "Carillon-Served-By", "Retry-After"]),
  );
});

test("a node that lists no origin sends no CORS headers, and no Vary", async () => {
  await using node = await open();
  const answer = await node.fetch(new Request("http://localhost/v1/kv/k", { headers: { origin: app } }));
  expect([answer.status, answer.headers.get(allowed), answer.headers.get("vary")]).toEqual([403, null, null]);
  await using sharing = await open({ origins: ["https://APP.example/"] });
  const shared = await sharing.fetch(new Request("http://localhost/v1/kv/k", { headers: { origin: app } }));
  expect([shared.status, shared.headers.get(allowed)]).toEqual([404, app]);
});

test("the setting is a list in the file, and has commas in a variable and as a flag", () => {
  const pageOrigins = (sources: Partial<ConfigSources>): readonly string[] | undefined =>
    loadConfig({
      flags: new Map(),
      environment: {},
      hostName: "box",
      readSecret: () => "",
      ...sources,
    }).pageOrigins;
  const text = `[listen]\norigins = ["${app}", "${other}"]`;
  expect(pageOrigins({ file: { path: "carillon.toml", text } })).toEqual([app, other]);
  expect(pageOrigins({ environment: { CARILLON_LISTEN_ORIGINS: `${app}, ${other}` } })).toEqual([app, other]);
  expect(pageOrigins({ flags: new Map([["listen.origins", app]]) })).toEqual([app]);
  expect(pageOrigins({})).toBeUndefined();
});

test("an origin is a scheme and a host, and a mistake names the right form", () => {
  const read = (text: string): string => {
    try {
      return asOrigin(text, "listen.origins");
    } catch (error) {
      return (error as CarillonError).message;
    }
  };
  expect(["https://APP.example:443/", "http://localhost:3000", "tauri://localhost"].map(read)).toEqual([
    app,
    "http://localhost:3000",
    "tauri://localhost",
  ]);
  expect(read("https://app.example/shop")).toBe(
    'Cannot use listen.origins: an origin has no path; write "https://app.example", not "https://app.example/shop"',
  );
  expect(read("app.example")).toBe(
    'Cannot use listen.origins: it must be an origin such as "https://app.example", not "app.example"',
  );
  expect(read("*")).toContain("list each origin");
});
