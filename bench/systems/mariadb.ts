/** One MariaDB server on loopback, with an InnoDB table of records. */
import { existsSync } from "node:fs";
import { writeFile } from "node:fs/promises";
import { userInfo } from "node:os";
import { join } from "node:path";
import type { Endpoint } from "../protocols/client.ts";
import type { Peer } from "./contender.ts";
import { freePorts, scratchDirectory, startServers, type System } from "./processes.ts";

const binary = "/usr/sbin/mariadbd";
/** Its buffer pool. */
export const cacheMb = 512;

export const mariadb: Peer = {
  name: "mariadb",
  debian: "mariadb-server",
  installed: () => existsSync(binary),
  start: startMariaDb,
  notes: {
    durability: "its only server has synced the write to disk; nothing is replicated",
    reads: "the latest committed value",
  },
};

export function database({ host, port }: Endpoint, connections: number): Bun.SQL {
  return new Bun.SQL({
    adapter: "mariadb",
    hostname: host,
    port,
    username: "root",
    database: "bench",
    max: connections,
  });
}

async function startMariaDb(parent: string): Promise<System> {
  const directory = await scratchDirectory(parent);
  const [port] = await freePorts(1);
  const schema = join(directory, "schema.sql");
  await writeFile(
    schema,
    "CREATE DATABASE bench;\nCREATE TABLE bench.records (k VARBINARY(32) PRIMARY KEY, v VARBINARY(1024)) ENGINE=InnoDB;\n",
  );
  const common = ["--no-defaults", `--datadir=${join(directory, "data")}`, `--user=${userInfo().username}`];
  const install = Bun.spawn(
    ["/usr/bin/mariadb-install-db", ...common, "--auth-root-authentication-method=normal", "--skip-test-db"],
    { stdout: "ignore", stderr: "pipe" },
  );
  const complaint = await new Response(install.stderr).text();
  if (await install.exited !== 0) throw new Error(`Cannot create MariaDB's data directory: ${complaint}`);
  return await startServers({
    name: "mariadb",
    directory,
    commands: [[
      ...[binary, ...common, "--bind-address=127.0.0.1", `--port=${port}`, "--skip-name-resolve"],
      ...[`--socket=${join(directory, "socket")}`, `--init-file=${schema}`],
      ...["--innodb-flush-log-at-trx-commit=1", `--innodb-buffer-pool-size=${cacheMb}M`],
      // A full redo log would force flushing, and the default one is smaller than the data set.
      `--innodb-log-file-size=${cacheMb}M`,
    ]],
    endpoints: [{ host: "127.0.0.1", port: port! }],
    ready: async (endpoint) => {
      // The pool would retry a closed port with a long back-off.
      (await Bun.connect({ hostname: endpoint.host, port: endpoint.port, socket: { data() {} } })).end();
      await using sql = database(endpoint, 1);
      await sql`SELECT 1 FROM records`;
      return true;
    },
  });
}
