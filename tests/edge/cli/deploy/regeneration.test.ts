/** What `deploy --force` does with an operator's edits. */
import { afterAll, expect, test } from "bun:test";
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { imageOf, withImage } from "../../../../edge/cli/deploy/kustomization.ts";
import { withClusterId } from "../../../../edge/cli/rollout/cluster_id_line.ts";
import { slow } from "../../../harness/slow.ts";
import { onVirtualTime } from "../../../harness/virtual_time.ts";
import { deployment, filesIn, newFolder, severalOnLoopback } from "./kit.ts";

onVirtualTime();

const root = newFolder();
afterAll(() => rmSync(root, { recursive: true, force: true }));

async function generated(platform: string, flags: string = "") {
  const path = mkdtempSync(join(root, "in-"));
  const deploy = (words: string) => deployment(path, `${platform} --out . ${words}`.trim().split(" "));
  const read = (name: string): string => readFileSync(join(path, name), "utf8");
  await deploy(flags);
  return {
    path,
    read,
    // deno-lint-ignore no-explicit-any
    yaml: (name: string): any => Bun.YAML.parse(read(name)),
    edit(name: string, change: (text: string) => string): void {
      mkdirSync(dirname(join(path, name)), { recursive: true });
      writeFileSync(join(path, name), change(existsSync(join(path, name)) ? read(name) : ""));
    },
    /** Returns the lines of the notes that list edits. */
    force: async (words: string = ""): Promise<string[]> =>
      (await deploy(`--force ${words}`)).notes.flatMap((note) => note.split("\n    ").slice(1)),
  };
}

const savings: readonly (readonly [string, (text: string) => string])[] = [
  ["as it is", (text) => text],
  ["by a Windows editor", (text) => `\uFEFF${text.replaceAll("\n", "\r\n")}`],
  [
    "with a wider indentation",
    (text) => text.replace(/^ +/gm, "$&$&").replace(/^( *)- (?=\w+:( |$))/gm, "$1-   "),
  ],
];

slow.test.each(savings)(
  "Compose keeps its storage, and lists the other edits, saved %s",
  async (_, saved) => {
    const files = await generated("compose");
    files.edit("compose.yaml", (text) =>
      saved(
        text.replace("name: carillon", "name: live").replace("unless-stopped", "always")
          .replace(/volumes: \[.*n1.*/, "volumes:\n      # The fast disk\n      - /srv/n1:/var/lib/carillon")
          .replace(/ {2}n2:\n(?= {2}n3)/, "  n2:\n    external: true\n").replace("  read_only: true\n", "")
          .replace('NAME: "n3"\n', "$&      API_TOKEN: hush\n"),
      ));
    const before = files.read("compose.yaml");
    expect(await files.force()).toEqual([
      "- restart: always",
      "+ restart: unless-stopped",
      "- API_TOKEN: ***",
      "you had removed:",
      "+ read_only: true",
    ]);
    expect(files.yaml("compose.yaml")).toMatchObject({
      name: "live",
      services: { n1: { volumes: ["/srv/n1:/var/lib/carillon"] } },
      volumes: { n2: { external: true } },
    });
    expect(Object.values(filesIn(join(files.path, ".rollout")))).toContain(before);
    expect(await files.force()).toEqual([]);
  },
);

slow.test.each(savings)("Kubernetes keeps its namespace and its claims, saved %s", async (_, saved) => {
  const files = await generated("kubernetes", "--regions fra,iad --nodes-per-region 1 --image c:1");
  files.edit("nodes.yaml", (text) =>
    saved(
      text.replace(/10Gi } }\n$/, "50Gi } }\n        storageClassName: fast\n")
        .replace("StatefulSet\nmetadata:\n", "$&  namespace: prod\n"),
    ));
  expect(await files.force()).toEqual(["- namespace: prod"]);
  expect(files.yaml("kustomization.yaml").namespace).toBe("prod");
  expect(files.yaml("nodes.yaml").slice(-2)).toMatchObject([
    { spec: { volumeClaimTemplates: [{ spec: { resources: { requests: { storage: "10Gi" } } } }] } },
    {
      spec: {
        volumeClaimTemplates: [{
          spec: { resources: { requests: { storage: "50Gi" } }, storageClassName: "fast" },
        }],
      },
    },
  ]);

  files.edit("kustomization.yaml", (text) => saved(`${text}patches: [{ path: mine.yaml }] # ours\n`));
  const before = files.yaml("kustomization.yaml");
  expect(await files.force("--image c:2")).toEqual([]);
  expect(files.yaml("kustomization.yaml")).toEqual({
    ...before,
    images: [{ name: "carillon", newName: "c", newTag: "2" }],
  });
});

/** Releases before 0.5.0 have left no fingerprints. */
async function unrecorded(platform: string, flags: string = "") {
  const files = await generated(platform, flags);
  rmSync(join(files.path, ".generated"));
  return files;
}

slow.test.each([
  [/^# A ready pod[^]*?^---\n/m, "+ kind: PodDisruptionBudget"],
  [/^ *# Like \/readyz[^]*?(?=^ *lifecycle:)/m, "+ readinessProbe:"],
])("the deletion of %s is listed without a record", async (lines, shown) => {
  const files = await unrecorded("kubernetes", "--image c:1");
  files.edit("nodes.yaml", (text) => text.replace(lines, ""));
  const listed = await files.force();
  expect([listed[0], listed]).toEqual(["you had removed:", expect.arrayContaining([shown])]);
});

slow.test("a Compose project stays without a name, and a Fly app without its size", async () => {
  const compose = await unrecorded("compose");
  compose.edit("compose.yaml", (text) => text.replace(/^#\n#.*\nname:.*\n/m, ""));
  await compose.force();
  expect(compose.yaml("compose.yaml").name).toBeUndefined();

  const fly = await unrecorded("fly", "--nodes n1,n2,n3 --regions fra");
  fly.edit("n1.toml", (text) => text.replace(/^\[\[vm[^]*?^memory.*\n/m, ""));
  expect((await fly.force()).slice(0, 2)).toEqual(["you had removed:", "+ [[vm]]"]);
  expect(fly.read("n1.toml")).not.toContain("[[vm]]");
});

slow.test("without a record, no deletion is undone unnoticed", async () => {
  const files = await unrecorded("kubernetes", "--image c:1");
  files.edit("nodes.yaml", (text) => text.replace(/^ *resources:\n.*\n(.*\n *limits.*\n)?/m, ""));
  files.edit("prometheus.yml", (text) => text.replace(/^rule_files.*\n/m, ""));
  expect(await files.force()).toEqual(
    expect.arrayContaining(["+ resources:", expect.stringMatching(/^\+ rule_files/)]),
  );
  expect(files.read("prometheus.yml")).not.toContain("rule_files");
});

slow.test.each(savings)(
  "a renamed claim keeps its mounts, and a new set is pointed out, saved %s",
  async (_, saved) => {
    const files = await generated("kubernetes", "--image c:1");
    files.edit(
      "nodes.yaml",
      (text) => saved(text.replaceAll("name: data", "name: store").replace("10Gi", "50Gi")),
    );
    expect(await files.force()).toEqual([]);
    expect(JSON.stringify(files.yaml("nodes.yaml")).match(/"(data|store)"/g)).toEqual(
      ['"store"', '"store"', '"store"'],
    );
    const { notes } = await deployment(files.path, "kubernetes --out . --force --add-region syd".split(" "));
    expect(notes.filter((note) => note.includes("nodes.yaml"))).toEqual([
      expect.stringContaining("carillon-syd gets the default storage class and 10Gi, unlike carillon"),
    ]);
  },
);

slow.test("an annotation is no namespace, and no secret is listed", async () => {
  const files = await generated("kubernetes", "--image c:1");
  files.edit(
    "nodes.yaml",
    (text) =>
      text.replace("metadata:\n", "$&  annotations:\n    namespace: team\n").replace(
        /^( *)- \{ name: CARILLON_URL.*\n/m,
        "$&$1- name: A\n$1  value: hush\n$1- name: B\n$1  value: |\n$1    hush\n",
      ) + "---\nkind: Secret\nmetadata: { name: s, labels: { namespace: team } }\nstringData:\n  id: hush\n",
  );
  const listed = (await files.force()).join("\n");
  expect(listed).toContain("name: A\n- value: ***");
  expect(listed).not.toContain("hush");
  expect(files.yaml("kustomization.yaml").namespace).toBeUndefined();
});

test.each([
  "images:\n- digest: sha256:00\n  name: carillon\n  newName: old\n- name: other\nnamespace: a\n",
  "images: [{ name: other }, { name: 'carillon', newTag: '1' }]\nnamespace: a",
  "images:\n    # - name: carillon\n    - name: other\nnamespace: a",
])("only the image changes in %j", (text) => {
  const { images, ...rest } = Bun.YAML.parse(withImage(text, "r:5000/c:2")) as { images: object[] };
  expect(rest).toEqual({ namespace: "a" });
  expect(new Set(images)).toEqual(
    new Set([{ name: "other" }, { name: "carillon", newName: "r:5000/c", newTag: "2" }]),
  );
  expect(imageOf(withImage(text, "r:5000/c:2"))).toBe("r:5000/c:2");
});

slow.test("a changed setting is no edit, and the operator's own files are left alone", async () => {
  for (
    const [platform, own] of [
      ["compose", "compose.override.yaml"],
      ["docker", "docker-run.options"],
      ["systemd", "carillon@.service.d/20-mine.conf"],
    ] as const
  ) {
    const files = await generated(platform, "--no-tls");
    files.edit(own, () => "# mine\n");
    files.edit("carillon.toml", (text) => text.replace("memoryMb = 1024", "memoryMb = 2048"));
    expect([await files.force("--tls"), files.read(own)]).toEqual([[], "# mine\n"]);
  }
});

slow.test("the files of Fly and Prometheus keep their edits, and get the generated changes too", async () => {
  const files = await generated("fly", "--no-tls --nodes n1,n2,n3 --regions fra");
  files.edit("n1.toml", (text) => text.replace("10gb", "80gb").replace('memory = "2gb"', 'memory = "8gb"'));
  files.edit("prometheus.yml", (text) => `${text}alerting: {}\n`);
  expect(await files.force("--tls")).toEqual([]);
  expect(files.read("n1.toml")).toMatch(/80gb[^]*"8gb"[^]*protocol = "https"/);
  expect(files.yaml("prometheus.yml")).toMatchObject({ alerting: {}, scrape_configs: [{ scheme: "https" }] });
  files.edit("carillon.toml", (text) => `node.memoryMb = 4096\n${text}`);
  expect(await files.force()).toEqual(['- memory = "8gb"', '+ memory = "4gb"']);
  expect([files.read("n1.toml"), files.read("n2.toml")].map((text) => /^memory = (.*)/m.exec(text)![1]))
    .toEqual([
      '"8gb"',
      '"4gb"',
    ]);
});

slow.test("a configuration that is generated from another file keeps the cluster's id", async () => {
  const source = join(root, "source.toml");
  writeFileSync(source, severalOnLoopback([5001, 5002, 5003, 5004, 5005, 5006]).text);
  const files = await generated("systemd", `--config ${source}`);
  const before = withClusterId(files.read("carillon.toml"), "ab".repeat(16));
  files.edit("carillon.toml", () => `${before}# mine\n`);
  expect([await files.force(`--config ${source}`), files.read("carillon.toml")]).toEqual([
    ["- # mine"],
    before,
  ]);
});
