/**
 * A machine to install things on: this one's file system, on which every change stays apart and is thrown away at
 * the end. It has processes and a network of its own, with the bridge br0. It needs root and Linux.
 */
import { chmodSync, copyFileSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { needs } from "../../../harness/prerequisite.ts";

export interface Done {
  readonly code: number;
  readonly stdout: string;
  readonly stderr: string;
}

export interface RunOptions {
  readonly directory?: string;
  readonly env?: Readonly<Record<string, string>>;
  readonly input?: string;
}

const checkout = join(import.meta.dir, "../../../..");
const path = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

export class Machine implements AsyncDisposable {
  /** Where its root directory is, for processes in its mount namespace. */
  readonly #root: string;
  readonly #folder: string;
  readonly #holder: Bun.Subprocess;
  /** Of its first process. */
  readonly #pid: number;

  private constructor(folder: string, holder: Bun.Subprocess, pid: number) {
    this.#folder = folder;
    this.#root = join(folder, "root");
    this.#holder = holder;
    this.#pid = pid;
  }

  /** Throws if this system cannot create one. */
  static async make(): Promise<Machine> {
    const folder = mkdtempSync(join(tmpdir(), "carillon-machine-"));
    // The changes must be on a file system of their own, because an overlay cannot have another one above it. The
    // shell remains the machine's init process: it reaps the others, and they all exit with it.
    const script = `set -e
      mount -t tmpfs tmpfs "${folder}" && cd "${folder}" && mkdir upper work root
      mount -t overlay overlay -o lowerdir=/,upperdir=upper,workdir=work root
      mount --rbind /dev root/dev
      mount -t tmpfs tmpfs root/run
      mount -t tmpfs -o mode=1777 tmpfs root/tmp
      if [ ! -e "root${checkout}" ]; then
        # It lies below the /tmp of this machine.
        mkdir -p "root${checkout}" && mount --bind "${checkout}" "root${checkout}"
        mount -o remount,bind,ro "root${checkout}"
      fi
      ip link set lo up
      # Like Docker's, it has an address of its own. Otherwise it takes that of a port, and answers get lost when that goes.
      ip link add br0 address 02:00:0a:63:00:01 type bridge
      ip addr add 10.99.0.1/24 dev br0
      ip link set br0 up
      mount -t proc proc root/proc
      cut -d " " -f 4 /proc/self/stat
      while :; do sleep 0.1 & wait $!; done`;
    let trouble: string;
    try {
      const holder = Bun.spawn(
        ["unshare", "--mount", "--net", "--pid", "--fork", "--kill-child", "sh", "-c", script],
        { stdout: "pipe", stderr: "pipe" },
      );
      const { value } = await holder.stdout.getReader().read();
      if (value !== undefined) return new Machine(folder, holder, Number(new TextDecoder().decode(value)));
      trouble = (await new Response(holder.stderr).text()).trim();
    } catch (error) {
      trouble = (error as Error).message;
    }
    rmSync(folder, { recursive: true, force: true });
    throw new Error(`Cannot create an isolated machine: ${trouble}`);
  }

  /** A path on the machine, for this process. */
  #outside(path: string): string {
    return `/proc/${this.#pid}/root${this.#root}${path}`;
  }

  write(path: string, text: string, mode = 0o644): void {
    mkdirSync(dirname(this.#outside(path)), { recursive: true });
    writeFileSync(this.#outside(path), text);
    chmodSync(this.#outside(path), mode);
  }

  copy(from: string, to: string): void {
    mkdirSync(dirname(this.#outside(to)), { recursive: true });
    copyFileSync(from, this.#outside(to));
  }

  /** Runs a shell script there as root. */
  async run(script: string, { directory = "/", env = {}, input = "" }: RunOptions = {}): Promise<Done> {
    const child = Bun.spawn(
      [
        "nsenter",
        "--target",
        String(this.#pid),
        "--mount",
        "--net",
        "--pid",
        "chroot",
        this.#root,
        "sh",
        "-c",
        `cd "$0" && ${script}`,
        directory,
      ],
      {
        stdin: new TextEncoder().encode(input),
        stdout: "pipe",
        stderr: "pipe",
        env: { PATH: path, HOME: "/root", ...env },
      },
    );
    const [stdout, stderr, code] = await Promise.all([
      new Response(child.stdout).text(),
      new Response(child.stderr).text(),
      child.exited,
    ]);
    return { code, stdout, stderr };
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#holder.kill("SIGKILL");
    await this.#holder.exited;
    rmSync(this.#folder, { recursive: true, force: true });
  }
}

export const canMakeMachines: boolean = await Machine.make().then(
  (machine) => machine[Symbol.asyncDispose]().then(() => true),
  () => false,
);

/** Replaces `test` for tests that use a `Machine`. */
export const withMachine: ReturnType<typeof needs> = needs(
  "root with Linux namespaces, overlayfs and ip",
  canMakeMachines,
);
