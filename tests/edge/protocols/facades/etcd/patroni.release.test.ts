/** The real Patroni with two PostgreSQL servers, over the JSON gateway of three nodes. */
import { expect } from "bun:test";
import { chmodSync, existsSync, readdirSync, readFileSync } from "node:fs";
import { open } from "../../../../../mod.ts";
import { freePorts } from "../../../../harness/ports.ts";
import { needs } from "../../../../harness/prerequisite.ts";
import { elapse } from "../../../../harness/until.ts";
import { root } from "../../../security/credentials/callers.ts";
import { Daemon, Scratch, startCluster } from "./programs.ts";

const versions = "/usr/lib/postgresql";
const bin = (existsSync(versions) ? readdirSync(versions) : []).map((version) => `${versions}/${version}/bin`)
  .find((directory) => existsSync(`${directory}/postgres`));
/** PostgreSQL refuses to run as root. */
const asUser = process.getuid?.() === 0
  ? ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups"]
  : [];
/** Patroni's minimum. */
const ttl = 20;

class Member implements AsyncDisposable {
  readonly patroni: Daemon;
  readonly #data: string;
  readonly #port: number;

  constructor(scratch: Scratch, name: string, [api, port]: readonly number[], endpoints: readonly string[]) {
    this.#data = scratch.file(name);
    this.#port = port!;
    const config = {
      scope: "test",
      name,
      restapi: { listen: `127.0.0.1:${api}`, connect_address: `127.0.0.1:${api}` },
      etcd3: { hosts: endpoints, use_proxies: true, username: "root", password: root },
      watchdog: { mode: "off" },
      bootstrap: {
        dcs: { ttl, loop_wait: 1, retry_timeout: 9 },
        initdb: ["no-sync", { auth: "trust" }],
      },
      postgresql: {
        listen: `127.0.0.1:${port}`,
        connect_address: `127.0.0.1:${port}`,
        data_dir: this.#data,
        bin_dir: bin,
        pgpass: scratch.file(`${name}.pgpass`),
        authentication: { superuser: { username: "postgres" }, replication: { username: "postgres" } },
        parameters: { unix_socket_directories: scratch.path, fsync: "off", shared_buffers: "16MB" },
        basebackup: ["no-sync", { checkpoint: "fast" }],
      },
    };
    const file = scratch.file(`${name}.yml`, JSON.stringify(config));
    this.patroni = new Daemon([...asUser, "patroni", file], scratch.file(`${name}.log`));
  }

  /** Null if the server does not respond. */
  async query(sql: string): Promise<string | null> {
    const command = [
      `${bin}/psql`,
      "-XAtq",
      "-h",
      "127.0.0.1",
      "-p",
      String(this.#port),
      "-U",
      "postgres",
      "-c",
      sql,
    ];
    const psql = Bun.spawn(command, { stdin: "ignore", stderr: "ignore" });
    const output = await new Response(psql.stdout).text();
    return await psql.exited === 0 ? output.trim() : null;
  }

  async isPrimary(): Promise<boolean> {
    return await this.query("select pg_is_in_recovery()") === "f";
  }

  /** Like a failure of the machine: Patroni cannot give up its lease. */
  async [Symbol.asyncDispose](): Promise<void> {
    if (this.patroni.process.signalCode !== null) return;
    await this.patroni[Symbol.asyncDispose]();
    const pidFile = `${this.#data}/postmaster.pid`;
    const pid = existsSync(pidFile) ? parseInt(readFileSync(pidFile, "utf8")) : 0;
    if (pid > 0 && existsSync(`/proc/${pid}`)) process.kill(pid, "SIGQUIT");
  }
}

needs("Patroni and PostgreSQL", Bun.which("patroni") !== null && bin !== undefined)(
  "Patroni keeps its leader across a fail-over, and promotes the replica when the leader dies",
  async () => {
    using scratch = new Scratch();
    chmodSync(scratch.path, 0o777);
    await using cluster = await startCluster({}, { CARILLON_LISTEN_TOKEN: root });
    await using carillon = await open(cluster.nodes.map(({ url }) => url), { token: root });
    const leader = async (): Promise<string | undefined> =>
      (await carillon.kv.get("etcd/keys//service/test/leader"))?.text();
    await using first = new Member(scratch, "first", await freePorts(2), cluster.endpoints);
    await first.patroni.until(
      "it leads",
      async () => await leader() === "first" && await first.isPrimary(),
      120_000,
    );
    expect(await first.query("create table t as select 1")).toBe("");
    await using second = new Member(scratch, "second", await freePorts(2), cluster.endpoints);
    await second.patroni.until(
      "it has the table",
      async () => await second.query("select * from t") === "1",
      120_000,
    );

    let [isSampling, samples, twoLeaders] = [true, 0, 0];
    const sampling = (async () => {
      for (; isSampling; samples++) {
        // In this order, the first must have been a primary after the second became one.
        if (await second.isPrimary() && await first.isPrimary()) twoLeaders++;
        await elapse(300, "the sampling interval");
      }
    })();
    try {
      const { groups: [main] } = await carillon.status();
      await cluster.nodes.find(({ name }) => name === main!.coordinator)!.kill();
      const logged = first.patroni.output.length;
      await first.patroni.until(
        "it has kept the lock",
        () =>
          Promise.resolve(first.patroni.output.slice(logged).split("the leader with the lock").length > 3),
      );
      expect([await leader(), await first.isPrimary(), await second.isPrimary()]).toEqual([
        "first",
        true,
        false,
      ]);

      await first[Symbol.asyncDispose]();
      await second.patroni.until("it is promoted", () => second.isPrimary(), 180_000);
    } finally {
      isSampling = false;
      await sampling;
    }
    expect([await leader(), await second.query("insert into t values (2) returning 2")]).toEqual([
      "second",
      "2",
    ]);
    expect({ twoLeaders, isSampled: samples > 5 }).toEqual({ twoLeaders: 0, isSampled: true });
  },
  400_000,
);
