/** Regions on real processes, set up with the commands that an operator would type. */
import { expect, test } from "bun:test";
import { readdirSync, readFileSync, statSync } from "node:fs";
import { join } from "node:path";
import type { RegionConfig } from "../../../mod.ts";
import { parseCluster } from "../../../edge/cluster/regions/input.ts";
import { loadConfig } from "../../../edge/config.ts";
import { carillon, clusterConfig, newMachine, paste, put, succeed } from "../../harness/operator.ts";
import { RealCluster, type RealNode } from "../../harness/real_cluster.ts";
import { elapse, until } from "../../harness/until.ts";

/** Writes through `node` until it is stopped, and then checks that no request failed and no write was lost. */
function load(node: RealNode, prefixes: readonly string[]): () => Promise<void> {
  const last = new Map<string, string>();
  let isRunning = true;
  const running = (async () => {
    for (let round = 0; isRunning; round++) {
      for (const prefix of prefixes) {
        const [key, value] = [`${prefix}${node.name}-${round % 5}`, `${prefix}marker-${round}`];
        await put(node, key, value);
        last.set(key, value);
      }
      await elapse(40, "the load leaves CPU time for the nodes that join");
    }
  })().then(() => null, (error: Error) => error);
  return async () => {
    isRunning = false;
    expect(await running).toBeNull();
    expect(last.size).toBe(5 * prefixes.length);
    for (const [key, value] of last) {
      expect(await (await fetch(`${node.url}/v1/kv/${key}`)).text()).toBe(value);
    }
  };
}

function stores({ directory }: RealNode, text: string): boolean {
  return readdirSync(directory, { recursive: true, encoding: "utf8" }).map((file) => join(directory, file))
    .some((path) => statSync(path, { throwIfNoEntry: false })?.isFile() && readFileSync(path).includes(text));
}

async function regionsAt(node: RealNode): Promise<Record<string, RegionConfig>> {
  const regions = JSON.parse(await succeed(node, "regions ls --json")) as RegionConfig[];
  return Object.fromEntries(regions.map((region) => [region.name, region]));
}

test("five commands add a fourth region to a loaded cluster, and no request fails", async () => {
  await using cluster = await RealCluster.start({
    regions: ["fra", "iad", "sin"],
    groups: ["[regions.fra]", "[regions.iad]", "[regions.sin]"],
  });
  const [fra, iad, sin] = cluster.nodes as [RealNode, RealNode, RealNode];
  const stops = [load(fra, ["fra/", "syd/"]), load(iad, ["iad/"]), load(sin, ["sin/", "syd/"])];
  const syd: RealNode[] = [];
  for (const name of ["syd-1", "syd-2", "syd-3"]) syd.push(await newMachine(cluster, name));

  const addresses = `--link ${syd.map(({ linkPort }) => `127.0.0.1:${linkPort}`)} --http ${
    syd.map(({ url }) => url)
  }`;
  const printed = (await succeed(iad, `nodes invite syd-1 syd-2 syd-3 --region syd ${addresses}`)).trim()
    .split("\n");
  for (const [index, node] of syd.entries()) paste(printed[index]!, node);
  expect(await succeed(iad, "regions add syd")).toContain(
    "it owns syd/*, survives 1 node, and is stored in syd",
  );

  expect(await succeed(iad, "regions add syd")).toContain("it owns syd/*");
  await Promise.all(syd.map((node) => node.ready()));
  for (let index = 0; index < 200; index++) await put(syd[0]!, `tenant/42/${index}`, "far");
  expect((await carillon(fra, "doctor")).stdout).toContain("carillon keys move syd --prefix tenant/42/\n");
  await succeed(fra, "keys move syd --prefix tenant/42/");
  for (const stop of stops) await stop();
  expect((await regionsAt(sin))["syd"]).toMatchObject({
    keys: [{ from: "syd/", to: "syd0" }, { from: "tenant/42/", to: "tenant/420" }],
    survives: { nodes: 1, region: false },
    storedIn: ["syd"],
  });
  expect(stores(iad, "iad/marker")).toBe(true);
  const markers = ["fra/marker", "iad/marker", "sin/marker"];
  expect(syd.flatMap((node) => markers.filter((marker) => stores(node, marker)))).toEqual([]);

  const text = await succeed(fra, "config export");
  const sources = { environment: {}, flags: new Map(), hostName: fra.name, readSecret: () => "" };
  const exported = parseCluster(loadConfig({ ...sources, file: { path: "carillon.toml", text } }).topology);
  expect(exported.regions).toHaveLength(4);
  expect(exported.groups.map(({ keys }) => keys)).toEqual(
    (await clusterConfig(fra)).groups.map(({ keys }) => keys),
  );
}, 180_000);

test("measured round trips decide where the votes of a region go", async () => {
  await using cluster = await RealCluster.start({
    nodes: 4,
    regions: ["a", "b", "c", "d"],
    groups: ['[regions.a]\nsurvive = "region"', "[regions.b]", "[regions.c]", "[regions.d]"],
    delays: new Map([["a-b", 200]]),
  });
  const [a] = cluster.nodes as [RealNode];
  const acceptors = async (): Promise<string> => (await clusterConfig(a)).groups[0]!.acceptors.join();
  expect(await acceptors()).toBe("n1,n2,n3");
  // The file applies until the first change.
  await succeed(a, "regions set b --replicas c");
  await until("the far region has lost its vote", async () => await acceptors() === "n1,n3,n4", 150_000);

  await cluster.nodes[3]!.kill();
  await until(
    "recover names the group that has no copy left",
    async () =>
      (await carillon(a, "recover")).stderr.includes("no other node has a copy of group d. Start one of n4"),
  );
}, 180_000);

test("one group becomes regions, which follow their policies, and one of them is removed", async () => {
  await using cluster = await RealCluster.start({ nodes: 4, regions: ["fra", "fra", "iad", "sin"] });
  const [fra, second, iad, sin] = cluster.nodes as [RealNode, RealNode, RealNode, RealNode];
  const stop = load(iad, ["sin/", "other/"]);
  await succeed(fra, "regions add fra --group main --survive region");
  await succeed(fra, "regions add sin");
  expect(await succeed(iad, "regions set sin --replicas iad")).toContain("is stored in sin, iad");
  expect(await succeed(iad, "regions set sin --replicas home")).toEndWith("is stored in sin\n");
  expect((await carillon(fra, "groups set sin --acceptors n1")).stderr).toContain('belongs to region "sin"');
  expect((await carillon(fra, `nodes remove ${sin.name}`)).stderr).toContain("carillon regions remove sin");
  await succeed(fra, `nodes drain ${fra.name}`);
  expect((await clusterConfig(fra)).groups[0]!.acceptors).toEqual([second.name, iad.name, sin.name]);
  expect(await succeed(second, "regions remove sin --to fra")).toBe("Removed region sin\n");
  await succeed(second, `nodes remove ${sin.name}`);
  await stop();
  await until("the removed node has exited", () => !sin.running);
  expect(await succeed(second, "regions ls")).toBe(
    "fra\t2\tmain\tregion, home\ta local round trip\tno failure\tfra iad\tall keys\ta local round trip\niad\t1\t\t\t\t\t\t\t\n",
  );
  expect((await carillon(second, "doctor")).stdout).toContain(
    "is set to survive the loss of a region, but would not",
  );
}, 180_000);
