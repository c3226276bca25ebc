/** Reads the files that rollouts of 0.3.0 to 0.5.0 keep in a deployment directory, and on its machines. */
import { expect, test } from "bun:test";
import { cpSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { extended, rebuiltIn } from "../../edge/cli/deploy/added.ts";
import type { Cluster } from "../../edge/cli/deploy/cluster.ts";
import type { DeployNode, Plan } from "../../edge/cli/deploy/platform.ts";
import { Regeneration } from "../../edge/cli/deploy/regeneration.ts";
import { dataPath } from "../../edge/cli/deploy/systemd.ts";
import { Directory } from "../../edge/cli/rollout/directory.ts";
import { layoutIn } from "../../edge/cli/rollout/file_layout.ts";
import { locationIn } from "../../edge/cli/rollout/location.ts";
import { Seen } from "../../edge/cli/rollout/seen.ts";
import { putDropIns, SystemdDriver } from "../../edge/cli/rollout/systemd.ts";
import { installedOn, textOf } from "../../edge/cli/rollout/versions.ts";
import { Workspace } from "../../edge/cli/rollout/workspace.ts";

const path = join(import.meta.dir, "../data/deployment_0.3.0");

test("the nodes that a restore has rebuilt", () => {
  const text = readFileSync(join(path, "added.toml"), "utf8");
  expect(rebuiltIn({ path, text })).toEqual(["sin-1", "sin-2"]);
});

test("the nodes that a rollout has removed", () => {
  const text = readFileSync(join(path, "../deployment_0.4.0/added.toml"), "utf8");
  const cluster = { nodes: [{ name: "fra-1" }, { name: "fra-2" }], regions: [], tls: { files: null } };
  expect(extended(cluster as unknown as Cluster, { path, text }).nodes.map(({ name }) => name)).toEqual([
    "fra-2",
    "fra-5",
  ]);
});

test("the earlier layouts in a receipt", () => {
  const files = new Map([["receipt", readFileSync(join(path, "../deployment_0.4.0/receipt"))]]);
  const { applied, ignored } = installedOn({} as DeployNode, files, new Map()).receipt!;
  expect([applied, ignored].map((texts) => layoutIn(texts!)!.regions[0]!.policy.shards)).toEqual([2, 1]);
});

test("the location of a cluster, and the fingerprints of generated files", async () => {
  const directory = join(path, "../deployment_0.5.0");
  const text = readFileSync(join(directory, "location.json"), "utf8");
  expect(locationIn(text, "57211ca67b38aaabf345b4cdb18c3b61")).toMatchObject({
    ids: ["94786bf9-16b6-4a60-9717-41af3483efd4/carillon"],
    storage: { n1: "/srv/n1", n3: "volume carillon_n3" },
  });
  const files = { "cli.sh": "first\nnew\nthird\nfourth\n" };
  const regeneration = await Regeneration.of(directory);
  expect(await regeneration.notes(files, files, {} as Plan)).toEqual([expect.stringMatching(/:\n +- mine$/)]);
});

test("the operator's overrides in a receipt", () => {
  const files = new Map([["receipt", readFileSync(join(path, "../deployment_0.5.0/receipt"))]]);
  const { receipt, recorded } = installedOn({} as DeployNode, files, new Map());
  expect([receipt!.hasOverrides, textOf(recorded.get("carillon@.service.d/mine.conf")?.content)]).toEqual([
    true,
    "[Service]\nNice=1\n",
  ]);
});

test("the drop-ins that rollouts have installed, so that only those are removed", () => {
  const cwd = mkdtempSync(join(tmpdir(), "carillon-drop-ins-"));
  try {
    cpSync(join(path, "../deployment_0.5.0/.started"), join(cwd, ".started"), { recursive: true });
    const installed = join(cwd, "units/carillon@.service.d");
    mkdirSync(installed, { recursive: true });
    for (const name of ["admin.conf", "mine.conf", "other.conf"]) writeFileSync(join(installed, name), "");
    const script = putDropIns([]).join("\n").replaceAll(dataPath, ".").replaceAll(
      "/etc/systemd/system",
      "units",
    );
    Bun.spawnSync(["sh", "-ec", script], { cwd });
    expect(readdirSync(installed)).toEqual(["admin.conf"]);
  } finally {
    rmSync(cwd, { recursive: true });
  }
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
    directory: path,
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
