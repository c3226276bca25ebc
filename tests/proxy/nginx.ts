/** nginx as docs/operating/proxy.md configures it, in front of three node processes on loopback. */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { readFile, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { freePorts, RealCluster } from "../harness/real_cluster.ts";
import { blocksOf } from "../readme/console.ts";
import { until } from "../harness/until.ts";

const root = join(import.meta.dir, "../..");

/** Debian installs it in /usr/sbin, which is only on root's PATH. */
export const nginx: string | null = Bun.which("nginx", { PATH: `${process.env["PATH"]}:/usr/sbin` });

/** The nodes accept the host name that the proxy sends. */
export function startCluster(): Promise<RealCluster> {
  return RealCluster.start({
    durability: "async",
    async beforeStart(nodes) {
      for (const { config } of nodes) {
        await writeFile(
          config,
          (await readFile(config, "utf8")).replace("[listen]\n", '[listen]\nhosts = ["carillon"]\n'),
        );
      }
    },
  });
}

export class Proxy implements AsyncDisposable {
  readonly url: string;
  readonly #process: Bun.Subprocess<"ignore", "ignore", "pipe">;
  readonly #folder: string;

  private constructor(url: string, process: Bun.Subprocess<"ignore", "ignore", "pipe">, folder: string) {
    this.url = url;
    this.#process = process;
    this.#folder = folder;
  }

  /** `page` is served at `/`. `resumesWatches`: without the line that the guide names for that. */
  static async start(cluster: RealCluster, page = "", { resumesWatches = false } = {}): Promise<Proxy> {
    const folder = mkdtempSync(join(tmpdir(), "carillon-nginx-"));
    const [port] = await freePorts(1);
    const names = ["fra-1:4100", "fra-2:4100", "fra-3:4100"];
    let site = blocksOf(readFileSync(join(root, "docs/operating/proxy.md"), "utf8"), "nginx")[0]!.replace(
      "listen 80;",
      `listen 127.0.0.1:${port};`,
    );
    if (resumesWatches) site = site.replace('proxy_set_header Last-Event-ID "";', "");
    cluster.nodes.forEach(({ httpPort }, index) =>
      site = site.replace(names[index]!, `127.0.0.1:${httpPort}`)
    );
    site = site.replace(
      /\}\s*$/,
      `  location = / { root ${folder}; index page.html; }\n  location = /page.html { root ${folder}; }\n}\n`,
    );
    const temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map((name) =>
      `${name}_temp_path ${folder}/${name};`
    ).join(" ");
    // Otherwise its workers would run as a user who cannot read this directory.
    const user = process.getuid!() === 0 ? "user root;" : "";
    writeFileSync(join(folder, "page.html"), page);
    writeFileSync(
      join(folder, "nginx.conf"),
      `${user} daemon off; worker_processes 1; pid ${folder}/pid; events {}\nhttp { access_log off; ${temporary}\n${site}}\n`,
    );
    const child = Bun.spawn([nginx!, "-e", "stderr", "-p", folder, "-c", join(folder, "nginx.conf")], {
      stdin: "ignore",
      stdout: "ignore",
      stderr: "pipe",
    });
    const proxy = new Proxy(`http://127.0.0.1:${port}`, child, folder);
    try {
      await until("nginx responds", async () => {
        if (child.exitCode !== null) throw new Error("nginx has exited");
        return (await fetch(proxy.url).catch(() => null))?.ok;
      });
    } catch (cause) {
      throw new Error(`Cannot start nginx: ${await endOf(child)}`, { cause });
    }
    return proxy;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await endOf(this.#process);
    rmSync(this.#folder, { recursive: true, force: true });
  }
}

/** Stops nginx, and returns its error output. */
async function endOf(child: Bun.Subprocess<"ignore", "ignore", "pipe">): Promise<string> {
  child.kill();
  await child.exited;
  return await new Response(child.stderr).text();
}
