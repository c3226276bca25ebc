/** The steps that the tests of Kubernetes and Fly share. They run in /root of a machine, as an operator would type them. */
import { expect } from "bun:test";
import { builtCommand } from "../../../harness/real_cluster.ts";
import { dockerOfTheTest } from "./kit.ts";
import type { Machine } from "./machine.ts";

/** What the stories need that also run on a real engine (tests/containers). */
export type Shell = Pick<Operator, "install" | "run">;

export class Operator {
  readonly #machine: Machine;
  readonly #platform: string;
  readonly #directory: string;

  constructor(machine: Machine, platform: string) {
    this.#machine = machine;
    this.#platform = platform;
    this.#directory = `deploy/${platform}`;
    machine.copy(builtCommand()[0]!, "/usr/local/bin/carillon");
    machine.write("/usr/local/bin/docker", dockerOfTheTest, 0o755);
  }

  /** Returns what the script prints. Throws with the machine's logs if it fails. */
  async run(script: string): Promise<string> {
    const { code, stdout, stderr } = await this.#machine.run(`set -e; ${script}`, { directory: "/root" });
    if (code === 0) return stdout;
    const logs = await this.#machine.run("tail -n 8 /var/log/c-*.log /var/log/kubelet.log");
    throw new Error(`Cannot run ${script}: exit code ${code}\n${stdout}${stderr}${logs.stdout}`);
  }

  /** The nodes whose processes have started since the last call, in order. */
  async starts(): Promise<string[]> {
    const text = await this.run("cat /var/lib/sandboxes/starts; : > /var/lib/sandboxes/starts");
    return text.split("\n").filter((line) => line !== "");
  }

  /** With a file for every node, and one that must reach none. */
  async install(flags: string): Promise<void> {
    await this.run(`carillon deploy ${this.#platform} ${flags}; cd ${this.#directory}
      mkdir secrets/node; echo shipped > secrets/node/extra; echo private > secrets/backup.key
      cp /usr/local/bin/carillon .; [ ! -f Dockerfile ] || docker build .; sh up.sh`);
  }

  /** Standard input reaches cli.sh, and the node has its file. */
  async expectServing(sandbox: string): Promise<void> {
    const cli = `sh ${this.#directory}/cli.sh`;
    await this.run(`printf new | ${cli} kv put flags -; ${cli} kv put 'it'\\''s $HOME' 'a "b" \\n *'`);
    expect(await this.run(`${cli} kv get flags; ${cli} kv get "it's \\$HOME"`)).toBe('newa "b" \\n *');
    const pid = `$(sed 's/.*"pid":\\([0-9]*\\).*/\\1/' /var/lib/sandboxes/${sandbox}.json)`;
    expect(await this.run(`cat /proc/${pid}/root/etc/carillon/extra`)).toBe("shipped\n");
  }

  async changeSetting(): Promise<void> {
    await this.run(`printf '\\n[store]\\nvalueKb = 1100\\n' >> ${this.#directory}/carillon.toml`);
  }

  /** A client writes all the while. */
  async expectRollingRestart(sandboxes: readonly string[]): Promise<void> {
    const urls = `$(sed -n 's/^http = "\\(https.*\\)"/\\1/p' carillon.toml | paste -sd,)`;
    await this.run(`cd ${this.#directory}
      export CARILLON_URL=${urls} CARILLON_CA=secrets/tls/ca.crt
      while [ ! -e /tmp/enough ]; do CARILLON_TOKEN=$(cat secrets/clients/app.token) carillon kv put load 1; sleep 0.3; done &
      sh up.sh || failed=1; touch /tmp/enough; wait $!; [ -z "$failed" ]`);
    expect(await this.starts()).toEqual([...sandboxes]);
  }

  /** `hosts`: the DNS names of some nodes. No node restarts. */
  async expectRenewal(hosts: readonly string[]): Promise<void> {
    const before = await this.serials(hosts);
    await this.run("carillon rollout renew");
    expect((await this.serials(hosts)).filter((serial) => before.includes(serial))).toEqual([]);
    expect(await this.starts()).toEqual([]);
  }

  serials(hosts: readonly string[]): Promise<string[]> {
    return Promise.all(
      hosts.map((host) =>
        this.run(
          `openssl s_client -connect ${host}:4100 </dev/null 2>/dev/null | openssl x509 -noout -serial`,
        )
      ),
    );
  }
}
