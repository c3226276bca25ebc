/** The files of a deployment whose machines change, on each platform. */
import { afterAll, expect, test } from "bun:test";
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { Call } from "../../../../edge/cli/command.ts";
import { platforms } from "../../../../edge/cli/deploy.ts";
import { unitLinesOf } from "../../../../edge/cli/deploy/machines.ts";
import {
  type NewMachines,
  nodesForMachines,
  nodesNamed,
  nodesPerMachine,
  type Resizing,
} from "../../../../edge/cli/deploy/resizing.ts";
import { Directory } from "../../../../edge/cli/rollout/directory.ts";
import { hasLaterCertificate } from "../../../../edge/cli/rollout/ledger.ts";
import { resizedFiles } from "../../../../edge/cli/rollout/resized_files.ts";
import { bytesOf, installedOn } from "../../../../edge/cli/rollout/versions.ts";
import { Workspace } from "../../../../edge/cli/rollout/workspace.ts";
import { slow } from "../../../harness/slow.ts";
import { elapse } from "../../../harness/until.ts";
import { onVirtualTime } from "../../../harness/virtual_time.ts";
import { deployment, filesIn, newFolder } from "../deploy/kit.ts";

onVirtualTime();

const root = newFolder();
afterAll(() => rmSync(root, { recursive: true, force: true }));

async function generated(platform: string, flags: string = "") {
  const path = mkdtempSync(join(root, "in-"));
  const deploy = (words: string = "") =>
    deployment(root, `${platform} --out ${path} ${words}`.trim().split(" "));
  await deploy(`--regions fra --nodes-per-region 3 ${flags}`);
  const open = () =>
    Directory.of({ text: () => path, system: { isTerminal: () => false } } as unknown as Call);
  const resize = async (plan: (directory: Directory) => Partial<Resizing>): Promise<Directory> => {
    const directory = await open();
    await (await resizedFiles(directory, { added: [], removed: [], ...plan(directory) }))({ say() {} });
    return await open();
  };
  const read = (name: string): string => readFileSync(join(path, name), "utf8");
  return {
    path,
    deploy,
    open,
    read,
    edit: (name: string, change: (text: string) => string) =>
      writeFileSync(join(path, name), change(read(name))),
    add: (name: string, more: Partial<NewMachines> = {}) =>
      resize(({ source }) => ({
        added: nodesForMachines(source, platforms[platform]!, { names: [name], ...more }),
      })),
    remove: (name: string) => resize(({ nodes }) => ({ removed: nodesNamed(nodes, name) })),
    each: (count: number) => resize(({ source, nodes }) => nodesPerMachine(source, nodes, count)),
  };
}

const on = ({ nodes, plan }: Directory, machine: string): string[] =>
  nodesNamed(nodes, machine).map((node) =>
    [node.name, node.http, ...unitLinesOf(node, plan).slice(-1)].join(" ")
  );

slow.test("ports, memory shares, certificates and scrape targets follow the number of nodes", async () => {
  const files = await generated("systemd");
  const first = ["carillon.toml", "prometheus.yml"].map(files.read);
  expect(on(await files.each(2), "fra-2")).toEqual([
    "fra-2 https://fra-2:4100 MemoryMax=45%",
    "fra-2-b https://fra-2:4110 MemoryMax=45%",
  ]);
  expect(files.read("secrets/tls/fra-2-b.crt")).toBe(files.read("secrets/tls/fra-2.crt"));
  await files.add("fra-4");
  expect(on(await files.add("fra-4"), "fra-4")).toEqual([
    "fra-4-a https://fra-4:4100 MemoryMax=45%",
    "fra-4-b https://fra-4:4110 MemoryMax=45%",
  ]);
  // It would refuse files that differ from its own.
  await files.deploy();
  await files.remove("fra-4");
  expect(on(await files.each(1), "fra-2")).toEqual(["fra-2 https://fra-2:4100"]);
  expect(["carillon.toml", "prometheus.yml"].map(files.read)).toEqual(first);
  expect(on(await files.add("fra-4", { zone: "z" }), "fra-4")).toEqual([
    "fra-4 https://fra-4:4100 Environment=CARILLON_NODE_ZONE=z",
  ]);
  await expect(files.add("fra-5")).rejects.toThrow("add --zone");
});

slow.test("a removed node of the configuration returns by invitation, and a new cluster does not wait for one", async () => {
  const files = await generated("systemd", "--nodes-per-machine 2");
  await files.each(1);
  expect((await files.each(2)).rebuilt).toEqual(["fra-1-b", "fra-2-b", "fra-3-b"]);
  await files.each(1);
  await files.add("fra-4");
  await (await files.remove("fra-1")).refound();
  const directory = await files.open();
  expect(directory.source.listed!.map(({ name }) => name)).toEqual(["fra-4", "fra-2-a", "fra-3-a"]);
  expect(files.read("secrets/fra-4.key")).toBe(files.read("secrets/fra-1-a.key"));
});

test("a node can move to the address of a removed one", async () => {
  const files = await generated("docker");
  const directory = await files.remove("fra-1");
  await (await directory.moving(directory.nodes[0]!, "fra-1")).apply();
  expect(on(await files.open(), "fra-2")).toEqual([
    "fra-2 https://fra-1:4100 Environment=CARILLON_NODE_HOST=fra-1",
  ]);
});

test("the certificate of a node whose entry was deleted is no colleague's renewal", async () => {
  const files = await generated("systemd");
  await elapse(5_000, "the next certificate is newer, on virtual time");
  await files.add("fra-4");
  files.edit("added.toml", () => "");
  const { nodes, plan } = await files.open();
  const served = new Map([["secrets/tls/fra-1.crt", bytesOf(files.read("secrets/tls/fra-4.crt"))]]);
  const isLater = () =>
    hasLaterCertificate(installedOn(nodes[0]!, served, new Map()), new Workspace(files.path, plan));
  expect(await isLater()).toBe(false);
  rmSync(join(files.path, "secrets/tls/fra-4.crt"));
  expect(await isLater()).toBe(true);
});

test("Compose keeps its edits, its ports, and one service that builds", async () => {
  const files = await generated("compose");
  files.edit("compose.yaml", (text) => text.replace("unless-stopped", "always"));
  await files.add("fra-4");
  await files.remove("fra-1");
  const edited = Bun.YAML.parse(files.read("compose.yaml"));
  expect(edited).toMatchObject({ services: { "fra-2": { build: ".", ports: ["127.0.0.1:4110:4100"] } } });
  await files.deploy("--force");
  expect(edited).toEqual(Bun.YAML.parse(files.read("compose.yaml").replace("unless-stopped", "always")));
});

test("the edits for a removed node are kept, and its override no longer applies", async () => {
  const files = await generated("compose");
  files.edit("compose.yaml", (text) => text.replace("  fra-3:\n    <<: *node\n", "$&    cpus: 7\n"));
  writeFileSync(join(files.path, "compose.override.yaml"), "services:\n  fra-3:\n    cpuset: '1'\n");
  await files.remove("fra-3");
  expect(files.read("compose.override.yaml")).toBe("services: {}\n#   fra-3:\n#     cpuset: '1'\n");
  expect(Object.values(filesIn(join(files.path, ".rollout"))).join()).toContain("cpus: 7");
});

test("a StatefulSet grows and shrinks at its end, and keeps its edits", async () => {
  const files = await generated("kubernetes");
  files.edit("nodes.yaml", (text) => `${text}# mine\n`);
  const first = files.read("nodes.yaml");
  await expect(files.add("fra-4")).rejects.toThrow("the next node of fra is carillon-fra-3");
  await files.add("carillon-fra-3");
  expect(files.read("nodes.yaml")).toBe(first.replace("replicas: 3", "replicas: 4"));
  await expect(files.remove("carillon-fra-1")).rejects.toThrow("only its last pod, carillon-fra-3");
  await files.remove("carillon-fra-3");
  expect(files.read("nodes.yaml")).toBe(first);
});

test("each node on Fly has its file", async () => {
  const files = await generated("fly");
  await files.add("fra-4");
  await files.remove("fra-1");
  expect(["fra-1", "fra-4"].map((name) => existsSync(join(files.path, `${name}.toml`)))).toEqual([
    false,
    true,
  ]);
  await files.deploy();
});

test("an added region inherits from the files, also when it returns", async () => {
  const files = await generated("systemd");
  files.edit(
    "carillon.toml",
    (text) => text.replace('shards = "auto"', '$&\ntogether = ["t/*/"]\nspares = 1'),
  );
  for (let round = 0; round < 2; round++) await files.deploy("--add-region syd --nodes x");
  await files.remove("x");
  await files.deploy("--add-region syd --nodes x");
  const { regions, nodes } = await files.open();
  expect([regions[1], nodes[3]]).toMatchObject([{ together: ["t/*/"], spares: 1 }, { name: "x" }]);
});
