/** Whole nodes serve the requests that others forward: who authorizes them, and nodes without a token or an HTTP port. */
import { expect, test } from "bun:test";
import { fetchHandler } from "../../../../edge/mount.ts";
import { ask, secrets, startForwarding } from "../../../harness/forwarding.ts";
import { Wiretap } from "./wiretap.ts";

const path = `/v1/kv/${secrets.key}`;

test("the node that a client calls checks its token, so does a named node, and a stopped one gets no write", async () => {
  const tap = new Wiretap();
  await using cluster = await startForwarding({
    runtime: tap.attach,
    options: (name) => ({ token: [secrets.token, `known-only-at-${name}`] }),
  });
  const put = (path: string, headers: Record<string, string>): Promise<Response> =>
    ask(cluster, "n3", path, { method: "PUT", body: "x", headers });
  const foreign = { authorization: "Bearer known-only-at-n3" };
  const resultOf = async (target: string, headers: Record<string, string>): Promise<unknown[]> => {
    const response = await put(target, headers);
    return [response.status, response.headers.get("carillon-served-by")];
  };
  expect(await resultOf(`${path}-other`, foreign)).toEqual([201, "n1"]);
  expect(await resultOf(path, { authorization: "Bearer known-only-at-n1" })).toEqual([401, "n3"]);
  expect(await resultOf(`${path}?node=n1`, foreign)).toEqual([401, "n1"]);
  const hop = { method: "PUT", body: "x", headers: { authorization: "", "carillon-hop": "n3" } };
  expect((await ask(cluster, "n1", path, hop)).status).toBe(401);
  expect((await ask(cluster, "n3", path)).status).toBe(404);

  const watch = await ask(cluster, "n3", `/v1/watch?key=${secrets.key}&node=n1`);
  await cluster.node("n1").close();
  // The last event of a stream arrives before the link closes.
  expect(await watch.text()).toMatch(/"code":"(closed|draining)"/);
  expect(await (await put(`${path}?node=n1`, {})).json()).toMatchObject({
    code: "unreachable",
    outcome: "none",
  });
  expect(tap.wires).not.toContain("http");
});

test("a node with a token refuses the requests that a node without one passes on, unless they have a root token", async () => {
  await using cluster = await startForwarding({
    options: (name) => name === "n3" ? { token: [] } : {},
  });
  const embedded = cluster.node("n3");
  await embedded.kv.put(secrets.key, "x");
  await embedded.log("jobs").create();
  await embedded.log("jobs").append("x");
  const requests: [string, RequestInit?][] = [
    [path],
    ["/v1/kv?prefix=secret"],
    ["/v1/count?prefix=secret"],
    [`/v1/watch?key=${secrets.key}&limit=1`],
    ["/v1/logs/jobs/records"],
    ["/v1/txn", { method: "POST", body: JSON.stringify({ ops: [{ get: secrets.key }] }) }],
    [`${path}-other`, { method: "PUT", body: "x" }],
    ["/v1/kv?prefix=none/", { method: "DELETE" }],
  ];
  const statuses = async (authorization: string): Promise<number[]> => {
    const found = [];
    for (const [target, init] of requests) {
      const response = await ask(cluster, "n3", target, { ...init, headers: { authorization } });
      await response.arrayBuffer();
      found.push(response.status);
    }
    return found;
  };
  for (const wrong of ["", "Bearer wrong"]) expect(await statuses(wrong)).toEqual(requests.map(() => 401));
  const refused = await ask(cluster, "n3", path, { method: "DELETE", headers: { authorization: "" } });
  expect(refused.headers.get("carillon-served-by")).toBe("n1");
  expect(await refused.json()).toMatchObject({ code: "unauthenticated", outcome: "none" });
  expect(await statuses(`Bearer ${secrets.token}`)).toEqual([200, 200, 200, 200, 200, 200, 201, 200]);
});

test("a node without a token does not widen the rights of a scoped credential", async () => {
  await using cluster = await startForwarding({
    options: (name) => name === "n2" ? { token: [] } : {},
  });
  const grants = [{ kind: "keys", prefix: "shop/", rights: ["write"] }];
  const created = await ask(cluster, "n3", "/v1/credentials", {
    method: "POST",
    body: JSON.stringify({ name: "shop", grants }),
  });
  const headers = { authorization: `Bearer ${(await created.json()).token}` };
  const status = async (path: string): Promise<number> =>
    (await ask(cluster, "n3", path, { headers })).status;
  expect([
    await status("/v1/kv/shop/a"),
    await status("/v1/kv/other?node=n1"),
    await status("/v1/nodes?node=n2"),
    (await ask(cluster, "n3", "/v1/nodes?node=n2")).status,
  ]).toEqual([404, 403, 500, 200]);
});

test("a mounted API reaches a node that has no HTTP port", async () => {
  await using cluster = await startForwarding({ options: () => ({ http: false }) });
  const handle = fetchHandler(cluster.node("n3"), { path: "/db", hosts: ["app.example"] });
  const headers = { authorization: `Bearer ${secrets.token}`, origin: "http://app.example" };
  const created = await handle(new Request("http://app.example/db/v1/logs/jobs", { method: "PUT", headers }));
  expect([created.status, created.headers.get("carillon-served-by")]).toEqual([201, "n1"]);
  const status = await handle(new Request("http://app.example/db/v1/cluster?node=n2", { headers }));
  expect((await status.json()).node).toBe("n2");
});
