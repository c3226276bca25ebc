/**
 * As much of Docker and Compose as the written files need, for a machine of its own (machine.ts). The image is the
 * machine itself, on which the steps of the Dockerfile are carried out. A container is a process with its user, its
 * rights, its volume, a root directory that it cannot change, and a network address that is new at every start.
 */
import { spawn, spawnSync, type SpawnSyncOptions } from "node:child_process";
import {
  chmodSync,
  copyFileSync,
  existsSync,
  linkSync,
  mkdirSync,
  mkdtempSync,
  openSync,
  readdirSync,
  readFileSync,
  writeFileSync,
} from "node:fs";
import { basename, dirname, join } from "node:path";

const home = "/var/lib/docker-of-the-test";
const path = "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

interface Image {
  done: string[];
  env: Record<string, string>;
  user: string;
  entrypoint: string[];
  cmd: string[];
  health: string[];
}
interface Container {
  readonly image: Image;
  readonly pid: number;
  readonly env: Record<string, string>;
  readonly volumes: readonly string[];
}
interface Wanted {
  readonly name: string;
  readonly volumes: readonly string[];
  readonly env: Record<string, string>;
  readonly entrypoint?: readonly string[];
  readonly args?: readonly string[];
}

const load = <T>(name: string, none: T): T =>
  existsSync(join(home, name)) ? JSON.parse(readFileSync(join(home, name), "utf8")) : none;
const save = (name: string, value: unknown): void => writeFileSync(join(home, name), JSON.stringify(value));
const newImage: Image = { done: [], env: { PATH: path }, user: "0:0", entrypoint: [], cmd: [], health: [] };

function run(
  command: string,
  args: readonly string[],
  options: SpawnSyncOptions = { stdio: "inherit" },
): string {
  const { status, stdout, error } = spawnSync(command, [...args], options);
  if (status !== 0) {
    if (error !== undefined) console.error(error.message);
    process.exit(status ?? 1);
  }
  return String(stdout ?? "");
}

/** Carries out the steps that it has not carried out before. */
function build(context: string): void {
  const image = load("image.json", newImage);
  const done = new Set(image.done);
  const ignored = readFileSync(join(context, ".dockerignore"), "utf8").split("\n");
  const steps = readFileSync(join(context, "Dockerfile"), "utf8").replace(/^#.*\n/gm, "").replace(/\\\n/g, "")
    .split("\n");
  for (const step of steps.filter((line) => line.trim() !== "")) {
    const [, word, rest] = /^(\w+) +(.*)$/.exec(step)!;
    switch (word) {
      case "FROM":
        break;
      case "RUN":
        if (!done.has(step) || step.includes("chmod")) run("sh", ["-c", rest!]);
        break;
      case "COPY": {
        const [, mode, file, folder] = /^(?:--chmod=(\d+) )?(\S+) (\S+\/)$/.exec(rest!)!;
        if (!ignored.includes(`!${file}`)) throw new Error(`${file} is not in the context`);
        mkdirSync(folder!, { recursive: true });
        const to = join(folder!, basename(file!));
        // As with a cached layer. A new copy lacks its mode until the next step, and other processes use this one.
        if (done.has(step) && spawnSync("cmp", ["-s", join(context, file!), to]).status === 0) break;
        // A program that runs cannot be written to, but replaced.
        copyFileSync(join(context, file!), `${to}.new`);
        chmodSync(`${to}.new`, parseInt(mode ?? "600", 8));
        run("mv", [`${to}.new`, to]);
        break;
      }
      case "ENV":
        for (const [, name, value] of rest!.matchAll(/(\w+)=(\S+)/g)) image.env[name!] = value!;
        break;
      case "USER":
        image.user = rest === "root" ? "0:0" : rest!;
        break;
      case "ENTRYPOINT":
        image.entrypoint = JSON.parse(rest!);
        break;
      case "CMD":
        image.cmd = JSON.parse(rest!);
        break;
      case "HEALTHCHECK":
        image.health = JSON.parse(rest!.slice(rest!.indexOf("CMD ") + 4));
        break;
      default:
        throw new Error(`Cannot build: there is no ${word}`);
    }
    image.done.push(step);
  }
  save("image.json", image);
}

/** Gives the container a previously unused address, and publishes its name to all containers. */
function connect(name: string): void {
  const next = load("addresses.json", 2);
  save("addresses.json", next + 1);
  const [inside, outside, address] = [`c-${name}`, `v${next}`, `10.99.0.${next}`];
  spawnSync("ip", ["netns", "delete", inside]);
  for (
    const line of [
      `netns add ${inside}`,
      `link add ${outside} type veth peer name eth0 netns ${inside}`,
      `link set ${outside} master br0 up`,
      `-n ${inside} addr add ${address}/24 dev eth0`,
      `-n ${inside} link set eth0 up`,
      `-n ${inside} link set lo up`,
    ]
  ) run("ip", line.split(" "));
  const others = readFileSync("/etc/hosts", "utf8").split("\n").filter((line) => !line.endsWith(` ${name}`));
  writeFileSync("/etc/hosts", [...others.filter((line) => line !== ""), `${address} ${name}`, ""].join("\n"));
}

/** The command that becomes the container's process. */
function processOf(
  { name, volumes, env, entrypoint, args }: Wanted,
): { command: string[]; env: Record<string, string> } {
  const image = load("image.json", newImage);
  const [uid, gid] = image.user.split(":");
  const mounts = volumes.map((volume) => {
    const [source, target] = volume.split(":") as [string, string];
    const directory = join(home, "volumes", source);
    if (!existsSync(directory)) {
      // A new volume begins as a copy of what the image has there.
      mkdirSync(join(home, "volumes"), { recursive: true });
      run("cp", ["--archive", target, directory]);
    }
    return `mount --bind ${directory} ${target} && `;
  });
  // A container keeps its executable and configuration when the image is built again.
  for (const file of ["/usr/local/bin/carillon", "/usr/local/etc/carillon.toml"].filter(existsSync)) {
    const layer = mkdtempSync(join(home, "layer-"));
    chmodSync(layer, 0o755);
    linkSync(file, join(layer, basename(file)));
    mounts.push(`mount --bind ${layer} ${dirname(file)} && `);
  }
  mounts.push("mkdir -p /dev/shm && mount -t tmpfs shm /dev/shm && ");
  const rights = uid === "0"
    ? ""
    : `setpriv --reuid ${uid} --regid ${gid} --clear-groups --no-new-privs --inh-caps=-all --bounding-set=-all`;
  const script = `${mounts.join("")}mount -o remount,bind,ro / && exec ${rights} "$@"`;
  return {
    command: [
      ...(existsSync(`/run/netns/c-${name}`) ? ["ip", "netns", "exec", `c-${name}`] : []),
      ...["unshare", "--mount", "sh", "-c", script, "sh"],
      ...(entrypoint ?? image.entrypoint),
      ...(args ?? image.cmd),
    ],
    env: { ...image.env, ...env },
  };
}

function start(wanted: Wanted): void {
  const { command, env } = processOf(wanted);
  const log = openSync(`/var/log/${wanted.name}.log`, "a");
  const [program, ...args] = command;
  const child = spawn(program!, args, { cwd: "/", detached: true, stdio: ["ignore", log, log], env });
  save(`${wanted.name}.container`, {
    image: load("image.json", newImage),
    pid: child.pid,
    env,
    volumes: wanted.volumes,
  });
  child.unref();
}

function stop(name: string): void {
  const { pid } = load<Container | { pid: 0 }>(`${name}.container`, { pid: 0 });
  if (pid === 0) return;
  spawnSync("kill", [String(pid)]);
  spawnSync("tail", ["--pid", String(pid), "-f", "/dev/null"]);
}

function inside(name: string, command: readonly string[], stdio: "inherit" | "ignore"): number {
  const container = load<Container | null>(`${name}.container`, null);
  if (container === null || !existsSync(`/proc/${container.pid}/root/etc`)) return 1;
  const [uid, gid] = container.image.user.split(":");
  const user = uid === "0" ? [] : ["--setuid", uid!, "--setgid", gid!];
  const target = ["--target", String(container.pid), "--mount", "--net", "--root", "--wd", ...user];
  return spawnSync("nsenter", [...target, ...command], { stdio, env: container.env }).status ?? 1;
}

/** `--name value`, `--switch` and words, as far as the first word that is no flag of ours. */
function parse(
  args: readonly string[],
  valued: readonly string[],
): { flags: [string, string][]; words: string[] } {
  const flags: [string, string][] = [];
  let at = 0;
  for (; at < args.length && args[at]!.startsWith("-"); at++) {
    const name = args[at]!;
    flags.push([name, valued.includes(name) ? args[++at]! : ""]);
  }
  return { flags, words: args.slice(at) };
}

const fileVariables = (file: string): Record<string, string> =>
  Object.fromEntries(
    readFileSync(file, "utf8").trim().split("\n").map((line) => line.split(/=(.*)/s) as [string, string]),
  );

function service(name: string): Wanted {
  const { services } = Bun.YAML.parse(readFileSync("compose.yaml", "utf8")) as {
    services: Record<
      string,
      { volumes: Record<string, string>[]; environment: Record<string, string>; env_file: string }
    >;
  };
  const { volumes, environment, env_file } = services[name]!;
  return {
    name,
    volumes: volumes.map(({ source, target }) => `${source}:${target}`),
    env: { ...fileVariables(env_file), ...environment },
  };
}

const valued = [
  "--format",
  "--tail",
  "--filter",
  "--memory",
  "--tag",
  "--entrypoint",
  "--volume",
  "--env",
  "--env-file",
  "--name",
  "--restart",
  "--network",
  "--tmpfs",
  "--cap-drop",
  "--security-opt",
  "--ulimit",
  "--stop-timeout",
];
mkdirSync(home, { recursive: true });
const [first, ...rest] = process.argv.slice(2);
const isCompose = first === "compose";
const verb = isCompose ? rest.shift()! : first!;
const { flags, words } = parse(rest, valued);
const all = (flag: string): string[] => flags.flatMap(([name, value]) => name === flag ? [value] : []);

if (verb === "build") build(words[0] ?? ".");
else if (verb === "info") console.log("engine-of-the-test machine");
else if (verb === "config") {
  const project = Bun.YAML.parse(readFileSync("compose.yaml", "utf8")) as { volumes: object };
  const volumes = Object.fromEntries(Object.keys(project.volumes).map((name) => [name, { name }]));
  console.log(JSON.stringify({ ...project, volumes }));
} else if (verb === "inspect" && all("--format")[0] === "{{json .Mounts}}") {
  const { volumes = [] } = load<Partial<Container>>(`${words[0]}.container`, {});
  const mounts = volumes.map((one) => one.split(":"));
  console.log(JSON.stringify(mounts.map(([Name, Destination]) => ({ Type: "volume", Name, Destination }))));
} else if (verb === "inspect") {
  const { image } = load<Partial<Container>>(`${words[0]}.container`, {});
  if (image === undefined) process.exit(1);
  console.log(inside(words[0]!, image.health, "ignore") === 0 ? "healthy" : "unhealthy");
} else if (verb === "container") process.exit(existsSync(join(home, `${rest[1]}.container`)) ? 0 : 1);
else if (verb === "ps") {
  const name = words[0] ?? /^name=\^\/\?(.*)\$$/.exec(all("--filter")[0]!)![1];
  const container = load<Container | null>(`${name}.container`, null);
  const state = container === null
    ? ""
    : existsSync(`/proc/${container.pid}/root/etc`)
    ? "running"
    : "exited";
  console.log(state && all("--format")[0]!.replace("{{.State}}", state).replace("{{.Name}}", name!));
} else if (verb === "volume" && rest[0] === "ls") {
  if (existsSync(join(home, "volumes"))) console.log(readdirSync(join(home, "volumes")).join("\n"));
} else if (verb === "volume") run("rm", ["-rf", join(home, "volumes", rest.at(-1)!)]);
else if (verb === "logs") run("tail", ["-n", all("--tail")[0]!, `/var/log/${words[0]}.log`]);
else if (verb === "stop") stop(words[0]!);
else if (verb === "rm") {
  if (isCompose) stop(words[0]!);
  run("rm", [join(home, `${words[0]}.container`)]);
} else if (verb === "exec") process.exit(inside(words[0]!, words.slice(1), "inherit"));
else if (verb === "up") {
  stop(words[0]!);
  connect(words[0]!);
  start(service(words[0]!));
} else if (verb === "run") {
  const entrypoint = all("--entrypoint");
  const [name, ...args] = words;
  const wanted: Wanted = isCompose ? service(name!) : {
    name: all("--name")[0] ?? "once",
    volumes: all("--volume"),
    env: {
      ...Object.assign({}, ...all("--env-file").map(fileVariables)),
      ...Object.fromEntries(all("--env").map((line) => line.split(/=(.*)/s))),
    },
  };
  const full = {
    ...wanted,
    ...(entrypoint.length > 0 ? { entrypoint } : {}),
    ...(args.length > 0 ? { args } : {}),
  };
  if (flags.some(([flag]) => flag === "--detach")) start(full);
  else {
    const { command, env } = processOf({ ...full, name: "once" });
    run(command[0]!, command.slice(1), { stdio: "inherit", env });
  }
} else throw new Error(`docker ${verb} is not part of this test`);
