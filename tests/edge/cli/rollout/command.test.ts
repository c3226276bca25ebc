/** carillon rollout with the real drivers. In place of ssh and docker, they find programs that log what they are asked. */
import { afterAll, expect, test } from "bun:test";
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { DockerDriver } from "../../../../edge/cli/rollout/docker.ts";
import type { Driver } from "../../../../edge/cli/rollout/driver.ts";
import { drivers } from "../../../../edge/cli/rollout/drivers.ts";
import { Lock } from "../../../../edge/cli/rollout/lock.ts";
import { SystemdDriver } from "../../../../edge/cli/rollout/systemd.ts";
import { Workspace } from "../../../../edge/cli/rollout/workspace.ts";
import { type Ran, type RunOptions, runTool } from "../../../../edge/runtime/subprocess.ts";
import { runProgram } from "../../../harness/program.ts";
import { slow } from "../../../harness/slow.ts";
import { inRealTime, onVirtualTime } from "../../../harness/virtual_time.ts";
import { deployed, filesIn, newFolder, runHere } from "../deploy/kit.ts";
import { nodesOf } from "./fleet.ts";

onVirtualTime();

const root = newFolder();
afterAll(() => rmSync(root, { recursive: true, force: true }));
const folder = (): string => mkdtempSync(join(root, "in-"));
const nodes = nodesOf("fra");

/** Its tools are the scripts in `programs`. */
function workspaceWith(
  directory: string,
  programs: Readonly<Record<string, string>>,
  own = nodes,
  shipsCertificates = true,
): Workspace {
  const bin = folder();
  for (const [name, text] of Object.entries(programs)) {
    writeFileSync(join(bin, name), `#!/bin/sh\n${text}\n`, { mode: 0o755 });
  }
  const plan = {
    label: "c",
    nodes: own,
    regions: [],
    listen: null,
    command: "",
    image: null,
    isTls: true,
    shipsCertificates,
  };
  return new class extends Workspace {
    override run(command: readonly string[], options: RunOptions = {}): Promise<Ran> {
      const variables = { DOCKER_HOST: "", ...options.variables, PATH: `${bin}:${process.env["PATH"]}` };
      return super.run(["sh", "-c", 'exec "$@"', "sh", ...command], { ...options, variables });
    }
  }(directory, plan);
}

test("systemd: a node is checked with the CA that it was started with, after the files have dropped it", async () => {
  const [directory, machine] = [folder(), folder()];
  await deployed(directory, ["systemd", "--nodes", "fra-1,fra-2,fra-3"]);
  const files = join(directory, "deploy/systemd");
  writeFileSync(join(files, "carillon"), "");
  for (const path of ["var/lib/carillon/.started", "etc/carillon/tls"]) {
    mkdirSync(join(machine, path), { recursive: true });
  }
  for (const path of ["token", "tls/ca.crt"]) writeFileSync(join(machine, "etc/carillon", path), "");
  const programs = {
    ssh:
      `shift $(($# - 1)); exec sh -c "$(printf %s "$1" | sed -E 's#/(var/lib|etc)/carillon#${machine}&#g')"`,
    systemctl: "",
    id: "echo 0",
  };
  const before = new SystemdDriver(workspaceWith(files, programs));
  const after = new SystemdDriver(workspaceWith(files, programs, nodes, false));
  const caOf = async (driver: Driver): Promise<string> =>
    (await driver.exec(nodes[0]!, 'printf %s "${CARILLON_CA-}"')).stdout;
  await inRealTime(async () => {
    await before.restart(nodes[0]!);
    expect(await caOf(after)).toBe(join(machine, "etc/carillon/tls/ca.crt"));
    await after.restart(nodes[0]!);
    expect(await caOf(before)).toBe("");
  })();
});

test("systemd: a machine gets the secrets of its node, and no other", async () => {
  const cwd = folder();
  const directory = join(cwd, "deploy/systemd");
  await deployed(cwd, ["systemd", "--nodes", "fra-1,fra-2,fra-3"]);
  mkdirSync(join(directory, "secrets/node"));
  for (const name of ["secrets/node/for-all", "secrets/backup.key"]) {
    writeFileSync(join(directory, name), "x");
  }
  await inRealTime(async () => {
    const driver = new SystemdDriver(
      workspaceWith(directory, { ssh: 'shift $(($# - 2)); tar -tf - > "sent-$1"' }),
    );
    await expect(driver.install(nodes[1]!)).rejects.toThrow("put the executable for Linux there");
    writeFileSync(join(directory, "carillon"), "");
    await driver.install(nodes[1]!);
  })();
  expect(readFileSync(join(directory, "sent-fra-2"), "utf8").match(/(?<=^secrets\/).*/gm)).toEqual(
    ["token", "fra-2.key", "tls/ca.crt", "tls/fra-2.key", "tls/fra-2.crt", "node/for-all"],
  );
});

slow.test.each(["docker", "compose", "fly"])(
  "%s: a node gets its own secrets and no other, and none is an argument",
  async (platform) => {
    const cwd = folder();
    const directory = join(cwd, "deploy", platform);
    await deployed(cwd, [platform, "--name", "c", "--nodes", "fra-1,fra-2,fra-3", "--regions", "fra"]);
    mkdirSync(join(directory, "secrets/node"));
    for (const name of ["node/for-all", "backup.key"]) {
      writeFileSync(join(directory, "secrets", name), `the text of ${name}`);
    }
    const tool = 'echo "$@" >> arguments; cat >> input; case "$*" in *--json) echo [] ;; esac';
    await inRealTime(async () => {
      const driver = drivers[platform]!(workspaceWith(directory, { docker: tool, fly: tool }));
      for (const step of ["install", "restart", "sendCertificate"] as const) await driver[step](nodes[1]!);
    })();
    const secretsIn = (log: string): string[] => {
      const said = readFileSync(join(directory, log), "utf8");
      return Object.entries(filesIn(join(directory, "secrets")))
        .filter(([, text]) => said.includes(text.trim()) || said.includes(btoa(text))).map(([name]) => name);
    };
    expect(secretsIn("arguments")).toEqual([]);
    expect(secretsIn("input").filter((name) => name !== "token.env")).toEqual(
      ["fra-2.key", "node/for-all", "tls/ca.crt", "tls/fra-2.crt", "tls/fra-2.key"],
    );
  },
);

test(
  "a machine that cannot be reached has no state",
  inRealTime(async () => {
    const fails = "echo 'Permission denied' >&2; exit 255";
    const workspace = workspaceWith(folder(), { ssh: fails, docker: fails });
    for (const driver of [new SystemdDriver(workspace), new DockerDriver(workspace)]) {
      await expect(driver.stateOf(nodes[0]!)).rejects.toThrow(/^Cannot check fra-1.*: Permission denied$/);
    }
  }),
);

test(
  "docker: each node's image is built on its machine, also at an IPv6 address",
  inRealTime(async () => {
    const own = ["localhost:4101", "[fd00::1]:4101"].map((link, index) => ({ ...nodes[index]!, link }));
    const directory = folder();
    await new DockerDriver(
      workspaceWith(directory, { docker: 'echo "$1 at ${DOCKER_HOST:-here}" >> log' }, own),
    ).prepare(own);
    expect(readFileSync(join(directory, "log"), "utf8").trim().split("\n").sort())
      .toEqual(["build at here", "build at ssh://[fd00::1]"]);
  }),
);

test(
  "a lock holds until it is released, its owner has ended, or it expires",
  inRealTime(async () => {
    const TMPDIR = folder();
    const driver = {
      exec: (_, script) => runTool(["sh", "-c", script], { variables: { TMPDIR } }),
    } as Driver;
    const lockOf = (name: string, ended: string = ""): Lock =>
      new Lock(driver, { name, hasEnded: (one) => one === ended }, "c");
    const [one, two, node] = [lockOf("a:1"), lockOf("b:2"), nodes.slice(0, 1)];
    await one.hold(node);
    await expect(two.hold(node)).rejects.toThrow("another rollout (a:1) has locked fra-1");
    await two.release();
    await expect(two.hold(node)).rejects.toThrow("--take-over a:1");
    await one.release();
    await two.hold(node);
    await lockOf("c:3", "b:2").hold(node);
    await expect(two.hold(node)).rejects.toThrow("(c:3)");
    runHere(["touch", "-h", "-t", "200001010000", "c.rollout"], { cwd: TMPDIR });
    expect(await one.hold(node)).toEqual(node);
  }),
);

test("the scripts pass their arguments and input to the first executable that has the command", async () => {
  const [cwd, bin] = [folder(), folder()];
  await deployed(cwd, ["systemd", "--out", "my files"]);
  writeFileSync(join(cwd, "my files/carillon"), "#!/bin/sh\nexit 2\n", { mode: 0o755 });
  writeFileSync(join(bin, "carillon"), '#!/bin/sh\nprintf "%s|" "$@"; cat\n', { mode: 0o755 });
  const run = (script: string, ...words: string[]): string =>
    runHere(["sh", `my files/${script}`, ...words], { cwd, bin, input: "in" });
  expect([run("up.sh", "a"), run("install.sh", "a"), run("cli.sh", "kv", "it's", "-")]).toEqual([
    "rollout|up|--dir|my files|a|in",
    "rollout|up|--dir|my files|--here|a|in",
    "rollout|run|--dir|my files|--|kv|it's|-|in",
  ]);
});

test("invalid input is refused before any machine is contacted", async () => {
  const cwd = folder();
  const complaint = async (...words: string[]): Promise<string> => {
    const { code, stderr } = await runProgram(["rollout", ...words], { cwd });
    expect(code).toBe(2);
    return stderr;
  };
  expect(await complaint("up")).toContain("there is no deployment here or in ./deploy");
  await deployed(cwd, ["systemd", "--nodes", "a.invalid,b.invalid"]);
  expect(await complaint("up", "c")).toContain(
    "there is no node c; the directory lists a.invalid, b.invalid",
  );
  expect(await complaint("up", "--here")).toContain("--here takes the nodes of one machine");
  expect(await complaint("replace", "a.invalid", "--host", "b.invalid")).toContain(
    "b.invalid has the address",
  );
  expect(await complaint("replace", "a.invalid", "--host", "me@c.invalid")).toContain(
    "without a user or a port",
  );
  expect(await complaint("add-region", "a b")).toContain("one name of letters");
  // A new CA would lock every client out.
  const key = join(cwd, "deploy/systemd/secrets/tls/ca.key");
  rmSync(key);
  expect(await complaint("renew")).toContain("ca.key");
  expect(existsSync(key)).toBe(false);
  await deployed(cwd, ["compose", "--no-tls"]);
  expect(await complaint("renew")).toContain("choose one of deploy/compose, deploy/systemd with --dir");
  expect(await complaint("renew", "--dir", "deploy/compose")).toContain("the nodes use no certificates");
  expect(await complaint("replace", "n1", "--host", "x.invalid", "--dir", "deploy/compose")).toContain(
    "--host is for",
  );
});

test("systemd: the unit may write to the directory of the backups", async () => {
  const cwd = folder();
  await deployed(cwd, ["systemd", "--backup-to", "/mnt/my backups/{region}"]);
  expect(readFileSync(join(cwd, "deploy/systemd/carillon@.service"), "utf8")).toContain(
    '\nReadWritePaths="-/mnt/my backups"\n',
  );
});

test(
  "Kubernetes: a volume that is too full for the invitation may have data",
  inRealTime(async () => {
    const directory = folder();
    const kubectl = `case "$*" in
    create*) echo '{"metadata":{}}' ;;
    "get pod"*) echo '{"status":{"initContainerStatuses":[{"name":"key","state":{"terminated":{"exitCode":1}}}]}}' ;;
    *) echo '{"fra-1.invitation":"","fra-2.key":""}' ;;
  esac`;
    const driver = drivers["kubernetes"]!(workspaceWith(directory, { kubectl }));
    expect(await Promise.all(nodes.map((node) => driver.mayHaveData(node)))).toEqual([true, true, false]);
  }),
);

slow.test(
  "Compose: a node on an edited mount may have data, although it has no volume",
  inRealTime(async () => {
    const services = Object.fromEntries(nodes.map(({ name }, index) => {
      const mount = index === 0 ? { type: "bind", source: "/data" } : { type: "volume", source: name };
      return [name, { volumes: [{ ...mount, target: "/var/lib/carillon" }] }];
    }));
    const volumes = Object.fromEntries(nodes.map(({ name }) => [name, { name: `c_${name}` }]));
    const docker = `[ "$2" != config ] || echo '${JSON.stringify({ services, volumes })}'`;
    const driver = drivers["compose"]!(workspaceWith(folder(), { docker }));
    expect(await Promise.all(nodes.map((node) => driver.mayHaveData(node)))).toEqual([true, false, false]);
  }),
);
