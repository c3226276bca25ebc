/** carillon deploy: what it writes, what it leaves alone, and what it refuses. */
import { afterAll, describe, expect, test } from "bun:test";
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { checkSafety, type Config, loadConfig } from "../../../../edge/config.ts";
import { slow } from "../../../harness/slow.ts";
import { blocksOf } from "../../../readme/console.ts";
import { deployed, filesIn, newFolder, runHere } from "./kit.ts";
import { type Ended, runProgram } from "../../../harness/program.ts";
import { inRealTime, onVirtualTime } from "../../../harness/virtual_time.ts";

onVirtualTime();

const platforms = ["systemd", "docker", "compose", "kubernetes", "fly"] as const;
const several = ["--nodes", "fra-1,iad-1,sin-1", "--regions", "fra,iad,sin"];
const root = newFolder();
afterAll(() => rmSync(root, { recursive: true, force: true }));

/** A folder in which every platform's files were written for the same three nodes. */
const written = join(root, "written");
mkdirSync(written);
const commands = new Map<string, readonly string[]>();
for (const platform of platforms) commands.set(platform, await deployed(written, [platform, ...several]));

function deploy(args: readonly string[], cwd: string): Promise<Ended> {
  return runProgram(["deploy", ...args], { cwd });
}

/** The configuration as each of its nodes would load it. */
function configsOf(text: string): Config[] {
  const names = [...text.matchAll(/^\[\[nodes\]\]\nname = "(.+)"$/gm)].map(([, name]) => name!);
  return names.map((name) => {
    const config = loadConfig({
      file: { path: "carillon.toml", text },
      environment: { CARILLON_TOKEN: "token" },
      flags: new Map([["node.name", name]]),
      hostName: "box",
      readSecret: () => "token",
    });
    checkSafety(config, false);
    return config;
  });
}

function check(command: readonly string[], cwd: string): string {
  const { exitCode, stdout, stderr } = Bun.spawnSync([...command], { cwd, stdout: "pipe", stderr: "pipe" });
  if (exitCode !== 0) throw new Error(`${command.join(" ")}: ${stdout}${stderr}`);
  return stdout.toString();
}

describe.each(platforms)("%s", (platform) => {
  const folder = join(written, "deploy", platform);

  test("every node can start with the configuration, and warns of nothing", () => {
    const configs = configsOf(readFileSync(join(folder, "carillon.toml"), "utf8"));
    expect(configs.map(({ topology }) => topology.nodes.map(({ region }) => region))).toEqual(
      Array(3).fill(["fra", "iad", "sin"]),
    );
    expect(configs.flatMap(({ topology }) => topology.nodes.map(({ http }) => new URL(http!).protocol)))
      .toEqual(
        Array(9).fill("https:"),
      );
    expect(configs.flatMap(({ warnings }) => warnings)).toEqual([]);
    expect(configs.map(({ tokens, http }) => [tokens, http.host])).toEqual(Array(3).fill([["token"], "::"]));
  });

  slow.test("a second run changes nothing, and a changed file is replaced only with --force", async () => {
    const place = join(root, `again-${platform}`);
    mkdirSync(place);
    const first = await deploy([platform, ...several], place);
    expect(first.code).toBe(0);
    const before = filesIn(place);
    const second = await deploy([platform], place);
    expect([second.code, second.stdout]).toEqual([0, first.stdout]);
    expect(filesIn(place)).toEqual(before);

    const name = Object.keys(before).find((path) => /\.(sh|yaml)$/.test(path))!;
    writeFileSync(join(place, name), "mine");
    rmSync(join(place, "deploy", platform, ".gitignore"));
    const refused = await deploy([platform], place);
    expect([refused.code, refused.stderr]).toEqual([
      4,
      expect.stringContaining(`Cannot write ${name}: the file differs`),
    ]);
    expect(existsSync(join(place, "deploy", platform, ".gitignore"))).toBe(false);
    expect((await deploy([platform, "--force"], place)).code).toBe(0);
    const kept = join(place, "deploy", platform, ".rollout");
    expect(Object.values(filesIn(kept))).toEqual(["*\n", "mine"]);
    rmSync(kept, { recursive: true });
    expect(filesIn(place)).toEqual(before);
  });

  test("secrets are readable by their owner alone, and Docker does not see them", () => {
    const secrets = filesIn(join(folder, "secrets"));
    // Three node keys, three TLS keys and the CA's.
    expect(Object.keys(secrets).filter((name) => name.endsWith(".key")).length).toBe(7);
    for (const name of ["", "tls", "clients"]) {
      expect([name, statSync(join(folder, "secrets", name)).mode & 0o777]).toEqual([name, 0o700]);
    }
    const others = Object.entries(filesIn(folder)).filter(([path]) => !path.startsWith("secrets/"));
    for (const [name, text] of Object.entries(secrets)) {
      expect([name, statSync(join(folder, "secrets", name)).mode & 0o777]).toEqual([name, 0o600]);
      const secret = text.startsWith("-----") ? text.split("\n")[2]! : text.trim().split(/[\s=]/).at(-1)!;
      expect(secret.length).toBeGreaterThan(30);
      expect(others.filter(([, text]) => text.includes(secret))).toEqual([]);
    }
    const ignored = join(folder, ".dockerignore");
    if (existsSync(ignored)) {
      expect(readFileSync(ignored, "utf8")).toMatch(/^\*\n(!(carillon(\.toml)?|start\.sh)\n)+$/);
    }
  });

  test("the scripts and the printed commands are shell", () => {
    const scripts = readdirSync(folder).filter((name) => name.endsWith(".sh"));
    writeFileSync(join(root, "printed.sh"), `#!/bin/sh\n${commands.get(platform)!.join("\n")}\n`);
    for (const script of [...scripts.map((name) => join(folder, name)), join(root, "printed.sh")]) {
      check([readFileSync(script, "utf8").startsWith("#!/bin/bash") ? "bash" : "sh", "-n", script], folder);
    }
    // Pasted into some shells, a comment is a command. It must not open a quote or match files.
    const comments = commands.get(platform)!.filter((line) => line.startsWith("#"));
    expect(comments.filter((line) => !/^# [\w ,.:/-]+$/.test(line))).toEqual([]);
  });
});

slow.test(
  "a cluster that exists keeps its groups, settings and keys, with the addresses of the platform",
  async () => {
    const text = blocksOf(
      readFileSync(join(import.meta.dir, "../../../../docs/reference/configuration.md"), "utf8"),
      "toml",
    )[0]!;
    const place = join(root, "existing");
    mkdirSync(place);
    const spanning =
      '[groups.world]\nacceptors = ["fra-1", "fra-2", "fra-3"]\nspans = ["accounts", "orders"]';
    writeFileSync(join(place, "carillon.toml"), `${text}\n${spanning}\n[durability]\nack = "async"\n`);
    for (const platform of platforms) {
      expect((await deploy([platform], place)).code).toBe(0);
      const [config] = configsOf(readFileSync(join(place, "deploy", platform, "carillon.toml"), "utf8"));
      const { topology, durability } = config!;
      const names = topology.nodes.map(({ name }) => name);
      const [first, second, third] = names as [string, string, string];
      expect([topology.cluster, durability, names]).toEqual([
        "orders",
        "async",
        platform === "kubernetes" ? ["orders-0", "orders-1", "orders-2"] : ["fra-1", "fra-2", "fra-3"],
      ]);
      expect(topology.groups).toEqual([
        { name: "accounts", acceptors: [first, second, third], keys: [{ from: "", to: "orders/" }] },
        { name: "orders", acceptors: [second, first, third], keys: [{ from: "orders/" }] },
        { name: "world", acceptors: [first, second, third], spans: ["accounts", "orders"] },
      ]);
      // On its own machines a node has its key already. Elsewhere it is another machine, with another key.
      const keeps = platform === "systemd" || platform === "docker";
      expect([...config!.keys.values()].flat().filter((key) => text.includes(key)).length).toBe(
        keeps ? 3 : 0,
      );
    }
  },
);

slow.test(
  "docs/operating/deploy.md shows a command and what it prints",
  inRealTime(async () => {
    const page = readFileSync(join(import.meta.dir, "../../../../docs/operating/deploy.md"), "utf8");
    const [typed, ...shown] = blocksOf(page, "sh")[0]!.trim().split("\n");
    const place = join(root, "page");
    mkdirSync(place);
    const printed = await deployed(place, typed!.split("#")[0]!.trim().split(/ +/).slice(2));
    // Where the executable comes from is different in a checkout.
    expect(shown.filter((line) => !line.startsWith("cp "))).toEqual(printed.slice(1, 3));
  }),
);

test("--image is the image of every platform", async () => {
  const image = async (platform: string, name: string): Promise<string> => {
    const { code, stdout } = await deploy([platform, "--print", "--image", name], root);
    expect([code, stdout.includes("COPY carillon ")]).toEqual([0, false]);
    return /^FROM .*|newName: .* }$/m.exec(stdout)![0];
  };
  for (const platform of ["docker", "compose", "fly"]) {
    expect(await image(platform, "a/b:1")).toBe("FROM a/b:1");
  }
  const seen = await Promise.all(
    ["a.b:5000/c", "a.b:5000/c:1", "c@sha256:12"].map((name) => image("kubernetes", name)),
  );
  expect(seen).toEqual([
    'newName: a.b:5000/c, newTag: "latest" }',
    'newName: a.b:5000/c, newTag: "1" }',
    'newName: c, digest: "sha256:12" }',
  ]);
});

test("--print writes nothing", async () => {
  const place = join(root, "printed");
  mkdirSync(place);
  const { code, stdout } = await deploy(["compose", "--print"], place);
  expect([code, readdirSync(place)]).toEqual([0, []]);
  expect([...stdout.matchAll(/^==> (.*) <==$/gm)].map(([, name]) => name!)).toEqual([
    "carillon.toml",
    "compose.yaml",
    "Dockerfile",
    ".dockerignore",
    "up.sh",
    "cli.sh",
    "prometheus.yml",
    "alerts.yml",
    "dashboard.json",
    ".gitignore",
    ".gitattributes",
  ]);
});

test("a clone has the same files where git converts line endings", async () => {
  const place = join(root, "autocrlf");
  mkdirSync(place);
  await deployed(place, ["systemd", "--nodes", "a", "--out", "mine"]);
  const script = `cd mine; git init -q; git add -A
    git -c user.name=a -c user.email=a@b -c commit.gpgsign=false commit -qm files
    git -c core.autocrlf=true clone -q . ../theirs`;
  runHere(["sh", "-ec", script], { cwd: place });
  for (const name of ["up.sh", "carillon.toml", "carillon@.service"]) {
    expect(readFileSync(join(place, "theirs", name), "utf8")).toBe(
      readFileSync(join(place, "mine", name), "utf8"),
    );
  }
});

test("Compose takes names of one letter, and builds the image once", async () => {
  const place = join(root, "letters");
  mkdirSync(place);
  await deployed(place, ["compose", "--nodes", "a,b,c"]);
  const { services } = Bun.YAML.parse(readFileSync(join(place, "deploy/compose/compose.yaml"), "utf8")) as {
    services: Readonly<Record<string, Readonly<Record<string, unknown>>>>;
  };
  // In the short form "a:/var/lib/carillon", the letter would be a drive.
  expect(Object.values(services).map(({ volumes }) => volumes)).toEqual(
    ["a", "b", "c"].map((source) => [{ type: "volume", source, target: "/var/lib/carillon" }]),
  );
  expect(Object.values(services).map(({ build, image, pull_policy }) => [build, image, pull_policy])).toEqual(
    [
      [".", "carillon-node", "never"],
      [undefined, "carillon-node", "never"],
      [undefined, "carillon-node", "never"],
    ],
  );
});

test("Kubernetes: a long name stays a name when it is cut, and a new image is named in the file", async () => {
  const place = join(root, "long");
  mkdirSync(place);
  const printed = await deployed(place, ["kubernetes", "--name", `${"a".repeat(39)}-bc`]);
  const manifest = readFileSync(join(place, "deploy/kubernetes/nodes.yaml"), "utf8");
  expect(manifest).toContain(`\n  name: ${"a".repeat(39)}\n`);
  // With another --image, the files would differ from those that are there.
  expect(printed.filter((line) => /registry/.test(line))).toEqual([
    expect.stringContaining("name it in kustomization.yaml"),
  ]);
});

test("an invalid configuration suggests a help command that exists", async () => {
  const { stderr } = await deploy(["compose", "--nodes", "a b", "--print"], root);
  expect(stderr).toEndWith("\n  try: carillon deploy --help\n");
  const help = await deploy(["--help"], root);
  expect([help.code, help.stdout]).toEqual([0, expect.stringContaining("deploy compose")]);
});

test("invalid input is refused before anything is written", async () => {
  const place = join(root, "refused");
  mkdirSync(place);
  const complaint = async (...args: string[]): Promise<string> => {
    const { code, stderr } = await deploy(args, place);
    expect([code, readdirSync(place).filter((name) => name === "deploy")]).toEqual([2, []]);
    return stderr.split("\n")[0]!;
  };
  expect(await complaint("compose", "--nodes", "a b")).toContain('node name "a b" must be letters');
  expect(await complaint("compose", "--nodes", "a,b,c", "--regions", "x,y")).toContain(
    "3 nodes and 2 regions",
  );
  expect(await complaint("fly", "--nodes", "a")).toContain('node "a": its region is ""');
  for (const platform of ["compose", "systemd"]) {
    expect(await complaint(platform, "--nodes", "1,2")).toContain(
      'the node name "1" as a host name',
    );
  }
  writeFileSync(join(place, "carillon.toml"), '[[nodes]]\nname = "a"\n');
  expect(await complaint("compose", "--nodes", "b")).toContain(
    "--nodes is for a new cluster, and carillon.toml describes one",
  );
});
