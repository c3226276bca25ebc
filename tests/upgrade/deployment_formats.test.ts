/** Reads the files that rollouts of 0.3.0 keep in a deployment directory, and on its machines. */
import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { rebuiltIn } from "../../edge/cli/deploy/added.ts";
import type { DeployNode, Plan } from "../../edge/cli/deploy/platform.ts";
import { dataPath } from "../../edge/cli/deploy/systemd.ts";
import { Directory } from "../../edge/cli/rollout/directory.ts";
import { Seen } from "../../edge/cli/rollout/seen.ts";
import { SystemdDriver } from "../../edge/cli/rollout/systemd.ts";
import { Workspace } from "../../edge/cli/rollout/workspace.ts";

const path = join(import.meta.dir, "../data/deployment_0.3.0");

test("the nodes that a restore has rebuilt", () => {
  const text = readFileSync(join(path, "added.toml"), "utf8");
  expect(rebuiltIn({ path, text })).toEqual(["sin-1", "sin-2"]);
});

test("the roles that an interrupted restore has yet to set", async () => {
  expect(await Directory.prototype.savedRoles.call({ path } as Directory)).toEqual([[
    ...["audit", "--acceptors", "fra-1,iad-1,sin-1", "--learners", "fra-1,iad-1,sin-1,sin-2"],
    ...["--q1", "2", "--q2", "2"],
  ]]);
});

test("the versions that a copy has seen", async () => {
  const seen = await Seen.in(new Workspace(path, {} as Plan));
  const follows = (digest: string) => seen.follows("secrets/token", { digest }, undefined, null);
  expect(await follows("2d711642b726b04401627ca9fbac32f5c8530fb1903cc4db02258717921a4881")).toBe(true);
  expect(await follows("0".repeat(64))).toBe(false);
});

test("what systemd has started a node with, so that it is not restarted", async () => {
  const plain = { name: "fra-2-a", link: "fra-2:4101", http: "http://fra-2:4100" };
  const own = { name: "fra-2-b", link: "fra-2:4111", http: "http://fra-2:4110", zone: "z1", host: "fra-2" };
  const sharing = { ...plain, host: "fra-2" };
  const workspace = {
    plan: { nodes: [sharing, own], listen: { host: "::", port: 4100 }, isTls: false },
    digestOf: () => "2d711642b726b04401627ca9fbac32f5c8530fb1903cc4db02258717921a4881",
    runFor(_: null, command: (connection: object) => string[]) {
      // The fixture needs no root.
      const script = `id() { echo 0; }; ${command({}).at(-1)!.replaceAll(dataPath, ".")}`;
      const { exitCode, stdout } = Bun.spawnSync(["sh", "-c", script], { cwd: path });
      return { code: exitCode, stdout: String(stdout), stderr: "" };
    },
  };
  const driver = new SystemdDriver(workspace as unknown as Workspace, true);
  // fra-2-a has no such file, as after a start by 0.2.0.
  const nodes = [own, { ...own, zone: "z2" }, plain, sharing] as DeployNode[];
  expect(await Promise.all(nodes.map((node) => driver.isCurrent(node)))).toEqual([
    true,
    false,
    true,
    false,
  ]);
});
