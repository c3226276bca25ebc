/** Generated regions on real processes, and a fourth region added by the generated scripts. */
import { afterAll, expect, test } from "bun:test";
import { copyFileSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { open, type RegionConfig } from "../../../../mod.ts";
import { builtCommand, freePorts, RealNode } from "../../../harness/real_cluster.ts";
import {
  bring,
  bringFiles,
  deployed,
  deployment,
  dockerOfTheTest,
  newFolder,
  restarts,
  underLoad,
} from "./kit.ts";
import { Machine, withMachine } from "./machine.ts";

const root = newFolder();
afterAll(() => rmSync(root, { recursive: true, force: true }));

const folder = (): string => mkdtempSync(join(root, "in-"));
const oneEach = ["--regions", "fra,iad,sin", "--nodes-per-region", "1"];
const fourth = ["--add-region", "syd", "--nodes-per-region", "1"];

/** Gives the nodes of a generated file loopback addresses, in place of their host names. */
async function onLoopback(path: string): Promise<void> {
  const text = readFileSync(path, "utf8").replace('http = ":4100"\n', "");
  const address = /[\w-]+:410[01]"/g;
  const ports = await freePorts(text.match(address)!.length);
  writeFileSync(path, text.replace(address, () => `127.0.0.1:${ports.pop()}"`));
}

test("nine generated nodes form three regions, each of which outlasts a node", async () => {
  const cwd = folder();
  const inside = (path: string): string => join(cwd, "deploy/systemd", path);
  await deployed(cwd, ["systemd", "--regions", "fra,iad,sin", "--nodes-per-region", "3"]);
  await onLoopback(inside("carillon.toml"));
  const { urls } = await deployment(cwd, ["systemd", "--force"]);
  const ca = readFileSync(inside("secrets/tls/ca.crt"), "utf8");
  const command = builtCommand();
  const nodes = urls.map((url, index) => {
    const name = `${["fra", "iad", "sin"][Math.floor(index / 3)]}-${index % 3 + 1}`;
    const node = new RealNode(name, [Number(new URL(url).port), 0], cwd, command, ca);
    mkdirSync(node.directory);
    copyFileSync(inside(`secrets/${name}.key`), node.keyFile);
    // In place of the paths to which a rollout copies the secrets.
    node.args = Object.entries({
      config: inside("carillon.toml"),
      "node.name": name,
      "node.data": node.directory,
      "listen.token": `file:${inside("secrets/token")}`,
      "tls.cert": inside(`secrets/tls/${name}.crt`),
      "tls.key": inside(`secrets/tls/${name}.key`),
      "tls.ca": inside("secrets/tls/ca.crt"),
    }).flatMap(([flag, value]) => [`--${flag}`, value]);
    return node;
  });
  await using _ = {
    [Symbol.asyncDispose]: async () => void await Promise.all(nodes.map((node) => node.kill())),
  };
  for (const node of nodes) node.start();
  await Promise.all(nodes.map((node) => node.ready()));

  const client = (token: string) =>
    open([...urls], { ca, token: readFileSync(inside(token), "utf8").trim() });
  await using operator = await client("secrets/token");
  const { regions } = await operator.admin.config();
  expect(regions).toMatchObject(["fra", "iad", "sin"].map((name) => ({
    name,
    storedIn: [name],
    survives: { nodes: 1, region: false },
    write: { region: name },
  })));
  expect(regions![1]!.keys).toEqual([{ from: "iad/", to: "iad0" }]);

  await using app = await client("secrets/clients/app.token");
  await app.txn().put("fra/a", "1").put("iad/a", "2").put("sin/a", "3").commit({ timeoutMs: 30_000 });
  for (const index of [0, 4, 8]) await nodes[index]!.kill();
  for (const [index, region] of ["fra", "iad", "sin"].entries()) {
    const options = { idempotencyKey: region, timeoutMs: 30_000 };
    await app.kv.put(`${region}/b`, "later", options);
    expect((await app.kv.get(`${region}/a`, { timeoutMs: 30_000 }))?.text()).toBe(String(index + 1));
  }
}, 300_000);

/** Starts three regions, and adds a fourth while users write. */
async function grow(machine: Machine, platform: string, cwd: string, urls: readonly string[]): Promise<void> {
  const [written, directory] = [join(cwd, "deploy", platform), "/root/deploy"];
  const run = async (script: string): Promise<string> => {
    const { code, stdout, stderr } = await machine.run(script, { directory });
    expect([script, code, stderr]).toEqual([script, 0, expect.any(String)]);
    return stdout;
  };
  bring(machine, written, directory);
  await run(
    "sh up.sh && sh cli.sh kv put syd/early kept",
  );

  await deployed(cwd, [platform, "--add-region", "syd", "--nodes", "syd-1,syd-2,syd-3"]);
  if (platform !== "compose") {
    await onLoopback(join(written, "added.toml"));
    await deployed(cwd, [platform, "--force"]);
  }
  bringFiles(machine, written, directory);
  const token = (await run("cat secrets/clients/app.token")).trim();
  const { done, writes } = await underLoad(machine, { urls, token, script: "sh add-syd.sh", directory });
  expect([done.code, done.stdout + done.stderr]).toEqual([0, expect.stringContaining("adding region syd")]);
  expect(restarts(done).filter((name) => !name.startsWith("syd-"))).toEqual([]);
  expect(writes).toBeGreaterThan(0);
  const regions = JSON.parse(await run("VIA=syd-1 sh cli.sh regions ls --json")) as RegionConfig[];
  expect(regions.map(({ storedIn }) => storedIn)).toEqual([["fra"], ["iad"], ["sin"], ["syd"]]);

  expect(await run("sh add-syd.sh")).not.toMatch(/starting|inviting|adding/);
  // The nodes' invitations have been used.
  expect(await run("sh up.sh --restart syd-1")).toContain("restarting syd-1");
  expect(await run("VIA=syd-1 sh cli.sh kv get syd/early")).toBe("kept");

  // An added node loses its key with its disk.
  await run(platform === "compose" ? "docker stop syd-2" : "systemctl stop carillon@syd-2");
  expect(await run("./carillon rollout replace syd-2")).toContain("inviting syd-2");
  await run(`until sh cli.sh groups ls | grep -q '^syd.syd-. syd-. syd-.'; do sleep 0.5; done`);
  expect(await run("VIA=syd-2 sh cli.sh kv get syd/early")).toBe("kept");
}

withMachine("Compose: a fourth region joins under load", async () => {
  await using machine = await Machine.make();
  machine.write("/usr/local/bin/docker", dockerOfTheTest, 0o755);
  const cwd = folder();
  await deployed(cwd, ["compose", ...oneEach]);
  await grow(machine, "compose", cwd, ["https://iad-1:4100"]);
}, 300_000);

withMachine("systemd: a fourth region joins under load", async () => {
  await using machine = await Machine.make();
  machine.write(
    "/usr/local/bin/systemctl",
    readFileSync(join(import.meta.dir, "systemctl.sh"), "utf8"),
    0o755,
  );
  const cwd = folder();
  await deployed(cwd, ["systemd", ...oneEach]);
  await onLoopback(join(cwd, "deploy/systemd/carillon.toml"));
  // The nodes now share a machine, and so a certificate.
  const { urls } = await deployment(cwd, ["systemd", "--force", "--renew"]);
  await grow(machine, "systemd", cwd, urls);
}, 300_000);

withMachine("a pod and a Fly machine store their invitation where the node's user reads it", async () => {
  await using machine = await Machine.make();
  const cwd = folder();
  for (const platform of ["kubernetes", "fly"]) {
    await deployed(cwd, [platform, "--name", "c", "--no-tls", ...oneEach]);
    await deployed(cwd, [platform, ...fourth]);
  }
  const manifests = Bun.YAML.parse(readFileSync(join(cwd, "deploy/kubernetes/nodes.yaml"), "utf8")) as {
    spec: { template: { spec: { initContainers: { command: string[] }[] } } };
  }[];
  machine.write("/root/init.sh", manifests.at(-1)!.spec.template.spec.initContainers[0]!.command[2]!);
  machine.write("/run/secrets/carillon/c-syd-0.invitation", "ci1_pod\n");
  machine.copy(join(cwd, "deploy/fly/start.sh"), "/root/start.sh");
  const file = "/var/lib/carillon/data/join.token";
  machine.write("/usr/local/bin/carillon", `#!/bin/sh\ncat ${file}; stat -c '%U %a' ${file}\n`, 0o755);
  const done = await machine.run(
    `set -e; useradd carillon; install -d -o carillon /var/lib/carillon
    CARILLON_NODE_NAME=c-syd-0 setpriv --reuid carillon sh -c "$(cat /root/init.sh) && carillon"
    rm -r /var/lib/carillon; mkdir /var/lib/carillon
    INVITATION=ci1_fly bash /root/start.sh`,
  );
  expect(done).toEqual({ code: 0, stdout: "ci1_pod\ncarillon 600\nci1_fly\ncarillon 600\n", stderr: "" });
}, 60_000);
