/** JWTs in a cluster whose nodes have to forward requests. */
import { expect, test } from "bun:test";
import { newSigner, ownKeys, serveKeys } from "../harness/provider.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";
import { startForwarding } from "../harness/forwarding.ts";

onVirtualTime();

test("a new issuer works at every node, and a JWT in a URL survives forwarding", async () => {
  const signer = await newSigner("one");
  await using provider = await serveKeys(signer);
  await using cluster = await startForwarding();
  const [n1, n2] = [cluster.node("n1"), cluster.node("n2")];
  await n1.kv.put("user/ada/name", "Ada");
  await n2.admin.createIssuer("web", { ...ownKeys, jwks: provider.url });
  const token = await signer.sign();
  const get = (path: string): Promise<Response> => fetch(`${cluster.url("n3")}${path}&access_token=${token}`);

  for (const [query, via] of [["timeout=30s", "n3"], ["node=n2", "n3, n2"], ["node=n3", "n3"]] as const) {
    const response = await get(`/v1/kv/user/ada/name?${query}`);
    expect([await response.text(), response.headers.get("carillon-via")]).toEqual(["Ada", via]);
  }
  expect((await get("/v1/kv/user/bob/name?node=n1")).status).toBe(403);

  const watch = await get("/v1/watch?prefix=user/ada/");
  expect([watch.status, watch.headers.get("carillon-via")]).toEqual([200, "n3"]);
  await n2.admin.revokeCredential("web", { subject: "ada" });
  expect(await watch.text()).toContain("revoked for its subject");
  expect(cluster.notices.join()).not.toContain(token.slice(-20));
});
