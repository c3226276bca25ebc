/** Forwarding in a cluster with nodes of earlier releases, and when ports are blocked. */
import { expect, test } from "bun:test";
import { needsRelease, OlderRelease } from "../harness/older_release.ts";
import { sourceCommand } from "../harness/real_cluster.ts";
import { forwardedRequests, type Name, RecordedCluster, secrets } from "../harness/recorded_cluster.ts";
import { until } from "../harness/until.ts";

const path = `/v1/kv/${secrets.key}`;

/** The secrets that were visible, by kind of request. */
async function visibleThrough(cluster: RecordedCluster, at: Name): Promise<Record<string, string>> {
  const visible: Record<string, string> = {};
  for (const [what, send, contains] of forwardedRequests(cluster, at)) {
    cluster.takeRecording();
    const response = await send();
    expect([what, response.ok, await response.text()]).toEqual([
      what,
      true,
      expect.stringContaining(contains),
    ]);
    visible[what] = cluster.takeRecording().visible.join();
  }
  return visible;
}

function all(visible: string): Record<string, string> {
  const kinds = ["put", "get", "watch", "transaction", "named node", "backup"];
  return Object.fromEntries(kinds.map((what) => [what, visible]));
}

async function forwardingFindings(cluster: RecordedCluster): Promise<string[]> {
  const child = Bun.spawn([...sourceCommand, "doctor", "--json", "--url", cluster.url("n3")], {
    env: { ...process.env, CARILLON_TOKEN: secrets.token },
  });
  const { findings } = await new Response(child.stdout).json() as {
    findings: { what: string; text: string }[];
  };
  return findings.filter(({ what }) => what === "forwarding").map(({ text }) => text);
}

needsRelease("c2bd5cb")("nodes of c2bd5cb are reached in clear, until they are upgraded", async () => {
  await using older = await OlderRelease.of("c2bd5cb");
  const { open } = await older.library();
  await using cluster = await RecordedCluster.start({ releases: { n1: open, n2: open } });
  expect(await visibleThrough(cluster, "n3")).toEqual(all("token,key,value"));
  expect(cluster.notices.filter((notice) => notice.includes("older release"))).toEqual([
    expect.stringMatching(/^n3: Node n1 runs an older release: requests are forwarded to http:/),
  ]);
  expect(await forwardingFindings(cluster)).toEqual([
    expect.stringContaining("to or by n1, n2 (older release)"),
  ]);

  await cluster.nodes.get("n1")!.close();
  await cluster.open("n1");
  await cluster.connected();
  expect(await visibleThrough(cluster, "n3")).toEqual(all(""));
  expect(await visibleThrough(cluster, "n2")).toEqual(all("token,key,value"));
  // Services call each other only once all nodes are upgraded.
  const { kv } = cluster.nodes.get("n3")!;
  for (const call of [() => kv.get(secrets.key), () => kv.scan()]) {
    await expect(call()).rejects.toMatchObject({
      code: "unreachable",
      facts: { group: "main", nodes: ["n1"] },
    });
  }

  // The cluster is not upgraded yet, but a current node whose link is blocked is not mistaken for an older one.
  cluster.links.cutBoth("n1", "n3");
  cluster.links.hangUp("n1", "n3");
  cluster.takeRecording();
  await until("a write is refused without having been sent", async () => {
    const answer = await (await cluster.ask("n3", `${path}?timeout=500ms`, { method: "PUT", body: "x" }))
      .json();
    expect(answer.status).toBeGreaterThanOrEqual(500);
    return answer.outcome === "none";
  });
  expect(cluster.takeRecording().bytes["http tcp"]).toBeUndefined();
  cluster.links.heal();

  await cluster.nodes.get("n2")!.close();
  await cluster.open("n2");
  await cluster.connected();
  expect(await visibleThrough(cluster, "n2")).toEqual(all(""));
  expect(await forwardingFindings(cluster)).toEqual([]);
});

needsRelease("d04397d")("a node of d04397d serves the requests of a current one", async () => {
  await using older = await OlderRelease.of("d04397d");
  const { open } = await older.library();
  await using cluster = await RecordedCluster.start({ releases: { n1: open } });
  expect((await cluster.ask("n3", path, { method: "PUT", body: secrets.value })).status).toBe(201);
  expect(await (await cluster.ask("n3", path)).text()).toBe(secrets.value);
});

test("while TCP is blocked, requests use UDP", async () => {
  await using cluster = await RecordedCluster.start();
  expect((await cluster.ask("n3", path, { method: "PUT", body: secrets.value })).status).toBe(201);
  for (const [from, to] of [["n1", "n3"], ["n3", "n1"]] as const) {
    cluster.links.set(from, to, { refusesTcp: true });
  }
  cluster.links.hangUp("n1", "n3");
  await until("a read works", async () => await (await cluster.ask("n3", path)).text() === secrets.value);
  expect(await visibleThrough(cluster, "n3")).toEqual(all(""));
});
