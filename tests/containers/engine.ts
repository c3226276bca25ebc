/** A running engine.sh, in which a test runs commands as an operator would type them. */
import { copyFileSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { dirname, join, posix } from "node:path";
import type { Subprocess } from "bun";
import { dockerfileOf } from "../../tools/release/stage.ts";
import { version } from "../../edge/version.ts";
import { needs, type Test } from "../harness/prerequisite.ts";
import { builtCommand } from "../harness/real_cluster.ts";
import { until } from "../harness/until.ts";
import { engineScript, missingForEngine } from "./available.ts";

const root = join(import.meta.dir, "../..");

/** Replaces `test`. */
export const withEngine: Test = needs(missingForEngine ?? "", missingForEngine === null);

/** The longest that a file of these tests may take. */
export const testMsMax = 15 * 60_000;

export const releaseImage = `carillon:${version}`;

export interface Done {
  readonly code: number;
  readonly stdout: string;
  readonly stderr: string;
}

const describeContainers = `docker ps --all
  for id in $(docker ps --all --quiet); do docker logs --tail 15 $id; done
  [ -e ~/.kube/config ] || exit 0
  kubectl get pods --all-namespaces --output wide
  kubectl get events --all-namespaces --field-selector type=Warning | tail -n 15
  tail -n 15 /var/log/pods/*/*/*.log`;

export class Engine implements AsyncDisposable {
  /** Variables of all later commands. */
  readonly environment: Record<string, string> = {};
  readonly #script: Subprocess<"pipe", "pipe", "inherit">;
  /** Of the first process in the engine's namespaces. */
  readonly pid: string;

  private constructor(script: Subprocess<"pipe", "pipe", "inherit">, pid: string, path: string) {
    this.#script = script;
    this.pid = pid;
    Object.assign(this.environment, { HOME: "/root", PATH: path });
  }

  /** This checkout's executable is `carillon` in the engine. The first start on a machine downloads the programs. */
  static async start(kind: "docker" | "kubernetes"): Promise<Engine> {
    const [executable] = builtCommand();
    // The engine ends with its standard input, and so also if this process is killed.
    const script = Bun.spawn(["bash", engineScript, kind, 'echo "$ENGINE_PID $PATH"; cat'], {
      stdin: "pipe",
      stdout: "pipe",
      stderr: "inherit",
    });
    const { value } = await script.stdout.getReader().read();
    if (value === undefined) throw new Error(`Cannot start the engine: exit code ${await script.exited}`);
    const [pid, path] = Buffer.from(value).toString().trim().split(" ");
    const engine = new Engine(script, pid!, path!);
    engine.copy(executable!, "/usr/local/bin/carillon");
    return engine;
  }

  /** Where this process finds a file of the engine. Relative paths begin at /w. No part may be an absolute link. */
  path(inside: string): string {
    return `/proc/${this.pid}/root${posix.resolve("/w", inside)}`;
  }

  read(path: string): string {
    return readFileSync(this.path(path), "utf8");
  }

  write(path: string, content: string | Uint8Array): void {
    mkdirSync(dirname(this.path(path)), { recursive: true });
    writeFileSync(this.path(path), content);
  }

  copy(source: string, target: string): void {
    mkdirSync(dirname(this.path(target)), { recursive: true });
    copyFileSync(source, this.path(target));
  }

  /** Starts a bash script in /w, which stops at its first failure. It ends with the engine at the latest. */
  spawn(script: string): Subprocess<"pipe", "pipe", "pipe"> {
    const namespaces = ["--mount", "--net", "--pid", "--uts", "--ipc", "--cgroup"];
    const shell = ["/bin/bash", "-euo", "pipefail", "-c", `cd /w\n${script}`];
    return Bun.spawn([Bun.which("nsenter")!, "--target", this.pid, ...namespaces, ...shell], {
      env: this.environment,
      stdin: "pipe",
      stdout: "pipe",
      stderr: "pipe",
    });
  }

  /** Runs a script that may fail. */
  async attempt(script: string): Promise<Done> {
    const shell = this.spawn(script);
    void shell.stdin.end();
    const [stdout, stderr, code] = await Promise.all([
      new Response(shell.stdout).text(),
      new Response(shell.stderr).text(),
      shell.exited,
    ]);
    return { code, stdout, stderr };
  }

  /** Returns what the script prints. Throws with the containers' logs if it fails. */
  async run(script: string): Promise<string> {
    const { code, stdout, stderr } = await this.attempt(script);
    if (code === 0) return stdout;
    throw new Error(`Cannot run ${script}: exit code ${code}\n${stdout}${stderr}${await this.#describe()}`);
  }

  /** Repeats a script until it succeeds, and returns what it has printed then. */
  async until(script: string, timeoutMs: number = 240_000): Promise<string> {
    let last: Done | undefined;
    try {
      // The pause leaves the CPU to the nodes.
      const succeeds = async (): Promise<boolean> =>
        (last = await this.attempt(`trap '[ $? = 0 ] || sleep 0.5' EXIT\n${script}`)).code === 0;
      await until(script, succeeds, timeoutMs);
      return last!.stdout;
    } catch (error) {
      throw new Error(`${(error as Error).message}\n${last?.stdout}${last?.stderr}${await this.#describe()}`);
    }
  }

  /**
   * Builds `releaseImage` from the release's Dockerfile, and hands it to the kubelet if there is one. `context`: an
   * unpacked archive of the release. Default: the same files, with the executable that is already built.
   */
  async buildReleaseImage(context?: string): Promise<void> {
    const repository = "https://example.com/carillon";
    this.write("/root/staged/Dockerfile", dockerfileOf({ version, repository }));
    if (context === undefined) {
      context = "/root/staged/archive";
      for (const file of ["LICENSE", "THIRD_PARTY_NOTICES.md", "tools/release/BUN_NOTICES.md"]) {
        this.copy(join(root, file), `${context}/${posix.basename(file)}`);
      }
      await this.run(`cp /usr/local/bin/carillon ${context}`);
    }
    await this.run(`docker build --file /root/staged/Dockerfile --tag ${releaseImage} ${context}
      [ ! -e ~/.kube/config ] || load ${releaseImage}`);
  }

  async #describe(): Promise<string> {
    return (await this.attempt(`set +e; exec 2>&1; ${describeContainers}`)).stdout;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    void this.#script.stdin.end();
    const code = await this.#script.exited;
    if (code !== 0) throw new Error(`Cannot stop the engine: exit code ${code}`);
  }
}
