/**
 * Hosts on one network, each with its own file system, processes, systemd and sshd. Root on any of them can log in to
 * the others. They need root and Linux, and leave nothing behind.
 */
import {
  chmodSync,
  copyFileSync,
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmdirSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { basename, dirname, join } from "node:path";
import { until } from "../../harness/until.ts";

export interface Done {
  readonly code: number;
  /** Standard output and standard error, in the order in which they were written. */
  readonly output: string;
}

const path = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

function must(...command: string[]): void {
  const { exitCode, stderr } = Bun.spawnSync(command, { env: { PATH: path } });
  if (exitCode !== 0) throw new Error(`${command.join(" ")}: ${stderr}`);
}

/** This process's folder in the cgroup 2 hierarchy, below which each systemd gets its own. */
function ownCgroup(): string | null {
  if (!existsSync("/proc/self/cgroup")) return null;
  const mount = /^\S+ (\S+) cgroup2 rw/m.exec(readFileSync("/proc/mounts", "utf8"))?.[1];
  const own = /^0::(.*)$/m.exec(readFileSync("/proc/self/cgroup", "utf8"))?.[1];
  return mount === undefined || own === undefined ? null : join(mount, own);
}

/** Fails with EBUSY until the last process has exited. */
async function removeCgroup(folder: string): Promise<void> {
  await until(
    "the host has no processes",
    () => /populated 0/.test(readFileSync(join(folder, "cgroup.events"), "utf8")),
  );
  for (const entry of readdirSync(folder, { withFileTypes: true })) {
    if (entry.isDirectory()) await removeCgroup(join(folder, entry.name));
  }
  rmdirSync(folder);
}

/** Starts a command that prints a line when it is ready, and that is killed if this process dies. */
async function started(command: readonly string[]): Promise<Bun.Subprocess> {
  const child = Bun.spawn(["setpriv", "--pdeathsig", "KILL", ...command], {
    stdout: "pipe",
    stderr: "pipe",
    env: { PATH: path },
  });
  if ((await child.stdout.getReader().read()).value !== undefined) return child;
  throw new Error(`Cannot start a host: ${await new Response(child.stderr).text()}`);
}

export class Host {
  /** Of its systemd. */
  readonly pid: number;
  readonly #holder: Bun.Subprocess;
  readonly #cgroup: string;

  constructor(holder: Bun.Subprocess, cgroup: string) {
    this.#holder = holder;
    this.#cgroup = cgroup;
    this.pid = Number(Bun.spawnSync(["pgrep", "-P", `${holder.pid}`]).stdout.toString());
  }

  /** One of its paths, for this process. */
  path(path: string): string {
    return `/proc/${this.pid}/root${path}`;
  }

  copy(from: string, to: string): void {
    mkdirSync(dirname(this.path(to)), { recursive: true });
    copyFileSync(from, this.path(to));
  }

  /** Runs a shell script there, as root and in /root. It stops at the first command that fails. */
  async run(script: string, env: Readonly<Record<string, string>> = {}): Promise<Done> {
    const child = Bun.spawn(
      ["nsenter", "--target", `${this.pid}`, "-m", "-n", "-p", "-u", "sh", "-ec", `exec 2>&1; cd\n${script}`],
      { stdin: "ignore", stdout: "pipe", env: { PATH: path, HOME: "/root", ...env } },
    );
    const [output, code] = await Promise.all([new Response(child.stdout).text(), child.exited]);
    return { code, output };
  }

  /** Like a power failure that also destroys the disk. */
  async destroy(): Promise<void> {
    this.#holder.kill("SIGKILL");
    await this.#holder.exited;
    await removeCgroup(this.#cgroup);
  }
}

export class Hosts implements AsyncDisposable {
  readonly #folder: string;
  /** Holds the network namespace of the bridge. */
  readonly #network: Bun.Subprocess;
  readonly #names: readonly string[];
  readonly #running = new Map<string, Host>();
  #boots = 0;

  private constructor(folder: string, network: Bun.Subprocess, names: readonly string[]) {
    this.#folder = folder;
    this.#network = network;
    this.#names = names;
  }

  /** The names resolve on every host, whether or not they are running. */
  static async make(names: readonly string[]): Promise<Hosts> {
    const folder = mkdtempSync(join(tmpdir(), "carillon-hosts-"));
    const bridge = "ip link add br0 up type bridge && echo ready && exec sleep infinity";
    const hosts = new Hosts(folder, await started(["unshare", "--net", "sh", "-c", bridge]), names);
    const write = (name: string, text: string): void => {
      const file = join(folder, "files", name);
      mkdirSync(dirname(file), { recursive: true });
      writeFileSync(file, text);
      chmodSync(file, name === "etc/hosts" ? 0o644 : 0o600);
    };
    const key = (name: string): readonly [string, string] => {
      must("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", join(folder, name));
      return [readFileSync(join(folder, name), "utf8"), readFileSync(join(folder, `${name}.pub`), "utf8")];
    };
    const [host, user] = [key("host"), key("user")];
    write(
      "etc/hosts",
      `127.0.0.1 localhost\n${names.map((one) => `${hosts.#address(one)} ${one}\n`).join("")}`,
    );
    write("etc/ssh/host.key", host[0]);
    write("etc/ssh/host.conf", "HostKey /etc/ssh/host.key\nUsePAM no\nKexAlgorithms curve25519-sha256\n");
    write("root/.ssh/known_hosts", `* ${host[1]}`);
    write("root/.ssh/id_ed25519", user[0]);
    write("root/.ssh/authorized_keys", user[1]);
    return hosts;
  }

  #address(name: string): string {
    return `10.98.0.${this.#names.indexOf(name) + 1}`;
  }

  get(name: string): Host {
    const host = this.#running.get(name);
    if (host === undefined) throw new Error(`The host ${name} is not running`);
    return host;
  }

  /** Boots hosts with empty disks, and returns when they accept logins. */
  async boot(...names: string[]): Promise<void> {
    await Promise.all(names.map((name) => this.#boot(name)));
  }

  async #boot(name: string): Promise<void> {
    const number = ++this.#boots;
    const folder = join(this.#folder, `${number}`);
    const cgroup = join(ownCgroup()!, `${basename(this.#folder)}-${number}`);
    cpSync(join(this.#folder, "files"), join(folder, "files"), { recursive: true });
    mkdirSync(cgroup);
    const unshare = "unshare --mount --net --pid --uts --ipc --cgroup --fork --kill-child";
    const script = `echo $$ >"$0/cgroup.procs" && exec ${unshare} sh "$@"`;
    const host = new Host(
      await started(["sh", "-c", script, cgroup, join(import.meta.dir, "boot.sh"), folder, name]),
      cgroup,
    );
    this.#running.set(name, host);
    // A new machine keeps the hardware address too, so that no neighbour has to forget the old one.
    const mac = `02:00:0a:62:00:${(this.#names.indexOf(name) + 1).toString(16).padStart(2, "0")}`;
    const link =
      `ip link add port${number} up master br0 type veth peer eth0 address ${mac} netns ${host.pid}`;
    must("nsenter", "--target", `${this.#network.pid}`, "--net", ...link.split(" "));
    const { code, output } = await host.run(`ip addr add ${this.#address(name)}/24 dev eth0
      ip link set eth0 up
      timeout 60 sh -c 'until ss -Hltn sport 22 | grep -q .; do sleep 0.1; done'`);
    if (code !== 0) throw new Error(`The host ${name} has not booted: ${output}`);
  }

  async destroy(...names: string[]): Promise<void> {
    const hosts = names.map((name) => this.get(name));
    for (const name of names) this.#running.delete(name);
    await Promise.all(hosts.map((host) => host.destroy()));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.destroy(...this.#running.keys());
    this.#network.kill("SIGKILL");
    await this.#network.exited;
    rmSync(this.#folder, { recursive: true, force: true });
  }
}

export const hostsNeed = "root with Linux namespaces and cgroup 2, systemd, sshd and ip";
export const canHaveHosts: boolean = process.getuid?.() === 0 && ownCgroup() !== null &&
  ["systemctl", "sshd", "ssh", "ip"].every((program) => Bun.which(program, { PATH: path }) !== null);
