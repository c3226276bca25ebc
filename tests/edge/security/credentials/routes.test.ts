/** Every route, for a token with each single right, with rights on neighbouring names, and with all other rights. */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { runtime } from "#runtime";
import { Tokens } from "../../../../edge/access/tokens.ts";
import { isGuarded } from "../../../../edge/protocols/http/public_paths.ts";
import { newToken } from "../../../../edge/security/credentials/secret.ts";
import { CredentialStore } from "../../../../edge/security/credentials/store.ts";
import { unbatched } from "../../protocols/http/batches.ts";
import { startNodes, type TestCluster, type TestNode } from "../../protocols/http/nodes.ts";
import { type Described, described, requestFor } from "../../protocols/http/requests.ts";
import { grants, root } from "./callers.ts";

/** The right that a route needs, by the first pattern that matches. It is independent of the product's own tables. */
const table: readonly (readonly [RegExp, string])[] = [
  [/^GET \/v1\/whoami$/, ""],
  [/^GET \/v1\/(kv|count|watch|placement|erasure|usage\/)/, "keys read"],
  [/^POST \/v1\/snapshot$/, "keys read"],
  [/^\w+ \/v1\/(kv|add|increment|renew|revert|txn|batch)/, "keys write"],
  [/^POST \/v1\/purge$/, "keys purge"],
  [/^PUT \/v1\/placement$/, "keys place"],
  [/^POST \/v1\/erase$/, "keys erase"],
  [/^GET \/v1\/(logs|queues)/, "logs read"],
  [/^POST \/v1\/(append|logs\/\{log\}\/records)$/, "logs append"],
  [/\/jobs$/, "logs append"],
  [/\/consumers\/|\/\{job\}/, "logs consume"],
  [/^\w+ \/v1\/logs\/\{log\}/, "logs manage"],
  [/^POST \/v1\/multicast$/, "groups send"],
  [/^GET \/v1\/deliveries$/, "groups listen"],
  [
    /^GET \/(metrics|v1\/(cluster|nodes|groups|links|events|config|recovery|check|balance|unmet|nodes\/\{node\}\/may-stop))$/,
    "cluster observe",
  ],
  [/./, "cluster admin"],
];
const rights = [...new Set(table.map(([, right]) => right))].slice(1);
const routes = described.filter(({ path }) => isGuarded(path));

function neededBy({ method, path }: Described): string {
  return table.find(([pattern]) => pattern.test(`${method} ${path}`))![1];
}

function suffices(held: string, route: Described): boolean {
  const needed = neededBy(route);
  return needed === "" || held === needed || held === "cluster admin" ||
    held === "keys write" && needed === "keys read" || held === "logs consume" && needed === "logs read" ||
    held.startsWith("keys ") && ["locate", "checkErasure"].includes(route.operation.id) ||
    held === "logs manage" && route.method === "GET" && ["/v1/logs", "/v1/queues"].includes(route.path);
}

const everywhere = (right: string): string => right.replace(/^(keys|logs|groups) /, "$1 *=");

let cluster: TestCluster;
let node: TestNode;
const credentials = new CredentialStore(runtime.clock);
beforeAll(async () => {
  cluster = await startNodes(
    { nodes: [{ name: "n1" }] },
    () => ({ tokens: new Tokens([root]), credentials }),
  );
  node = cluster.nodes[0]!;
  await node.services.kv.put("user/ada", "1");
  await node.services.log("audit").create();
  await node.services.log("audit").append("secret");
});
afterAll(() => cluster[Symbol.asyncDispose]());

function tokenWith(...texts: readonly string[]): string {
  const { token, credential } = newToken("tested", { grants: grants(...texts) }, runtime.entropy);
  credentials.configure([credential]);
  return token;
}

async function send(route: Described, token: string): Promise<{ status: number; problem: unknown }> {
  const isRange = route.method === "GET" && ["/v1/kv", "/v1/count", "/v1/watch"].includes(route.path);
  const [url, init] = requestFor(route, {
    headers: { authorization: `Bearer ${token}` },
    query: isRange ? { prefix: "user/" } : {},
  });
  const response = await unbatched(url, await node.request(url, init));
  if (response.status !== 403) await response.body?.cancel();
  return { status: response.status, problem: response.status === 403 ? await response.json() : null };
}

async function expectRefused(some: readonly Described[], token: string): Promise<void> {
  await node.services.barrier();
  const before = node.services.digest();
  for (const route of some) {
    const right = neededBy(route).split(" ")[1];
    expect([route.method, route.path, await send(route, token)]).toMatchObject([route.method, route.path, {
      status: 403,
      problem: {
        code: "forbidden",
        outcome: "none",
        right,
        credential: "tested",
        detail: expect.stringContaining(`"${right}"`),
      },
    }]);
  }
  await node.services.barrier();
  expect(node.services.digest()).toEqual(before);
}

async function expectAllowed(some: readonly Described[], token: string): Promise<void> {
  expect(some.length).toBeGreaterThan(1);
  for (const route of some) {
    const { status } = await send(route, token);
    expect([route.method, route.path, status === 401 || status === 403]).toEqual([
      route.method,
      route.path,
      false,
    ]);
  }
}

test.each(rights.filter((right) => right !== "cluster admin"))(
  "%s allows its routes, and no others",
  async (right) => {
    const token = tokenWith(everywhere(right));
    await expectRefused(routes.filter((route) => !suffices(right, route)), token);
    const allowed = routes.filter((route) => suffices(right, route));
    // Calls that make jobs need `append` as well.
    const lacking = allowed.filter(({ operation }) =>
      right === "logs manage" && ["setSchedule", "restoreJobs"].includes(operation.id)
    );
    for (const route of lacking) {
      expect(await send(route, token)).toMatchObject({ status: 403, problem: { right: "append" } });
    }
    await expectAllowed(allowed.filter((route) => !lacking.includes(route)), token);
  },
);

test("all other rights together do not add up to admin", async () => {
  const token = tokenWith(...rights.filter((right) => right !== "cluster admin").map(everywhere));
  await expectRefused(routes.filter((route) => neededBy(route) === "cluster admin"), token);
});

const onData = routes.filter((route) =>
  /^(keys|logs|groups)/.test(neededBy(route)) && !["/v1/logs", "/v1/queues"].includes(route.path)
);
const named = (keys: readonly string[], logs: readonly string[], groups: readonly string[]): string =>
  tokenWith(
    ...keys.map((key) => `keys ${key}=write,purge${key.endsWith("*") ? ",place,erase" : ""}`),
    ...logs.map((log) => `logs ${log}=append,consume,manage`),
    ...groups.map((group) => `groups ${group}=send,listen`),
  );

test("rights on neighbouring names allow nothing", async () => {
  const keys = [
    "user",
    "user/",
    "user/ad",
    "user/ada/*",
    "user/adb*",
    "user0*",
    "user.*",
    "jobs/",
    "jobs/0*",
    "hits/ada *",
    "user/none/",
    "tenant/42/",
    "tenant/42/a*",
    "tenant/420*",
  ];
  await expectRefused(
    onData,
    named(keys, ["audi", "audit-*", "audit.*", "Audit", "ol", "old1*"], ["mai", "main2*"]),
  );
});

test("rights on the requests' own names allow all of them", async () => {
  await expectAllowed(
    onData,
    named(["user/*", "jobs/*", "hits/ada", "tenant/42/*"], ["aud*", "old"], ["main"]),
  );
});

// It comes last: the changes that it begins continue in the background, and would alter the others' digests.
test("cluster admin allows every route", () => expectAllowed(routes, tokenWith("cluster admin")));
