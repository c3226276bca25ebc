/** Walks every route and every method of `Service`, as found in the code, as a caller without rights. */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { runtime } from "#runtime";
import { Admission } from "../../../edge/access/admission.ts";
import type { Service } from "../../../edge/access/service.ts";
import type { Session } from "../../../edge/access/session.ts";
import { Tokens } from "../../../edge/access/tokens.ts";
import { localAdmin } from "../../../edge/admin/local.ts";
import { createApp } from "../../../edge/protocols/http/app.ts";
import { rightOf } from "../../../tools/http_reference.ts";
import { unbatched } from "../protocols/http/batches.ts";
import { startNodes, type TestCluster, type TestNode } from "../protocols/http/nodes.ts";
import { described, requestFor } from "../protocols/http/requests.ts";

const admission = new Admission(runtime.clock);
let cluster: TestCluster;
let node: TestNode;
let before: unknown;

const serviceOf = (token: string): Service =>
  (node.access.authenticate({ token, tokenField: "token" }) as Session).service;

async function state(): Promise<unknown> {
  // Ordered after anything that a refused call might have proposed.
  await node.services.barrier();
  const { requests, bytes, streams } = admission.stats();
  return {
    data: node.services.digest(),
    config: await serviceOf("root").admin.config(),
    open: [requests, bytes, streams, node.services.stats().streams],
  };
}

beforeAll(async () => {
  cluster = await startNodes({ nodes: [{ name: "n1" }] }, () => ({
    tokens: new Tokens(["root", "powerless"]),
    policy: { allows: ({ token }) => token === "root" },
    admission,
  }));
  node = cluster.nodes[0]!;
  await node.services.kv.put("user/ada", "1");
  for (const name of ["audit", "old"]) {
    await node.services.log(name).create();
    await node.services.log(name).append("secret");
  }
  before = await state();
});
afterAll(() => cluster[Symbol.asyncDispose]());

/** Repeated here, so that making a route public has to be intended. */
const publicRoutes = ["/", "/docs", "/openapi.json", "/problems/{code}", "/version", "/livez", "/readyz"];

/** A well-formed request for each route of the app, and for HEAD. */
function* requests(): Generator<{ route: string; url: string; init: RequestInit }> {
  for (const { method, path } of node.app.routes) {
    const route = path.replace(/:(\w+)(\{[^}]*\})?/g, "{$1}");
    const operation = described.find((one) => one.method === method && one.path === route);
    const [url, init] = operation === undefined ? [route, { method }] : requestFor(operation);
    yield { route, url, init };
    if (method === "GET") yield { route, url, init: { ...init, method: "HEAD" } };
  }
}

test.each([null, "wrong", "powerless"])(
  "every route that is not public refuses the token %p",
  async (token) => {
    let refused = 0;
    for (const { route, url, init } of requests()) {
      const headers = { ...init.headers, ...token !== null && { authorization: `Bearer ${token}` } };
      const response = await unbatched(
        url,
        await node.unchecked(new Request(`http://localhost${url}`, { ...init, headers })),
      );
      // Every caller may ask who it is.
      const isPublic = publicRoutes.includes(route) || route === "/v1/whoami" && token === "powerless";
      // The routes for an empty key call nothing, and only report that.
      const status = isPublic ? 200 : token !== "powerless" ? 401 : route === "/v1/kv/" ? 400 : 403;
      expect([init.method, route, response.status]).toEqual([init.method, route, status]);
      if (isPublic || init.method === "HEAD") continue;
      expect(await response.json()).toMatchObject({ outcome: "none" });
      refused++;
    }
    expect(refused).toBeGreaterThan(50);
    expect(await state()).toEqual(before);
  },
);

test("docs/reference/routes.md names the right that each route demands", async () => {
  const differences: string[] = [];
  for (const one of described) {
    const route = `${one.method} ${one.path}`;
    const [url, init] = requestFor(one);
    const headers = { ...init.headers, authorization: "Bearer powerless" };
    const response = await node.unchecked(new Request(`http://localhost${url}`, { ...init, headers }));
    const text = await (await unbatched(url, response)).text();
    const demanded = /"right":"(\w+)"/.exec(text)?.[1];
    const written = rightOf(route);
    const isNamed = demanded === undefined
      ? written.startsWith("no ")
      : written.includes(`\`${demanded}\``) || written.startsWith("the right of each") ||
        // A refusal names `read` as an example of a right that would do.
        demanded === "read" && written.startsWith("any right");
    if (!isNamed) differences.push(`${route} demands ${demanded}, not ${written}`);
  }
  expect(differences).toEqual([]);
});

test("a new route is guarded, wherever its path is", async () => {
  const { hono, fetch } = createApp(node.access);
  let calls = 0;
  hono.post("/v3/kv/range", (c) => c.json({ calls: ++calls }));
  hono.all("/anything/*", (c) => c.json({ calls: ++calls }));
  // Only GET of a public path is public.
  hono.post("/version", (c) => c.json({ calls: ++calls }));
  for (const path of ["/v3/kv/range", "/anything/else", "/version"]) {
    const post = async (headers: HeadersInit): Promise<number> =>
      (await fetch(new Request(`http://localhost${path}`, { method: "POST", headers }))).status;
    calls = 0;
    expect([path, await post({}), calls]).toEqual([path, 401, 0]);
    expect([path, await post({ authorization: "Bearer root" }), calls]).toEqual([path, 200, 1]);
  }
  expect(await state()).toEqual(before);
});

/** The public members of an object, including inherited ones. */
function membersOf(object: object): string[] {
  const names = new Set<string>();
  for (let level = object; level !== Object.prototype; level = Object.getPrototypeOf(level)) {
    for (const name of Object.getOwnPropertyNames(level)) names.add(name);
  }
  names.delete("constructor");
  return [...names].sort();
}

/** Other methods get a key or name and a value, which suits most. */
const argumentsOf: Readonly<Record<string, readonly unknown[]>> = {
  "kv.deleteRange": [{ everything: true }],
  "kv.purge": [{ everything: true }],
  "kv.revert": [{ everything: true }, "1m ago"],
  "kv.getMany": [["user/ada"]],
  "kv.scan": [],
  "erasure": ["e1WyJwcmVmaXgiLCJ1c2VyLyIsInVzZXIwIiwibWFpbiJd"],
  "kv.list": [],
  "kv.watch": [{}],
  "append": [["audit"], ["x"]],
  "multicast": [["main"], "x"],
  "deliveries": [["main"]],
  "commands": [[]],
  "linearizablePosition": [[{ from: "a", to: "b" }]],
  "snapshot": [{ ranges: [{ from: "a", to: "b" }], optional: [] }],
};

test("every method of Service refuses a caller without rights", async () => {
  const walked: string[] = [];
  const walk = async (object: object, path: string): Promise<void> => {
    for (const name of membersOf(object)) {
      const member = (object as Record<string, unknown>)[name];
      if (typeof member === "string" || ["txn", "admin.whoami"].includes(path + name)) continue;
      if (typeof member !== "function") await walk(member as object, `${path}${name}.`);
      else if (name === "log" || name === "consumer") {
        await walk(member.call(object, "audit"), `${path}${name}.`);
      } else {
        walked.push(path + name);
        const call = async () => await member.apply(object, argumentsOf[path + name] ?? ["user/ada", "x"]);
        const error = await call().then(() => null, ({ code, outcome }) => ({ code, outcome }));
        expect([path + name, error]).toEqual([path + name, { code: "forbidden", outcome: "none" }]);
      }
    }
  };
  await walk(serviceOf("powerless"), "");
  // The walk has met every method of the implementations behind the boundary. A worker runs in its program.
  const log = node.services.log("audit");
  const admin = localAdmin({} as never, { name: "unused", grants: [] });
  const parts = { kv: node.services.kv, log, "log.consumer": log.consumer("c"), admin };
  const expected = Object.entries(parts).flatMap(([path, part]) =>
    membersOf(part).filter((name) => !["name", "consumer", "whoami", "work"].includes(name)).map((name) =>
      `${path}.${name}`
    )
  );
  expect(walked).toEqual(expect.arrayContaining([...expected, "status", "backup", "telemetry", "logs"]));
  expect(await state()).toEqual(before);
});

test("every step of a transaction refuses a caller without rights", async () => {
  const others = ["commit", "run", "intent", "steps"];
  const steps = membersOf(serviceOf("powerless").txn()).filter((name) => !others.includes(name));
  expect(steps).toEqual(expect.arrayContaining(["check", "put", "append", "list"]));
  for (const name of steps) {
    const txn = serviceOf("powerless").txn();
    const second = name === "check" ? null : /^(put|add|checkValue|append|cancel)$/.test(name) ? "x" : 1;
    const rest = name === "update" ? ["u64", { type: "", bytes: new Uint8Array(9) }] : [second];
    const given = name.endsWith("Range")
      ? [{ prefix: "audit/" }, "0".repeat(20)]
      : name === "multicast"
      ? [["main"], "x"]
      : ["audit", ...rest];
    Reflect.get(txn, name).apply(
      txn,
      name === "done" ? [{ log: "audit", consumer: "c", id: "0-1-1" }] : given,
    );
    expect([name, await txn.commit().catch(({ code }) => code)]).toEqual([name, "forbidden"]);
  }
  expect(await state()).toEqual(before);
});
