/** The rights of a request at a mounted API. Origins and host names are in tests/contract/gateways.ts. */
import { describe, expect, test } from "bun:test";
import { Hono } from "hono";
import { type Api, fetchHandler, honoApp, type MountOptions } from "../../edge/mount.ts";
import { open } from "../../mod.ts";

const http = { host: "127.0.0.1", port: 0 } as const;
const token = "0123456789abcdef0123456789abcdef";
const bearer = (token: string): Record<string, string> => ({ authorization: `Bearer ${token}` });
const admitting = (authorize: () => unknown): MountOptions => ({ hosts: [], authorize: authorize as never });
const refusing: MountOptions[] = [
  {},
  ...[false, "true", 1, {}, undefined].map((result) => admitting(() => result)),
  admitting(() => Promise.reject(new Error("no session"))),
  admitting(() => JSON.parse("")),
];

/** The caller's name, or the status of the refusal. */
async function callerAt(api: Api, options: MountOptions, headers = {}, query = ""): Promise<string | number> {
  const request = new Request(`http://localhost/v1/whoami${query}`, { headers });
  const response = await fetchHandler(api, options)(request);
  return response.ok ? (await response.json()).name : response.status;
}

describe.each(["an embedded node", "a client"])("at the mount of %s", (kind) => {
  test("only an admitted request without a token gets the handle's", async () => {
    await using node = await open({ http, token });
    await using client = await open(node.url!, { token: () => token });
    const api = kind === "a client" ? client : node;
    const reader = await node.admin.createToken("reader", {
      grants: [{ kind: "keys", prefix: "a/", rights: ["read"] }],
    });
    const admitted = admitting(() => Promise.resolve(true));
    const named = `?node=${(await node.status()).node}`;
    for (const options of [...refusing, admitted]) {
      for (const query of ["", named]) {
        expect([
          await callerAt(api, options, {}, query),
          await callerAt(api, options, bearer(reader.token!), query),
          await callerAt(api, options, bearer("wrong"), query),
          await callerAt(api, options, { authorization: "" }, query),
          await callerAt(api, options, { origin: "https://other.example" }, query),
        ]).toEqual([options === admitted ? "root" : 401, "reader", 401, 401, 401]);
      }
    }
    expect(await callerAt(api, admitted, {}, "?access_token=a.b.c")).toBe(401);
    expect((await api.fetch(new Request("http://localhost/v1/whoami"))).status).toBe(401);
    const refusal = await fetchHandler(api)(new Request("http://localhost/v1/kv/k"));
    expect((await refusal.json()).detail).toContain('the option "authorize"');
  });

  test("Deno KV's metadata, which contains the token, needs the caller's own", async () => {
    await using node = await open({ http, token });
    await using client = await open(node.url!, { token });
    const handle = fetchHandler(kind === "a client" ? client : node, admitting(() => true));
    const revealsToken = async (path: string, headers = {}): Promise<boolean> => {
      const init = { method: "POST", headers, body: '{"supportedVersions":[1,2,3]}' };
      return (await (await handle(new Request(`http://localhost${path}`, init))).text()).includes(token);
    };
    expect([
      await revealsToken("/v1/deno/app", bearer(token)),
      await revealsToken("/v1/deno/app"),
      await revealsToken("/%761/%64eno/app"),
    ]).toEqual([true, false, false]);
  });

  test("a node without tokens serves only admitted requests", async () => {
    await using node = await open({ http });
    await using client = await open(node.url!, { token });
    const api = kind === "a client" ? client : node;
    const named = `?node=${(await node.status()).node}`;
    for (const options of refusing) {
      for (const headers of [{}, bearer(token), { "carillon-hop": "n2" }, { connection: "carillon-hop" }]) {
        expect([await callerAt(api, options, headers), await callerAt(api, options, headers, named)])
          .toEqual([403, 403]);
      }
    }
    expect(await callerAt(api, admitting(() => true))).toBe("anonymous");
    const refusal = await fetchHandler(api)(
      new Request("http://localhost/v1/kv/k", { method: "PUT", body: "v" }),
    );
    expect(await refusal.json()).toMatchObject({
      outcome: "none",
      detail: expect.stringContaining("{ authorize"),
    });
    expect(await node.kv.get("k")).toBeNull();
  });

  test.each([[{}, 403, 403], [{ token }, 401, 201]])(
    "a fetch that is served directly admits no request, with %j",
    async (options, anonymous, withToken) => {
      await using node = await open({ http, ...options });
      await using client = await open(node.url!, { token });
      const { fetch: handler } = kind === "a client" ? client : node;
      await using server = Bun.serve({ hostname: http.host, port: 0, fetch: handler });
      const put = async (headers = {}): Promise<number> =>
        (await fetch(new URL("/v1/kv/k", server.url), { method: "PUT", body: "v", headers })).status;
      expect([await put(), await put(bearer(token))]).toEqual([anonymous, withToken]);
      expect((await node.kv.get("k"))?.text()).toBe(withToken === 201 ? "v" : undefined);
    },
  );
});

test("authorize gets the whole path, and Hono's context", async () => {
  await using node = await open();
  const app = new Hono<{ Variables: { user: string } }>().use((c, next) => (c.set("user", "ada"), next()));
  const seen: string[] = [];
  app.route("/data", honoApp(node, { hosts: [], authorize: ({ url }, c) => seen.push(url, c.var.user) > 0 }));
  expect((await app.request("/data/v1/whoami")).status).toBe(200);
  expect(seen).toEqual(["http://localhost/data/v1/whoami", "ada"]);
});

test("options that could not protect the API are refused immediately", () => {
  const mount = (options: object) => () => fetchHandler({ fetch: () => new Response() }, options);
  for (const hosts of ["app.example", ["https://app.example"], ["*.example"], [undefined], [""]]) {
    expect(mount({ hosts })).toThrow("it is a list of names");
  }
  expect(mount({ authorize: () => true })).toThrow('hosts: ["app.example"]');
  expect(mount({ authorize: true, hosts: [] })).toThrow("it must be a function");
});
