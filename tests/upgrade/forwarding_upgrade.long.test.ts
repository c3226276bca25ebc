/** Forwarding in a cluster with nodes of 0.5.0, and when ports are blocked. */
import { expect, test } from "bun:test";
import { needsRelease, OlderRelease } from "../harness/older_release.ts";
import { ask, forwardedRequests, type Name, secrets } from "../harness/forwarding.ts";
import { RecordedCluster } from "../harness/recorded_cluster.ts";
import { until } from "../harness/until.ts";
import { peerReleases } from "./kit.ts";

const [{ commit, level }] = peerReleases;
const path = `/v1/kv/${secrets.key}`;

/** The secrets that were visible, by kind of request. */
async function visibleThrough(cluster: RecordedCluster, at: Name): Promise<Record<string, string>> {
  const visible: Record<string, string> = {};
  for (const [what, send, contains] of forwardedRequests(cluster, at)) {
    cluster.takeRecording();
    // A pause of this process can break a link. What the failed attempts have sent is examined too.
    const { ok, text } = await until(`${what} reaches its node`, async () => {
      const response = await send();
      const text = await response.text();
      return response.status !== 502 && { ok: response.ok, text };
    });
    expect([what, ok, text]).toEqual([what, true, expect.stringContaining(contains)]);
    visible[what] = cluster.takeRecording().visible.join();
  }
  return visible;
}

function all(visible: string): Record<string, string> {
  const kinds = ["put", "get", "watch", "transaction", "named node", "backup"];
  return Object.fromEntries(kinds.map((what) => [what, visible]));
}

needsRelease(commit)("requests to and from nodes of 0.5.0 are encrypted", async () => {
  await using older = await OlderRelease.of(commit);
  const { open } = await older.library();
  // Only n1 has the data.
  for (const upgraded of ["n1", "n3"] as const) {
    await using cluster = await RecordedCluster.start({ releases: { n1: open, n2: open, n3: open } });
    for (const [name, node] of cluster.nodes) {
      await until(`${name} has the level`, async () => (await node.status()).commandLevel === level);
    }
    await cluster.nodes.get(upgraded)!.close();
    await cluster.open(upgraded);
    await cluster.connected();
    await until("n3 reaches the data", async () => (await ask(cluster, "n3", "/v1/kv/none")).status === 404);
    expect(await visibleThrough(cluster, "n3")).toEqual(all(""));
  }
});

test("a node whose link is blocked is not reached over its HTTP port instead", async () => {
  await using cluster = await RecordedCluster.start();
  cluster.links.cutBoth("n1", "n3");
  cluster.links.hangUp("n1", "n3");
  cluster.takeRecording();
  await until("a write is refused without having been sent", async () => {
    const answer = await (await ask(cluster, "n3", `${path}?timeout=500ms`, { method: "PUT", body: "x" }))
      .json();
    expect(answer.status).toBeGreaterThanOrEqual(500);
    return answer.outcome === "none";
  });
  expect(cluster.takeRecording().bytes["http tcp"]).toBeUndefined();
});

test("while TCP is blocked, requests use UDP", async () => {
  await using cluster = await RecordedCluster.start();
  expect((await ask(cluster, "n3", path, { method: "PUT", body: secrets.value })).status).toBe(201);
  for (const [from, to] of [["n1", "n3"], ["n3", "n1"]] as const) {
    cluster.links.set(from, to, { refusesTcp: true });
  }
  cluster.links.hangUp("n1", "n3");
  await until("a read works", async () => await (await ask(cluster, "n3", path)).text() === secrets.value);
  expect(await visibleThrough(cluster, "n3")).toEqual(all(""));
});
