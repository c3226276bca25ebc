/** The settings of scheduled backups, the flags of `deploy` that write them, and the stored format. */
import { afterAll, expect, test } from "bun:test";
import { appendFileSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { identitiesIn, recipientsOf } from "../../../edge/backups/stored/encryption.ts";
import { loadAsNode } from "../../../edge/cli/deploy/cluster.ts";
import type { Config } from "../../../edge/config.ts";
import { backupPlanOf } from "../../../edge/config/backup_values.ts";
import { open } from "../../../mod.ts";
import { type Ended, runProgram } from "../../harness/program.ts";
import { slow } from "../../harness/slow.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { filesIn, newFolder } from "../cli/deploy/kit.ts";
import { awsVariables, credentials } from "./bucket.ts";

onVirtualTime();
const root = newFolder();
afterAll(() => rmSync(root, { recursive: true, force: true }));

const load = (text: string): Config => loadAsNode({ path: "carillon.toml", text });
const keys = 'accessKeyId = "a"\nsecretAccessKey = "b"\nrecipients = []\n';
const endpoint = "http://127.0.0.1:9";

test("the endpoint and the region of the signature can depend on the node's region", () => {
  const { backup } = load(
    `[backup]\n${keys}to = "s3://b"\nendpoint = "https://s3.{region}.invalid"\ns3Region = "{region}-1"`,
  );
  expect(backupPlanOf(backup!).locationOf("fra")).toMatchObject({
    endpoint: "https://s3.fra.invalid",
    region: "fra-1",
  });
});

test("daily backups are kept too, unless the number of backups is chosen", () => {
  const settings = ["", "keep = 3", "keep = 3\nkeepDays = 2"].map((text) =>
    load(`[backup]\nto = "/mnt"\n${text}`).backup!
  );
  expect([...settings, { to: "/mnt" }, { to: "/mnt", keep: 3 }].map((one) => backupPlanOf(one).keepDays))
    .toEqual([7, 0, 2, 7, 0]);
});

test("each region gets its own destination", () => {
  const { locationOf } = backupPlanOf(
    load(
      `[backup]\n${keys}to = "s3://b-{region}/x/"\nendpoint = "${endpoint}/"\n` +
        'regions = ["fra=s3://eu?endpoint=http://127.0.0.1:10&region=eu-1", "sin=/mnt/backups"]',
    ).backup!,
  );
  expect(["iad", "fra", "sin"].map(locationOf)).toEqual([
    { kind: "s3", bucket: "b-iad", path: "x", endpoint },
    { kind: "s3", bucket: "eu", path: "", endpoint: "http://127.0.0.1:10", region: "eu-1" },
    { kind: "directory", path: "/mnt/backups" },
  ]);
  expect(() => backupPlanOf({ regions: { fra: "/mnt" } }).locationOf("iad")).toThrow('it lacks region "iad"');
});

test.each([
  [`${keys}to = "s3://b"`, "it needs backup.endpoint"],
  [`to = "s3://b"\nendpoint = "${endpoint}"`, "S3 needs backup.accessKeyId and backup.secretAccessKey"],
  [`${keys}to = "s3://b"\nendpoint = "localhost:9"`, "backup.endpoint must look like"],
  ['to = "s3://me:hunter2@b/x"', '"s3://***@b/x": it must look like s3://BUCKET/PREFIX'],
  ['to = "s3://me:hunter/2@b/x"', '"s3://***@b/x": it must look like s3://BUCKET/PREFIX'],
  [
    `accessKeyId = "a"\nsecretAccessKey = "b"\nregions = ["fra=s3://b"]\nendpoint = "${endpoint}"`,
    "S3 needs backup.recipients",
  ],
  ['to = "gs://b"', "it must be a directory, or s3://BUCKET/PREFIX"],
  ['to = "/mnt/{node}"', "the only placeholder is {region}"],
  ['regions = ["/mnt"]', 'each must look like "fra=s3://BUCKET/PREFIX"'],
  ['to = "/mnt"\nevery = "60"', "a duration in whole seconds"],
  ['to = "/mnt"\nkeep = 0', "from 1 to 10000"],
  ['to = "/mnt"\nrecipients = ["AGE-SECRET-KEY-1X"]', "never a private one"],
])("refuses %j", (text, message) => {
  expect(() => load(`[backup]\n${text}`)).toThrow(message);
});

test("settings that make no backups are not accepted silently", async () => {
  expect(() => load('[backup]\nevery = "1d"')).toThrow("no backups are made without backup.to");
  await expect(open({ backup: { every: "1h" } })).rejects.toThrow("they need backup.to or backup.regions");
  await expect(open({ backup: { to: root, recipients: ["age1typo"] } })).rejects.toThrow(
    "not an age public key",
  );
});

const flags = [
  "--backup-to",
  "s3://b/{region}",
  "--backup-endpoint",
  endpoint,
  "--backup-every",
  "15m",
  "--backup-encrypt",
];

function deploy(cwd: string, args: readonly string[], env: object = {}): Promise<Ended> {
  return runProgram(["deploy", ...args, "--out", "out"], { cwd, env: { ...awsVariables, ...env } });
}

test.each(["systemd", "docker", "compose", "kubernetes", "fly"])(
  "deploy %s gives the nodes the credentials and the public key, and prints how to restore",
  async (platform) => {
    const cwd = mkdtempSync(join(root, "deploy-"));
    const first = await deploy(cwd, [platform, "--regions", "fra,iad", "--nodes-per-region", "1", ...flags]);
    expect(first.code).toBe(0);
    expect(first.stderr).toContain(
      "\ncarillon rollout restore --dir out\n",
    );
    const files = filesIn(join(cwd, "out"));
    const identities = identitiesIn(files["secrets/backup.key"]!, "the key");
    expect(load(files["carillon.toml"]!).backup).toMatchObject({
      to: "s3://b/{region}",
      endpoint,
      every: "15m",
      recipients: await recipientsOf(identities),
    });
    expect(files["carillon.toml"]).toContain(
      'secretAccessKey = "file:/etc/carillon/backup-secret-access-key"',
    );
    const having = (text: string): string[] =>
      Object.keys(files).filter((name) => files[name]!.includes(text));
    expect(having(credentials.secretAccessKey)).toEqual(["secrets/node/backup-secret-access-key"]);
    expect(having(identities[0]!)).toEqual(["secrets/backup.key"]);

    for (const again of [flags, []]) {
      const { code, stderr } = await deploy(cwd, [platform, ...again], { AWS_SECRET_ACCESS_KEY: "" });
      expect({ code, stderr }).toEqual({
        code: 0,
        stderr: expect.stringContaining("carillon rollout restore"),
      });
      expect(filesIn(join(cwd, "out"))).toEqual(files);
    }
  },
);

test("deploy adds backups to an existing deployment, and never changes them silently", async () => {
  const cwd = mkdtempSync(join(root, "deploy-"));
  await deploy(cwd, ["systemd"]);
  const before = filesIn(join(cwd, "out"))["carillon.toml"]!;
  expect(await deploy(cwd, ["systemd", "--backup-to", "/mnt/b/{region}", "--force"])).toMatchObject({
    code: 0,
  });
  const files = filesIn(join(cwd, "out"));
  expect(files["carillon.toml"]).toBe(`${before}\n[backup]\nto = "/mnt/b/{region}"\n`);
  expect((await deploy(cwd, ["systemd", ...flags, "--force"])).stderr).toContain(
    "has other settings in [backup]",
  );
});

test.each([
  [["systemd", "--backup-encrypt"], {}, "need --backup-to"],
  [["systemd", "--backup-to", "s3://b"], {}, "needs --backup-endpoint"],
  [["systemd", "--backup-to", "s3://b", "--backup-endpoint", endpoint], {}, "or --backup-unencrypted"],
  [["systemd", "--backup-to", "backups"], {}, "an absolute path"],
  [["docker", "--backup-to", "/mnt"], {}, "would be lost with its container"],
  [["systemd", ...flags], { AWS_ACCESS_KEY_ID: "" }, "needs the variable AWS_ACCESS_KEY_ID"],
  [["compose", "--backup-to", "/var/lib/carillon/b"], {}, "would be lost with its container"],
  [["systemd", "--backup-to", "/var/tmp/b"], {}, "PrivateTmp deletes them"],
  [["systemd", "--backup-to", "/mnt/..//tmp"], {}, "PrivateTmp deletes them"],
  [["systemd", "--backup-to", "/home/me/{region}"], {}, "ProtectHome hides it"],
  [["systemd", "--backup-to", "/dev/shm/b"], {}, "a reboot deletes them"],
  [["systemd", "--backup-to", "/var/run/b"], {}, "a reboot deletes them"],
])("deploy %j with %j writes nothing", async (args, env, message) => {
  const cwd = mkdtempSync(join(root, "deploy-"));
  expect((await deploy(cwd, args, env)).stderr).toContain(message);
  expect(filesIn(cwd)).toEqual({});
});

test("deploy gives the nodes a session token, and never pairs it with another access key", async () => {
  const cwd = mkdtempSync(join(root, "deploy-"));
  for (const token of ["first", "renewed"]) {
    const { stderr } = await deploy(cwd, ["systemd", ...flags], { AWS_SESSION_TOKEN: `${token}\r` });
    expect(stderr).toContain("these credentials will expire");
    expect(filesIn(join(cwd, "out"))).toMatchObject({
      "secrets/node/backup-session-token": `${token}\n`,
      "carillon.toml": expect.stringContaining('sessionToken = "file:/etc/carillon/backup-session-token"'),
    });
  }
  const before = filesIn(cwd);
  expect((await deploy(cwd, ["systemd", ...flags], { AWS_ACCESS_KEY_ID: "other" })).stderr).toContain(
    "remove sessionToken",
  );
  expect(filesIn(cwd)).toEqual(before);
});

slow.test.each([
  ["systemd", "/var/tmp/b", "PrivateTmp", "carillon@.service", "BindPaths=/mnt/b:/var/tmp/b"],
  ["systemd", "/home/b", "ProtectHome", "carillon@.service", "ProtectHome=no\r\nReadWritePaths=/srv /home"],
  [
    "systemd",
    "/tmp 5%/b",
    "deploy systemd --out out --force",
    "carillon@.service",
    'ReadWritePaths="-/tmp 5%%"',
  ],
  ["compose", "/b/{region}", "its container", "compose.override.yaml", "volumes: [nfs:/b]"],
  ["kubernetes", "/b", "its container", "patch.yaml", "- { name: nfs, mountPath: /b }"],
])(
  "on %s, a rollout refuses an edit to %s until the files allow for it",
  async (platform, to, why, file, line) => {
    const cwd = mkdtempSync(join(root, "deploy-"));
    await deploy(cwd, [platform]);
    appendFileSync(join(cwd, "out/carillon.toml"), `[backup]\nto = "${to}"\n`);
    // The unknown node ends the command right after the check.
    const up = async (): Promise<string> =>
      (await runProgram(["rollout", "up", "absent", "--dir", "out"], { cwd })).stderr;
    expect(await up()).toContain(why);
    appendFileSync(join(cwd, "out", file), `${line}\n`);
    expect(await up()).toContain("there is no node absent");
  },
);

test("the stored backup of release 0.2.0 restores", async () => {
  const fixture = join(import.meta.dir, "../../data/scheduled-backup");
  await using node = await open({ http: { host: "127.0.0.1", port: 0 } });
  const args = ["backup", "restore", fixture, "--identity", join(fixture, "test.key"), "--url", node.url!];
  expect(await runProgram(args)).toMatchObject({ code: 0 });
  expect((await node.kv.get("greeting"))!.text()).toBe("hello");
});

test.each([
  ["Windows PowerShell", (text: string) => Buffer.from(`\ufeff${text.replaceAll("\n", "\r\n")}`, "utf16le")],
  ["Notepad", (text: string) => `\ufeff${text.replaceAll("\n", "\r\n")}`],
  ["a shell that redirects standard error too", (text: string) => `Public key: age1x\n${text}`],
])("a key decrypts as %s saves it", async (_, saved) => {
  const fixture = join(import.meta.dir, "../../data/scheduled-backup");
  const key = join(root, "saved.key");
  writeFileSync(key, saved(readFileSync(join(fixture, "test.key"), "utf8")));
  expect(await runProgram(["backup", "inspect", fixture, "--identity", key])).toMatchObject({ code: 0 });
});
