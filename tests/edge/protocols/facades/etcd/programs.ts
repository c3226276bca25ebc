/** What the long tests of the etcd port share: other programs, certificates, and clusters of real processes. */
import { closeSync, mkdtempSync, openSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { freePorts } from "../../../../harness/ports.ts";
import { type ClusterOptions, RealCluster, type RealNode } from "../../../../harness/real_cluster.ts";
import { until } from "../../../../harness/until.ts";

const once = { execute: async (call: () => unknown) => await call() } as never;
/** For `etcd3`, which would otherwise repeat writes whose outcome is unknown, and avoid a host after errors. */
export const faultHandling = { global: once, host: () => once };

export class Scratch implements Disposable {
  readonly path: string = mkdtempSync(join(tmpdir(), "carillon-etcd-"));

  file(name: string, content?: string): string {
    if (content !== undefined) writeFileSync(join(this.path, name), content);
    return join(this.path, name);
  }

  /** Makes `name.crt` and `name.key`, for a server or client on loopback. The CA is made when it is first named. */
  certificate(
    name: string,
    authority = "ca",
  ): { readonly cert: string; readonly key: string; readonly ca: string } {
    const make = (name: string, ...more: string[]): void => {
      const request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2".split(" ");
      const files = ["-subj", `/CN=${name}`, "-keyout", `${name}.key`, "-out", `${name}.crt`];
      const { success, stderr } = Bun.spawnSync(["openssl", ...request, ...files, ...more], {
        cwd: this.path,
      });
      if (!success) throw new Error(`Cannot make a certificate: ${stderr}`);
    };
    if (Bun.file(this.file(`${authority}.crt`)).size === 0) make(authority);
    const extensions = ["basicConstraints=CA:FALSE", "subjectAltName=DNS:localhost,IP:127.0.0.1"];
    make(
      name,
      "-CA",
      `${authority}.crt`,
      "-CAkey",
      `${authority}.key`,
      ...extensions.flatMap((one) => ["-addext", one]),
    );
    return {
      cert: this.file(`${name}.crt`),
      key: this.file(`${name}.key`),
      ca: this.file(`${authority}.crt`),
    };
  }

  [Symbol.dispose](): void {
    rmSync(this.path, { recursive: true, force: true, maxRetries: 5 });
  }
}

/** A program that runs until it is disposed of. */
export class Daemon implements AsyncDisposable {
  readonly process: Bun.Subprocess;
  readonly #log: string;

  constructor(command: readonly string[], log: string) {
    const output = openSync(this.#log = log, "a");
    this.process = Bun.spawn([...command], {
      // A program that runs as another user may have no access to the checkout.
      cwd: dirname(log),
      stdin: "ignore",
      stdout: output,
      stderr: output,
      env: cleanEnvironment(),
    });
    closeSync(output);
  }

  get output(): string {
    return readFileSync(this.#log, "utf8");
  }

  /** Like `until`, but an error counts as "not yet", and the message shows the program's output. */
  until<T>(what: string, probe: () => Promise<T | false | undefined>, timeoutMs?: number): Promise<T> {
    return until(() => `${what}. Output:\n${this.output.slice(-4_000)}`, () => {
      if (this.process.exitCode !== null) {
        throw new Error(`Cannot wait until ${what}:\n${this.output.slice(-4_000)}`);
      }
      return probe().catch(() => false as const);
    }, timeoutMs);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.process.kill("SIGKILL");
    await this.process.exited;
  }
}

/** Without proxies, or settings for the programs under test. */
function cleanEnvironment(): Record<string, string> {
  return { PATH: process.env["PATH"]!, LANG: "C.UTF-8", ETCDCTL_API: "3" };
}

export async function etcdctl(...args: readonly string[]): Promise<{ code: number; output: string }> {
  const options = { env: cleanEnvironment(), stdin: "ignore", stderr: "pipe" } as const;
  const child = Bun.spawn(["etcdctl", "--dial-timeout=40s", "--command-timeout=40s", ...args], options);
  const [out, error] = await Promise.all([
    new Response(child.stdout).text(),
    new Response(child.stderr).text(),
  ]);
  return { code: await child.exited, output: (out + error).trim() };
}

/** A real etcd of one member. */
export async function startEtcd(
  scratch: Scratch,
  scheme = "http",
  flags: readonly string[] = [],
): Promise<Daemon & { readonly url: string }> {
  const [client, peer] = await freePorts(2);
  const [url, peerUrl] = [`${scheme}://127.0.0.1:${client}`, `http://127.0.0.1:${peer}`];
  const etcd = new Daemon([
    "etcd",
    `--data-dir=${scratch.file("etcd")}`,
    ...[`--listen-client-urls=${url}`, `--advertise-client-urls=${url}`],
    ...[`--listen-peer-urls=${peerUrl}`, `--initial-advertise-peer-urls=${peerUrl}`],
    `--initial-cluster=default=${peerUrl}`,
    ...flags,
  ], scratch.file("etcd.log"));
  try {
    await etcd.until(
      "etcd is ready",
      () => Promise.resolve(/serving .*client (requests|traffic)/.test(etcd.output)),
    );
  } catch (error) {
    await etcd[Symbol.asyncDispose]();
    throw error;
  }
  return Object.assign(etcd, { url });
}

/** Three nodes. `endpoints` has the `host:port` of each one's etcd port. */
export async function startCluster(
  options: ClusterOptions = {},
  env: Readonly<Record<string, string>> = {},
): Promise<RealCluster & { readonly endpoints: readonly string[] }> {
  const endpoints = (await freePorts(3)).map((port) => `127.0.0.1:${port}`);
  const beforeStart = (nodes: readonly RealNode[]): Promise<void> =>
    Promise.resolve(nodes.forEach((node, at) => node.env = { ...env, CARILLON_LISTEN_ETCD: endpoints[at]! }));
  return Object.assign(await RealCluster.start({ ...options, beforeStart }), { endpoints });
}
