/** carillon deploy with regions: their groups, their placement, adding one, and what is warned of or refused. */
import { afterAll, describe, expect, test } from "bun:test";
import { appendFileSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { loadAsNode } from "../../../../edge/cli/deploy/cluster.ts";
import { parseCluster } from "../../../../edge/cluster/regions/input.ts";
import { runProgram } from "../../../harness/program.ts";
import { slow } from "../../../harness/slow.ts";
import { deployment, filesIn, newFolder } from "./kit.ts";
import { onVirtualTime } from "../../../harness/virtual_time.ts";

onVirtualTime();

const root = newFolder();
afterAll(() => rmSync(root, { recursive: true, force: true }));

const three = ["--name", "c", "--regions", "fra,iad,sin", "--nodes-per-region", "3"];
const folder = (): string => mkdtempSync(join(root, "in-"));

/** The regions of each group's acceptors and learners. */
function groupsIn(directory: string): Record<string, Record<"votes" | "replicas", string>> {
  const path = join(directory, "carillon.toml");
  const { nodes, groups } = parseCluster(loadAsNode({ path, text: readFileSync(path, "utf8") }).topology);
  const regions = (ids: readonly number[]): string[] =>
    ids.map((id) => nodes.find((node) => node.id === id)!.region);
  return Object.fromEntries(groups.map(({ name, acceptors, learners }) => [
    name,
    { votes: regions(acceptors).join(), replicas: [...new Set(regions(learners))].join() },
  ]));
}

test("--global and --local-reads reach the file, and a file's reach another deployment", async () => {
  const cwd = folder();
  await deployment(cwd, ["systemd", ...three, "--global", "flags/,users/", "--local-reads", "home"]);
  await deployment(cwd, ["compose", "--config", "deploy/systemd/carillon.toml"]);
  for (const platform of ["systemd", "compose"]) {
    const path = join(cwd, "deploy", platform, "carillon.toml");
    const { regions, global } = loadAsNode({ path, text: readFileSync(path, "utf8") }).topology;
    expect([global, regions!.map(({ localReads }) => localReads)])
      .toEqual([{ prefixes: ["flags/", "users/"] }, ["home", "home", "home"]]);
  }
  expect(groupsIn(join(cwd, "deploy", "systemd"))["global"])
    .toEqual({ votes: "fra,fra,iad,iad,sin", replicas: "fra,iad,sin" });
  await expect(deployment(folder(), ["systemd", "--regions", "fra,iad", "--global", "a/"])).rejects
    .toThrow("--global needs 3 regions");
  await expect(deployment(folder(), ["systemd", ...three, "--global", "a/*"])).rejects.toThrow(
    "needs no star",
  );
});

interface Manifest {
  readonly kind: string;
  readonly metadata: { readonly name: string };
  readonly spec: {
    readonly replicas: number;
    readonly selector: object;
    readonly template: {
      readonly metadata: { readonly labels: object };
      readonly spec: Record<string, unknown>;
    };
  };
}

function manifestsIn(directory: string, wanted: string): Record<string, Manifest["spec"]> {
  const all = Bun.YAML.parse(readFileSync(join(directory, "nodes.yaml"), "utf8")) as Manifest[];
  return Object.fromEntries(
    all.filter(({ kind }) => kind === wanted).map(({ metadata, spec }) => [metadata.name, spec]),
  );
}

describe.each([
  ["systemd", "https://fra-1:4100", 9],
  ["docker", "https://fra-1:4100", 9],
  ["compose", "https://localhost:4100", 9],
  ["kubernetes", "https://c-fra:4100", 3],
  ["fly", "https://c-fra-1.internal:4100", 9],
])("%s", (platform, firstUrl, count) => {
  slow.test("each region gets a group, and adding one leaves the configuration and the secrets alone", async () => {
    const cwd = folder();
    const directory = join(cwd, "deploy", platform);
    const image = platform === "kubernetes" ? ["--image", "a/b:1"] : [];
    const { commands, notes, urls } = await deployment(cwd, [platform, ...three, ...image]);
    expect([notes, urls[0], urls.length]).toEqual([[], firstUrl, count]);
    expect(commands.filter((line) => !line.startsWith("#")).length).toBeLessThanOrEqual(2);
    expect(commands.at(-1)).toBe(`sh deploy/${platform}/up.sh`);
    expect(groupsIn(directory)).toEqual({
      fra: { votes: "fra,fra,fra", replicas: "fra" },
      iad: { votes: "iad,iad,iad", replicas: "iad" },
      sin: { votes: "sin,sin,sin", replicas: "sin" },
    });

    appendFileSync(join(directory, ".gitignore"), "mine\n");
    appendFileSync(join(directory, "prometheus.yml"), "alerting: {}\n");
    const kept = Object.entries(filesIn(directory)).filter(([path]) =>
      /^(secrets\/|carillon\.toml|\.gitignore|kustomization)/.test(path)
    );
    const added = await deployment(cwd, [platform, "--add-region", "syd", "--survive", "region", ...image]);
    expect([added.commands, added.notes]).toEqual([[`sh deploy/${platform}/add-syd.sh`], []]);
    expect(added.urls).toEqual([...urls, ...Array(count / 3).fill(expect.any(String))]);
    const files = filesIn(directory);
    expect(files).toMatchObject(Object.fromEntries(kept));
    expect(Object.keys(files).filter((path) => /^secrets\/.*syd.*\.crt$/.test(path))).toHaveLength(3);
    expect(files["prometheus.yml"]).toMatch(/sin-\d\n(.*syd-\d\n){3}alerting: {}\n$/);
    expect(files["added.toml"]).toEndWith(
      '[regions."syd"]\nsurvive = "region"\nreplicas = "home"\nshards = "auto"\n',
    );
  });
});

test("--survive and --replicas apply to every region, and the last line is for clients", async () => {
  const cwd = folder();
  const policy = ["--survive", "region", "--replicas", "all", "--no-tls"];
  const { stderr } = await runProgram(["deploy", "kubernetes", ...three, ...policy], { cwd });
  expect(stderr).toEndWith("\nhttp://c-fra:4100,http://c-iad:4100,http://c-sin:4100\n");
  const directory = join(cwd, "deploy/kubernetes");
  expect(groupsIn(directory)["iad"]).toEqual({ votes: "iad,iad,fra,fra,sin", replicas: "fra,iad,sin" });

  const sets = manifestsIn(directory, "StatefulSet");
  expect(Object.keys(sets)).toEqual(["c-fra", "c-iad", "c-sin"]);
  const { replicas, selector, template } = sets["c-iad"]!;
  const matchLabels = { app: "c", "carillon/region": "iad" };
  expect([replicas, selector, template.metadata.labels]).toEqual([3, { matchLabels }, matchLabels]);
  expect(manifestsIn(directory, "Service")["c-iad"]!.selector).toEqual(matchLabels);
  const nodeSelectorTerms = ["region", "zone"].map((key) => ({
    matchExpressions: [{ key: `topology.kubernetes.io/${key}`, operator: "In", values: ["iad"] }],
  }));
  expect(template.spec).toMatchObject({
    affinity: { nodeAffinity: { requiredDuringSchedulingIgnoredDuringExecution: { nodeSelectorTerms } } },
    topologySpreadConstraints: [
      { topologyKey: "kubernetes.io/hostname", whenUnsatisfiable: "DoNotSchedule", labelSelector: selector },
      { topologyKey: "topology.kubernetes.io/zone", labelSelector: selector },
    ],
  });
});

test("one group across regions is warned of, and nothing regroups it or renames its pods", async () => {
  const cwd = folder();
  const directory = join(cwd, "deploy/kubernetes");
  const { notes } = await deployment(cwd, ["kubernetes", "--regions", "fra,fra,iad", "--no-tls"]);
  expect(notes).toEqual([
    expect.stringMatching(/^all 3 nodes vote in one group.* --regions fra,iad --nodes-per-region 3$/),
    expect.stringContaining("are only labels"),
  ]);
  const before = filesIn(directory);
  const refused = await runProgram(["deploy", "kubernetes", "--survive", "node", "--force"], { cwd });
  expect([refused.code, refused.stderr]).toEqual([2, expect.stringContaining("is for a new cluster")]);
  expect(filesIn(directory)).toEqual(before);

  // The pods that run keep their template, so they need no restart.
  const { template } = manifestsIn(directory, "StatefulSet")["carillon"]!;
  await deployment(cwd, ["kubernetes", "--add-region", "sin"]);
  expect(manifestsIn(directory, "StatefulSet")["carillon"]!.template).toEqual(template);

  // Like the export of a cluster that was converted while it ran.
  writeFileSync(join(cwd, "exported.toml"), `${before["carillon.toml"]}[regions.fra]\n[regions.iad]\n`);
  const again = await deployment(cwd, ["kubernetes", "--config", "exported.toml", "--force"]);
  expect(again.notes).toContainEqual(expect.stringMatching(/^the keys of fra, iad are unavailable while/));
  expect(Object.keys(manifestsIn(directory, "StatefulSet"))).toEqual(["carillon", "carillon-sin"]);
});

test("invalid layouts are refused before anything is written", async () => {
  const cwd = folder();
  const complaint = async (words: string): Promise<string> => {
    const before = filesIn(cwd);
    const { code, stderr } = await runProgram(["deploy", ...words.split(" ")], { cwd });
    expect([words, code, filesIn(cwd)]).toEqual([words, 2, before]);
    return stderr;
  };
  expect(await complaint("compose --nodes-per-region 3")).toContain("needs the regions");
  expect(await complaint("compose --regions a,a --nodes-per-region 3")).toContain("names a twice");
  expect(await complaint("docker --regions a,b --nodes-per-region 2 --nodes x,y")).toContain(
    "must list 4 names",
  );
  expect(await complaint("compose --regions a,b --survive region")).toContain("only with nodes in 3 regions");
  expect(await complaint("fly --add-region syd")).toContain("needs that file");
  await deployment(cwd, ["fly", "--survive", "region", "--no-tls"]);
  expect(await complaint("fly --add-region iad")).toContain("already has nodes in iad");
  expect(await complaint("fly --add-region syd --replicas nrt")).toContain('"nrt", which has no nodes');
});
