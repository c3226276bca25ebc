/** Three nodes, of which one has a small file system. */
import { expect } from "bun:test";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { openNode } from "../../edge/node/open.ts";
import { defaultCheckpointLimits } from "../../edge/storage/checkpoints/limits.ts";
import { freePorts } from "../harness/ports.ts";
import { again } from "../edge/storage/checkpoints/kit.ts";
import { newKeyRing } from "../harness/node_keys.ts";
import { RealCluster, type RealNode, sourceCommand } from "../harness/real_cluster.ts";
import { testedBinary } from "../harness/tested_binary.ts";
import { mountSmall, unmount, withMounts } from "../harness/small_mount.ts";
import { until } from "../harness/until.ts";
import { runtime } from "#runtime";

/** Retries the request while it is refused for a temporary reason. */
function answered(url: string, init: RequestInit = {}): Promise<Response> {
  return until(`${url} is not refused`, async () => {
    const response = await fetch(url, init);
    if (![429, 503].includes(response.status)) return response;
    await response.arrayBuffer();
    return null;
  }, 60_000);
}

withMounts(
  "a node with a full disk answers reads and deletions through a peer, and recovers automatically",
  async () => {
    await using cluster = await RealCluster.start({
      command: testedBinary ?? sourceCommand,
      beforeStart: (nodes) => Promise.resolve(mountSmall(nodes[2]!.directory, 128)),
    });
    const [n1, , n3] = cluster.nodes as [RealNode, RealNode, RealNode];
    try {
      await answered(`${n1.url}/v1/logs/events`, { method: "PUT" });
      const body = new Uint8Array(1_000_000);
      for (let n = 0; n < 130; n++) {
        expect((await answered(`${n1.url}/v1/kv/large/${n}`, { method: "PUT", body })).ok).toBe(true);
      }
      await answered(`${n1.url}/v1/kv/small/a`, { method: "PUT", body: "newest" });
      await answered(`${n1.url}/v1/logs/events/records`, { method: "POST", body: "newest" });
      // On a busy machine, n3 is still catching up, and its checkpoints make room again for a moment. A request that it
      // begins then is not forwarded: see the finding `full-node-times-out-begun-requests`.
      let followedAt = performance.now();
      await until("n3 stays left behind", async () => {
        const probe = await fetch(`${n3.url}/v1/kv/probe?timeout=1s`, { method: "PUT", body: "" });
        if (!(await probe.text()).includes("have continued without it")) followedAt = performance.now();
        return performance.now() - followedAt > defaultCheckpointLimits.reclaimMs;
      });
      for (const path of ["/v1/kv/small/a", "/v1/kv?prefix=small/", "/v1/logs/events/records"]) {
        const response = await fetch(n3.url + path);
        expect([response.status, response.headers.get("carillon-via")]).toEqual([200, "n3"]);
        expect(await response.text()).toContain("newest");
      }
      expect((await fetch(`${n3.url}/v1/kv/small/a?consistency=local`)).status).toBe(404);
      const refused = await fetch(`${n3.url}/v1/kv/small/b`, { method: "PUT", body: "b" });
      expect(await refused.json()).toMatchObject({ code: "disk-full", outcome: "none" });

      expect((await fetch(`${n3.url}/v1/kv?prefix=large/`, { method: "DELETE" })).status).toBe(200);
      expect((await answered(`${n3.url}/v1/kv/small/b`, { method: "PUT", body: "b" })).status).toBe(201);
      // A peer may have served that write while n3 was still catching up.
      const local = async () => (await fetch(`${n3.url}/v1/kv/small/a?consistency=local`)).text();
      await until("n3 has the key itself", async () => await local() === "newest", 30_000);
    } finally {
      await n3.kill();
      unmount(n3.directory);
    }
  },
);

withMounts(
  "an embedded node with a full disk reads through a peer without an HTTP port",
  async () => {
    const directory = mkdtempSync(join(tmpdir(), "carillon-full-"));
    const names = ["n1", "n2", "n3"];
    const ports = await freePorts(3);
    const { keys, privateKeyOf } = newKeyRing(names);
    const topology = { nodes: names.map((name, index) => ({ name, link: `127.0.0.1:${ports[index]}` })) };
    mountSmall(join(directory, "n3"), 72);
    const nodes = await Promise.all(names.map((self) =>
      openNode({
        data: join(directory, self),
        topology,
        self,
        keys,
        privateKey: privateKeyOf(self),
        token: "secret",
      }, runtime)
    ));
    try {
      const [n1, n3] = [nodes[0]!, nodes[2]!];
      await again(() => n1.log("events").create());
      // JSON would escape a control character as six bytes, and a page would take most of its timeout.
      const large = new Uint8Array(1_000_000).fill(0x78);
      for (let n = 0; n < 70; n++) await again(() => n1.kv.put(`large/${n}`, large));
      await again(() => n1.kv.put("small", "newest"));
      await again(() => n1.log("events").append("first"));

      expect((await n3.kv.get("small"))!.text()).toBe("newest");
      expect(await n3.kv.get("small", { consistency: "local" })).toBeNull();
      expect(await n3.kv.get("none")).toBeNull();
      // The three nodes share one thread, so on a busy machine a peer that encodes these pages can seem silent.
      const listed = await again(() => Array.fromAsync(n3.kv.list({ prefix: "large/6" })));
      expect(listed.map((entry) => Buffer.compare(entry.bytes(), large))).toEqual(Array(11).fill(0));
      expect((await n3.logs()).map(({ name, next }) => [name, next])).toEqual([["events", 1]]);
      const waiting = n3.log("events").read({ from: 1, waitMs: 30_000 });
      await again(() => n1.log("events").append("second"));
      expect((await waiting).records.map((record) => record.text())).toEqual(["second"]);
      await expect(n3.log("none").info()).rejects.toMatchObject({ code: "not-found" });
      for (const path of ["/v1/kv/small", "/v1/kv?prefix=small", "/v1/logs/events/records"]) {
        const response = await n3.fetch(
          new Request(`http://localhost${path}`, { headers: { authorization: "Bearer secret" } }),
        );
        expect([response.status, await response.text()]).toEqual([
          200,
          expect.stringMatching(/newest|second/),
        ]);
      }
    } finally {
      await Promise.all(nodes.map((node) => node.close()));
      unmount(join(directory, "n3"));
      rmSync(directory, { recursive: true, force: true });
    }
  },
);
