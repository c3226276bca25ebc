/** carillon deploy: which deployments get shards, and several nodes on a machine. */
import { afterAll, expect, test } from "bun:test";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import type { Call } from "../../../../edge/cli/command.ts";
import { loadAsNode } from "../../../../edge/cli/deploy/cluster.ts";
import { unitLinesOf } from "../../../../edge/cli/deploy/machines.ts";
import type { DeployNode, Plan } from "../../../../edge/cli/deploy/platform.ts";
import { nodesCalled } from "../../../../edge/cli/rollout.ts";
import { Directory } from "../../../../edge/cli/rollout/directory.ts";
import { runProgram } from "../../../harness/program.ts";
import { onVirtualTime } from "../../../harness/virtual_time.ts";
import { deployment, filesIn, newFolder } from "./kit.ts";

onVirtualTime();

const root = newFolder();
afterAll(() => rmSync(root, { recursive: true, force: true }));

const folder = (): string => mkdtempSync(join(root, "in-"));
const deploy = (cwd: string, words: string) => deployment(cwd, `${words} --no-tls --out d`.split(" "));
const read = (cwd: string, name: string): string => readFileSync(join(cwd, "d", name), "utf8");
const configIn = (cwd: string) => loadAsNode({ path: "carillon.toml", text: read(cwd, "carillon.toml") });
const fra = "--regions fra --nodes-per-region 3";

test("each node of a machine gets its ports, the machine's host and a share of its memory", async () => {
  const cwd = folder();
  const { notes, urls } = await deploy(cwd, `systemd ${fra} --nodes-per-machine 2`);
  expect([notes, urls]).toEqual([
    [],
    [4100, 4110].flatMap((port) => [1, 2, 3].map((machine) => `http://fra-${machine}:${port}`)),
  ]);
  const { topology, http } = configIn(cwd);
  const nodes = topology.nodes as DeployNode[];
  expect(topology.regions).toMatchObject([{ name: "fra", shards: "auto" }]);
  expect(nodes[4]).toEqual(
    { name: "fra-2-b", region: "fra", host: "fra-2", link: "fra-2:4111", http: "http://fra-2:4110" },
  );
  const host = "Environment=CARILLON_NODE_HOST=fra-2";
  const plan = { nodes, listen: http, isTls: false } as unknown as Plan;
  expect([nodes[1]!, nodes[4]!].map((node) => unitLinesOf(node, plan))).toEqual([
    [host, "MemoryMax=45%"],
    [host, "Environment=CARILLON_LISTEN_HTTP=[::]:4110", "MemoryMax=45%"],
  ]);
  expect(unitLinesOf(nodes[1]!, { ...plan, memoryMb: 512 })).toEqual([host]);

  const before = filesIn(cwd);
  expect((await deploy(cwd, "systemd --force")).notes).toEqual([]);
  expect(filesIn(cwd)).toEqual(before);

  await deploy(cwd, "systemd --add-region syd --nodes x,y,z --nodes-per-machine 3");
  expect(read(cwd, "added.toml")).toContain('name = "z-c"\nregion = "syd"\nhost = "z"\nlink = "z:4121"\n');
  expect(read(cwd, "carillon.toml")).toBe(before["d/carillon.toml"]!);

  // On another platform, these are not the nodes' machines.
  await deployment(cwd, ["compose", "--config", "d/carillon.toml"]);
  expect(filesIn(cwd)["deploy/compose/carillon.toml"]).not.toContain("host =");
});

test("a node that moves takes the host of its new machine, and a repeated command still finds it", async () => {
  const cwd = folder();
  await deploy(cwd, `systemd ${fra} --nodes-per-machine 2`);
  const call = { text: () => join(cwd, "d"), system: { isTerminal: () => false } } as unknown as Call;
  const move = async (name: string, to: string): Promise<void> => {
    const directory = await Directory.of(call);
    await (await directory.moving(directory.nodes.find((node) => node.name === name)!, to))
      .apply();
  };
  for (const name of ["fra-1-a", "fra-1-b"]) await move(name, "new");
  await move("fra-2-a", "other");
  await move("fra-3-b", "other");
  await move("fra-3-a", "fd00::5");
  const directory = await Directory.of(call);
  expect(directory.nodes.map(({ host, link }) => `${host} ${link}`)).toEqual(
    [
      "new new:4101",
      "other other:4101",
      "fd00--5 [fd00::5]:4101",
      "new new:4111",
      "fra-2 fra-2:4111",
      "other other:4111",
    ],
  );
  expect(["fra-1", "new", "fra-1-b"].map((name) => nodesCalled(call, directory, name, "new").length)).toEqual(
    [
      2,
      2,
      1,
    ],
  );
});

test("machines without a region are in the region local", async () => {
  const cwd = folder();
  await deploy(cwd, "systemd --nodes a,b,c --nodes-per-machine 2");
  const { nodes, regions } = configIn(cwd).topology;
  expect([nodes.map(({ name }) => name).join(), regions])
    .toMatchObject(["a-a,b-a,c-a,a-b,b-b,c-b", [{ name: "local", shards: "auto" }]]);
});

test("pods of a region with shards learn their host and zone", async () => {
  const cwd = folder();
  await deploy(cwd, `kubernetes ${fra}`);
  expect(read(cwd, "nodes.yaml")).toMatch(/CARILLON_NODE_HOST\n.*spec\.nodeName[^]*CARILLON_NODE_ZONE/);
});

test("a deployment without shards gets none from a rerun or an added region", async () => {
  const cwd = folder();
  await deploy(cwd, `kubernetes ${fra} --shards off`);
  await deploy(cwd, "kubernetes --force");
  await deploy(cwd, "kubernetes --add-region syd");
  expect(["carillon.toml", "added.toml", "nodes.yaml"].map((name) => read(cwd, name)).join())
    .not.toMatch(/shards|NODE_HOST/);
});

test.each([
  [`compose ${fra}`, "--nodes-per-region 6"],
  [`fly ${fra}`, "--nodes-per-region 6"],
  [`kubernetes ${fra}`, "spreads the pods"],
  [`docker ${fra}`, "carillon deploy systemd"],
  ["systemd --nodes a,b", "needs 3 machines in local"],
  [`systemd ${fra} --shards off`, "needs shards"],
])("%s refuses --nodes-per-machine, and says what to do", async (words, advice) => {
  const cwd = folder();
  const { code, stderr } = await runProgram(`deploy ${words} --nodes-per-machine 2`.split(" "), { cwd });
  expect([code, stderr, filesIn(cwd)]).toEqual([2, expect.stringContaining(advice), {}]);
});
