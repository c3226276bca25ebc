/** A deployment on virtual time: the real commands, directory and nodes, with simulated machines in the place of systemd's. */
import { expect } from "bun:test";
import {
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { CarillonError } from "../../../../core/errors.ts";
import { type DeployNode, hostOf } from "../../../../edge/cli/deploy/platform.ts";
import type { Driver } from "../../../../edge/cli/rollout/driver.ts";
import { drivers } from "../../../../edge/cli/rollout/drivers.ts";
import { receiptName } from "../../../../edge/cli/rollout/node_files.ts";
import { configDigest, Workspace } from "../../../../edge/cli/rollout/workspace.ts";
import { type Ended, runProgram } from "../../../harness/program.ts";
import { SimulatedProgram } from "../../../harness/simulation/program.ts";
import { Simulation } from "../../../harness/simulation/simulation.ts";
import { replace } from "../../../harness/simulation/time.ts";
import { elapse, until } from "../../../harness/until.ts";
import { awsVariables, type FakeBucket, startBucket } from "../../backups/bucket.ts";

/** The nth node of the nth region begins on the host 10.0.0.NN. */
const regionNames = ["fra", "iad", "sin"];

export class Site implements AsyncDisposable {
  readonly #simulation = new Simulation({ stepMs: 2 });
  readonly #root = mkdtempSync(join(tmpdir(), "carillon-site-"));
  readonly directory = join(this.#root, "deployment");
  /** What rollouts have changed, such as "retire sin-1". */
  readonly actions: string[] = [];
  /** The hosts that ssh cannot reach. */
  readonly dead = new Set<string>();
  bucket!: FakeBucket;
  /** The rollout dies after an action for which this is true. Of a backup, it has then sent only the beginning. */
  diesAfter: (action: string) => boolean = () => false;
  /** All input that was sent to commands beside nodes. */
  streamed = "";
  /** Runs when the machines check their files, which a restore has them do after its plan. */
  onCheck: () => Promise<void> = () => Promise.resolve();
  keepsRetiredData = true;
  /** As in a container, a node shows the configuration file that it was started with, and gets no other. */
  hasImages = false;
  /** The platform's id of the place that the rollouts reach. */
  location = "production";
  #hasDied = false;
  readonly #hosts = new Map<string, string>();
  readonly #processes = new Map<string, SimulatedProgram>();
  readonly #undos = [
    replace(drivers, { systemd: () => this.#driver() }),
    // Virtual time would not wait for git.
    replace(Workspace.prototype, {
      run: () => Promise.resolve({ code: 127, stdout: "", stderr: "no such tool" }),
    }),
  ];

  /** `sizes`: the number of nodes by region. `layout`: the TOML for their groups. */
  async start(
    sizes: Readonly<Record<string, number>>,
    layout: string = Object.keys(sizes).map((name) => `[regions.${name}]`).join("\n"),
  ): Promise<void> {
    // An address must have its machine before a node dials it.
    for (let id = 11; id < 50; id++) this.#simulation.machine(id);
    this.bucket = await startBucket();
    const source = join(this.#root, "source.toml");
    writeFileSync(
      source,
      `${Object.entries(sizes).map(([region, size]) => entriesOf(region, size)).join("")}${layout}\n`,
    );
    const backups =
      `--backup-to s3://b/{region} --backup-endpoint ${this.bucket.url} --backup-every 10s --backup-encrypt`;
    const words = `deploy systemd --no-tls --config ${source} --out ${this.directory} ${backups}`.split(" ");
    succeeded(await runProgram(words, { env: awsVariables }));
    await this.must("up");
  }

  async addRegion(region: string, size: number): Promise<void> {
    writeFileSync(join(this.directory, "added.toml"), `${entriesOf(region, size)}[regions.${region}]\n`);
    await this.must(`add-region ${region}`);
  }

  rollout(words: string): Promise<Ended> {
    this.#hasDied = false;
    return runProgram(["rollout", ...words.split(" "), "--dir", this.directory, "--wait", "60s"]);
  }

  async must(words: string): Promise<string> {
    return succeeded(await this.rollout(words));
  }

  /** Returns the error of a rollout that must fail, and change neither a machine, the cluster nor the directory. */
  async refused(words: string): Promise<string> {
    const state = (): unknown => [this.actions.join(), this.#read("carillon.toml"), this.#read("added.toml")];
    const before = state();
    const { code, stdout, stderr } = await this.rollout(words);
    expect(code, stdout).not.toBe(0);
    expect(state()).toEqual(before);
    return stderr;
  }

  /** Runs a command that must succeed, and returns its output. */
  async at(node: string, words: string): Promise<string> {
    return succeeded(await this.#carillon(this.#hosts.get(node)!, words.split(" "))).trim();
  }

  /** The HTTP status of a read; 0 without a response. */
  async statusOf(node: string, key: string, token: string = this.#read("secrets/token")): Promise<number> {
    const options = { headers: { Authorization: `Bearer ${token}` }, signal: AbortSignal.timeout(1_000) };
    const read = fetch(`http://${this.#hosts.get(node)}:4100/v1/kv/${key}`, options);
    return await read.then(async (response) => (await response.text(), response.status)).catch(() => 0);
  }

  /** Waits for a complete backup that begins after now. */
  async backedUp(): Promise<void> {
    const now = new Date(Date.now() + 1_000).toISOString().replaceAll(":", "");
    await until(
      () => `a backup is complete, among ${[...this.bucket.objects.keys()].slice(-20).join("\n")}`,
      () => {
        const manifests = [...this.bucket.objects].filter(([key]) =>
          key.endsWith("part.json") && key.split("/")[1]! > now
        )
          .map(([, bytes]) =>
            JSON.parse(new TextDecoder().decode(bytes)) as { part: string; parts: string[] }
          );
        return manifests.some(({ parts }) =>
          parts.every((name) => manifests.some(({ part }) => part === name))
        );
      },
      60_000,
    );
  }

  /** Kills the nodes whose names begin with one of the prefixes. Returns their hosts. */
  stop(...prefixes: string[]): string[] {
    const hosts = [...this.#hosts].filter(([name]) => prefixes.some((one) => name.startsWith(one))).map((
      [, host],
    ) => host);
    for (const host of hosts) this.#processes.get(host)?.kill("SIGKILL");
    return hosts;
  }

  /** Gives these nodes new machines under the same host names. */
  async lose(...prefixes: string[]): Promise<void> {
    for (const host of this.stop(...prefixes)) {
      rmSync(join(this.#root, host), { recursive: true, force: true });
    }
    await this.noticed();
  }

  noticed(): Promise<void> {
    return elapse(4_000, "the nodes suspect a peer, on virtual time");
  }

  boot(name: string, host: string = this.#hosts.get(name)!): void {
    this.#processes.get(host)?.kill("SIGKILL");
    const machine = this.#simulation.machine(Number(host.split(".")[3]));
    const onOutput = (_: unknown, bytes: Uint8Array): void =>
      writeFileSync(join(this.#root, host, "log"), bytes, { flag: "a" });
    const words = ["start", ...this.#settings(name, host)];
    this.#processes.set(
      host,
      new SimulatedProgram(this.#simulation, words, { environment: {}, machine, onOutput }),
    );
  }

  /** Starts a node on an empty volume, as Kubernetes does. */
  bootEmpty(name: string): void {
    this.#install(name, this.#hosts.get(name)!);
    this.boot(name);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const undo of this.#undos) undo();
    await this.bucket?.[Symbol.asyncDispose]();
    this.#simulation[Symbol.dispose]();
    rmSync(this.#root, { recursive: true, force: true });
  }

  #driver(): Driver {
    const path = (node: DeployNode, name: string): string => join(this.#root, hostOf(node), name);
    const on =
      <T>(action: string | null, effect: (node: DeployNode) => T) =>
      async (node: DeployNode): Promise<Awaited<T>> => {
        if (this.#hasDied || this.dead.has(hostOf(node))) {
          throw new CarillonError("internal", `Cannot reach ${hostOf(node)}`);
        }
        if (action !== null) this.#note(`${action} ${node.name}`);
        return await effect(node);
      };
    const digest = (): string => configDigest(readFileSync(join(this.directory, "carillon.toml")));
    const record = (node: DeployNode): void => {
      writeFileSync(path(node, "started"), digest());
      if (this.hasImages) cpSync(join(this.directory, "carillon.toml"), path(node, "image.toml"));
    };
    return {
      keepsRetiredData: this.keepsRetiredData,
      check: () => this.onCheck(),
      location: () => Promise.resolve({ description: `in ${this.location}`, ids: [this.location] }),
      stateOf: on(null, (node) => {
        const process = this.#processes.get(hostOf(node));
        if (process?.exitCode === null && process.signalCode === null) return "running";
        return existsSync(path(node, "data")) ? "stopped" : "absent";
      }),
      mayHaveData: on(null, (node) => existsSync(path(node, "data/superblock"))),
      isCurrent: (node, config) =>
        on(null, () => textOf(path(node, "started")) === (config ? configDigest(config) : digest()))(node),
      install: on("install", async (node) => {
        this.#install(node.name, hostOf(node));
        succeeded(await runProgram(["config", "check", ...this.#settings(node.name, hostOf(node))]));
      }),
      ...!this.hasImages &&
        { amend: on("amend", (node) => (this.#install(node.name, hostOf(node)), record(node))) },
      restart: on("restart", (node) => (record(node), this.boot(node.name, hostOf(node)))),
      retire: on("retire", (node) => {
        this.#processes.get(hostOf(node))?.kill("SIGKILL");
        rmSync(path(node, "data.receipt"), { force: true });
        if (existsSync(path(node, "data"))) {
          renameSync(path(node, "data"), path(node, `retired-${this.actions.length}`));
        }
      }),
      filesOf: on(null, (node) => {
        const files = Object.entries({
          [receiptName]: path(node, "data.receipt"),
          "carillon.toml": path(node, "image.toml"),
        });
        return new Map(
          files.filter(([, file]) => existsSync(file)).map(([name, file]) => [name, readFileSync(file)]),
        );
      }),
      saveReceipt: (node, text) => Promise.resolve(writeFileSync(path(node, "data.receipt"), text)),
      crashOf: () => Promise.resolve(null),
      sendCertificate: () => Promise.resolve(),
      logOf: (node) => textOf(path(node, "log")).slice(-1_000),
      exec: async (node, script, { stream } = {}) => {
        const isLock = script.includes("readlink");
        if (this.#hasDied && !isLock) throw new Error("killed");
        if (this.dead.has(hostOf(node))) return { code: 255, stdout: "", stderr: "No route to host" };
        if (!script.startsWith("carillon ")) {
          return { code: 0, stdout: /ln -s (\S+)/.exec(script)?.[1] ?? "", stderr: "" };
        }
        const [action] =
          /recover --lose|nodes invite \S+|regions add|groups set|backup (restore|close|open)/.exec(script) ??
            [];
        if (action !== undefined && !script.includes("--dry-run")) this.#note(action);
        const blocks = stream === undefined ? [] : await Array.fromAsync(stream);
        this.streamed += Buffer.concat(blocks).toString("latin1");
        const words = script.replaceAll("'", "").split(" ").slice(1);
        return await this.#carillon(
          hostOf(node),
          words,
          Buffer.concat(this.#hasDied ? blocks.slice(0, -2) : blocks),
        );
      },
    };
  }

  #note(action: string): void {
    this.actions.push(action);
    this.#hasDied = this.diesAfter(action);
  }

  #install(name: string, host: string): void {
    const [home, secrets] = [join(this.#root, host), join(this.directory, "secrets")];
    this.#hosts.set(name, host);
    mkdirSync(join(home, "data"), { recursive: true, mode: 0o700 });
    cpSync(join(secrets, "node"), home, { recursive: true });
    cpSync(join(secrets, "token"), join(home, "token"));
    writeFileSync(join(home, "carillon.toml"), this.#read("carillon.toml").replaceAll("/etc/carillon", home));
    const invitation = join(secrets, `${name}.invitation`);
    if (existsSync(invitation)) cpSync(invitation, join(home, "data/join.token"));
    else if (!existsSync(join(home, "data/node.key"))) {
      cpSync(join(secrets, `${name}.key`), join(home, "data/node.key"));
    }
  }

  #settings(name: string, host: string): string[] {
    const home = join(this.#root, host);
    // The generated unit sets this in the environment.
    const plaintext = "--listen.plaintext on";
    return `--config ${home}/carillon.toml --node.name ${name} --node.data ${home}/data --listen.http ${host}:4100 ${plaintext}`
      .split(" ");
  }

  #carillon(host: string, words: readonly string[], input: Uint8Array = new Uint8Array()): Promise<Ended> {
    return runProgram(words, {
      env: { CARILLON_URL: `http://${host}:4100`, CARILLON_TOKEN: this.#read("secrets/token") },
      input,
    });
  }

  #read(name: string): string {
    return textOf(join(this.directory, name));
  }
}

function entriesOf(region: string, size: number): string {
  return Array.from({ length: size }, (_, index) => {
    const host = `10.0.0.${regionNames.indexOf(region) + 1}${index + 1}`;
    return `[[nodes]]\nname = "${region}-${
      index + 1
    }"\nregion = "${region}"\nlink = "${host}:4101"\nhttp = "http://${host}:4100"\n`;
  }).join("");
}

function textOf(path: string): string {
  return existsSync(path) ? readFileSync(path, "utf8").trim() : "";
}

function succeeded({ code, stdout, stderr }: Ended): string {
  expect(code, `${stdout}${stderr}`).toBe(0);
  return stdout;
}
