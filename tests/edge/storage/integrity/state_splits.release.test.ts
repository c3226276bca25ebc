/** Divergence caused by real upgrades and recoveries is detected and repaired, as seen by an operator. */
import { expect, test } from "bun:test";
import { readdirSync } from "node:fs";
import { OlderRelease } from "../../../harness/older_release.ts";
import { carillon, ownCopy, put, succeed } from "../../../harness/operator.ts";
import { needs } from "../../../harness/prerequisite.ts";
import { RealCluster, type RealNode, sourceCommand } from "../../../harness/real_cluster.ts";
import { until } from "../../../harness/until.ts";
import { stop } from "../../../upgrade/kit.ts";

const text = (node: RealNode, path: string): Promise<string> =>
  fetch(node.url + path).then((response) => response.text(), () => "");
const metric = async (node: RealNode, name: string): Promise<number> =>
  Number(
    new RegExp(`^carillon_state_${name}\\{group="main"\\} (\\d+)$`, "m").exec(await text(node, "/metrics"))
      ?.[1],
  );

async function restart(node: RealNode, command: readonly string[], ...more: string[]): Promise<void> {
  node.signal("SIGTERM");
  await node.exited();
  node.args = [...node.args, ...more];
  node.start(command);
  await until(`${node.name} responds`, async () => await text(node, "/livez") !== "");
}

needs(
  "the earlier releases in the git history",
  OlderRelease.exists("d04397d") && OlderRelease.exists("c2bd5cb"),
)(
  "a log that c2bd5cb began at an offset beside a node of d04397d is the same everywhere after the upgrade",
  async () => {
    await using first = (await OlderRelease.of("d04397d"))!;
    await using second = (await OlderRelease.of("c2bd5cb"))!;
    await using cluster = await RealCluster.start({ command: first.command });
    const [n1, n2, n3] = cluster.nodes as [RealNode, RealNode, RealNode];
    for (const node of [n1, n2]) {
      await restart(node, second.command);
      await node.ready();
    }
    expect((await fetch(`${n1.url}/v1/logs/jobs?first=1000`, { method: "PUT" })).status).toBe(201);
    await succeed(n1, "log retain jobs --max-records 5000");
    await succeed(n1, "log append jobs first");
    // Without a checkpoint past these commands, n3 would apply them when it replays its journal after the upgrade.
    await until("n3 has a checkpoint", async () => {
      await put(n1, "ballast", "x".repeat(1_000_000));
      return readdirSync(n3.directory).some((file) => /^checkpoint-main-[0-9a-f]+$/.test(file));
    }, 60_000);

    await stop(n1, n2, n3);
    for (const node of cluster.nodes) node.start(sourceCommand);
    await until("n3 has repaired itself", async () => await metric(n3, "repairs_total") === 1, 60_000);
    await until(
      "all agree",
      async () =>
        (await Promise.all(cluster.nodes.map((node) => metric(node, "differs")))).join() === "0,0,0",
    );
    await cluster.ready();
    const logs = await Promise.all(cluster.nodes.map((node) => succeed(node, "log ls --json")));
    for (const log of logs) {
      expect(JSON.parse(log)).toMatchObject([{ first: 1000, next: 1001, retention: { records: 5000 } }]);
    }
    expect(await text(n3, "/v1/events")).toMatch(/"state-differs".*"minority":\["n3"\][^]*"state-repaired"/);
    expect((await carillon(n1, "doctor")).stdout).toContain(
      "n3 diverged from the majority and has repaired itself",
    );
  },
  120_000,
);

test(
  "nodes removed by a forced recovery serve nothing when they return, although they form the old quorum",
  async () => {
    await using cluster = await RealCluster.start();
    const [n1, ...lost] = cluster.nodes as [RealNode, RealNode, RealNode];
    await put(n1, "key", "before");
    await Promise.all(lost.map((node) => node.kill()));
    await until(
      "they are missed",
      async () => (await carillon(n1, "recover")).stderr.includes("--lose n2,n3 "),
    );
    await succeed(n1, "recover --lose n2,n3");
    await put(n1, "key", "after");
    for (const node of lost) {
      node.start();
    }
    for (const node of lost) {
      await until(`${node.name} knows`, async () => (await text(node, "/readyz")).includes("removed"));
    }
    for (const node of lost) {
      const response = await fetch(`${node.url}/v1/kv/key`, { method: "PUT", body: "split" });
      expect([response.status, await response.json()]).toMatchObject([503, { outcome: "none" }]);
      expect(await ownCopy(node, "key")).toBeNull();
    }
    expect(await ownCopy(n1, "key")).toBe("after");
  },
  60_000,
);
