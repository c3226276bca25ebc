/** carillon deploy --config loses no setting without naming it, and gives nodes that share a machine a budget. */
import { afterAll, expect, test } from "bun:test";
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { settingsIn } from "../../../../edge/cli/deploy/carried.ts";
import { type Setting, type SettingKey, settings } from "../../../../edge/config/settings.ts";
import { lines } from "../../../../edge/config/toml_text.ts";
import { runProgram } from "../../../harness/program.ts";
import { slow } from "../../../harness/slow.ts";
import { onVirtualTime } from "../../../harness/virtual_time.ts";
import { deployment, filesIn, newFolder } from "./kit.ts";

onVirtualTime();

const root = newFolder();
afterAll(() => rmSync(root, { recursive: true, force: true }));

const node = (name: string, link = `${name}.example:4101`): string =>
  `[[nodes]]\nname = "${name}"\nregion = "fra"\nlink = "${link}"\n`;

function folderWith(values: Readonly<Record<string, unknown>>, rest = node("a")): string {
  const folder = mkdtempSync(join(root, "source-"));
  const dotted = Object.entries(values).map(([key, value]) => `${key}${lines({ x: value })[0]!.slice(1)}\n`);
  writeFileSync(join(folder, "carillon.toml"), `${dotted.join("")}${rest}`);
  return folder;
}

function generated(folder: string, platform: string): Record<string, unknown> {
  const path = join(folder, "deploy", platform, "carillon.toml");
  return Object.fromEntries(
    settingsIn({ path, text: readFileSync(path, "utf8") }).map(({ key, value }) => [key, value]),
  );
}

const file = join(root, "file.pem");
writeFileSync(file, "the contents\n");

const examples: Partial<Record<SettingKey, unknown>> = {
  "node.name": "a",
  "node.memoryMb": 512,
  "node.watches": 10,
  "store.history": "24h",
  "listen.http": ":4300",
  "listen.link": ":4301",
  "listen.etcd": ":2379",
  "listen.token": "0123456789abcdef0123456789abcdef",
  "listen.hosts": ["kv.example"],
  "listen.origins": "https://app.example",
  "link.mtu": 1_400,
  "backup.to": "s3://bucket/prefix",
  "backup.endpoint": "https://s3.example",
  "backup.recipients": [],
  "backup.accessKeyId": "id",
  "backup.secretAccessKey": "secret",
};

/** Undefined for a setting that has no default, and no example here. */
function exampleOf({ key, kind, fallback }: Setting): unknown {
  return examples[key] ?? (kind === "path" ? file : fallback ?? undefined);
}

slow.test.each(["systemd", "docker", "compose", "kubernetes", "fly"])(
  "%s: every setting is carried or named",
  async (platform) => {
    const given = settings.filter((setting) => exampleOf(setting) !== undefined);
    const values = Object.fromEntries(given.map((setting) => [setting.key, exampleOf(setting)]));
    const folder = folderWith(values, `${node("a")}[dev]\n`);
    const { notes } = await deployment(folder, [platform, "--config", "carillon.toml"]);
    const named = notes.flatMap((note) => /^(\S+) is not carried over: /.exec(note)?.[1] ?? []);
    const now = generated(folder, platform);
    // The token moves to secrets/, and a file is copied for the nodes.
    const isCopied = (key: string): boolean =>
      values[key] === file &&
      existsSync(join(folder, "deploy", platform, String(now[key]).replace("/etc/carillon", "secrets/node")));
    const changed = Object.keys(values).filter((key) =>
      !named.includes(key) && !Bun.deepEquals(now[key], values[key]) && !isCopied(key)
    );
    expect(changed).toEqual(["backup.accessKeyId", "backup.secretAccessKey", "listen.token"]);
    expect(named).toContain("[dev]");
    expect(named.filter((key) => /^store\.|etcd|denoKv|Mb$|watches|stateCheck/.test(key))).toEqual([]);
    if (platform === "systemd") return;
    expect(now["tls.etcdClientCa"]).toBe("/etc/carillon/tls-etcd-client-ca");
    expect(filesIn(join(folder, "deploy", platform, "secrets/node"))["tls-etcd-client-ca"]).toBe(
      "the contents\n",
    );
  },
);

test("secrets move into files that every node gets", async () => {
  const folder = folderWith({
    "backup.to": "s3://bucket/prefix",
    "backup.endpoint": "https://s3.example",
    "backup.recipients": [],
    "backup.accessKeyId": "written-out",
    "backup.secretAccessKey": `file:${file}`,
  });
  await deployment(folder, ["kubernetes"]);
  expect(generated(folder, "kubernetes")).toMatchObject({
    "backup.to": "s3://bucket/prefix",
    "backup.recipients": [],
    "backup.accessKeyId": "file:/etc/carillon/backup-access-key-id",
    "backup.secretAccessKey": "file:/etc/carillon/backup-secret-access-key",
  });
  expect(filesIn(join(folder, "deploy/kubernetes/secrets/node"))).toEqual({
    "backup-access-key-id": "written-out\n",
    "backup-secret-access-key": "the contents\n",
  });
});

test("the etcd port and the budget reach the platform", async () => {
  const folder = folderWith({ "listen.etcd": ":2379", "node.memoryMb": 9_000 }, node("a") + node("b"));
  for (const platform of ["compose", "kubernetes", "fly"]) await deployment(folder, [platform]);
  const files = filesIn(join(folder, "deploy"));
  expect(Bun.YAML.parse(files["compose/compose.yaml"]!)).toMatchObject({
    services: {
      a: { mem_limit: "9000m", ports: ["127.0.0.1:4100:4100", "127.0.0.1:2379:2379"] },
      b: { mem_limit: "9000m", ports: ["127.0.0.1:4110:4100", "127.0.0.1:2389:2379"] },
    },
  });
  expect(files["kubernetes/nodes.yaml"]!.match(/name: etcd, [^}]*/g)).toEqual([
    "name: etcd, port: 2379 ",
    "name: etcd, containerPort: 2379 ",
  ]);
  // A ResourceQuota needs them of the init containers too.
  expect(files["kubernetes/nodes.yaml"]!.match(/limits: .*/g)!.slice()).toEqual(
    files["kubernetes/nodes.yaml"]!.match(/ image: /g)!.map(() => 'limits: { cpu: "2", memory: 9000Mi }'),
  );
  expect(files["fly/a.toml"]).toContain('size = "performance-2x"\nmemory = "9gb"');
});

test("a setting that cannot work on the platform is refused by name", async () => {
  const complaint = async (
    platform: string,
    values: Record<string, unknown>,
    nodes?: string,
  ): Promise<string> => {
    const folder = folderWith(values, nodes);
    const { code, stderr } = await runProgram(["deploy", platform], { cwd: folder });
    expect([code, Object.keys(filesIn(folder))]).toEqual([2, ["carillon.toml"]]);
    return stderr;
  };
  expect(await complaint("compose", { "listen.etcd": "10.0.0.5:2379" })).toMatch(
    /listen\.etcd .* one machine/,
  );
  expect(await complaint("kubernetes", { "listen.etcd": ":4101" })).toMatch(
    /listen\.etcd .* that port already/,
  );
  expect(await complaint("docker", { "listen.etcd": ":2379" }, node("a", "box:1") + node("b", "box:2")))
    .toMatch(/listen\.etcd .* several nodes on box/);
  expect(await complaint("docker", { "backup.regions": ["fra=/mnt/backups"] }))
    .toMatch(/backup\.regions: .* cannot keep backups in \/mnt\/backups/);
  expect(
    await complaint("fly", {
      "tls.cert": file,
      "tls.key": file,
      "tls.etcdClientCa": "absent.crt",
      "listen.etcd": ":2379",
    }),
  )
    .toMatch(/tls\.etcdClientCa: .* absent\.crt, which cannot be read/);
});

slow.test.each(["compose", "kubernetes"])(
  "%s: new nodes get a budget, and running ones only a note",
  async (platform) => {
    const folder = mkdtempSync(join(root, "budget-"));
    const limits = (): unknown =>
      Object.entries(filesIn(join(folder, "deploy"))).filter(([path]) => !path.includes(".rollout")).join()
        .match(/mem_limit: .*|limits: .*/g)?.slice(-1) ??
        null;
    await deployment(folder, [platform]);
    expect([generated(folder, platform)["node.memoryMb"], limits()]).toEqual([1_024, [
      expect.stringMatching(/1024/),
    ]]);

    const path = join(folder, "deploy", platform, "carillon.toml");
    writeFileSync(path, readFileSync(path, "utf8").replace("memoryMb = 1024\n", ""));
    const { notes } = await deployment(folder, [platform, "--force"]);
    expect([notes, limits()]).toEqual([[expect.stringContaining("set node.memoryMb in")], null]);
  },
);
