/** A replica's storage engine compared with `node:sqlite`. */
import { runtime } from "#runtime";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { DatabaseSync } from "node:sqlite";
import type { Position } from "../../core/position.ts";
import { DataStore } from "../../edge/storage/data/store.ts";
import {
  CheckpointItems,
  CheckpointLoader,
  machineKind,
  type Table,
} from "../../services/machines/checkpoint.ts";
import { headerBytes, kvService } from "../../services/machines/command.ts";
import { encodePut } from "../../services/machines/kv/command.ts";
import { KvMachine } from "../../services/machines/kv/machine.ts";
import { Assembler } from "../../services/machines/restore.ts";
import { Chunker } from "../../services/machines/snapshot.ts";
import { DataFiles } from "../../services/machines/store/data_files.ts";
import type { Needed } from "../../services/machines/store/snapshot.ts";
import { Reader } from "../../services/memory/bytes.ts";
import { reply, runChild } from "../command/child.ts";
import { flag, parseFlags } from "../command/flags.ts";
import { printTable } from "../report/results.ts";
import { decimal, mebibytes } from "../report/table.ts";
import { directoryBytes, removeDirectory, scratchDirectory } from "../systems/processes.ts";

const options = parseFlags(
  "engines",
  {
    keys: flag.count("keys", 500_000),
    size: flag.count("value size in bytes", 1_024),
    dir: flag.directory,
    engine: flag.internal,
  },
  `Measures CPU time, memory, write amplification, disk usage and the time to reopen, without ordering or a network.
Commands arrive in batches of 64, as on a busy node. Neither engine syncs every batch, because the journal makes
commands durable.`,
);
const { keys, size } = options;
const batchSize = 64;
const reads = 50_000;
const value = crypto.getRandomValues(new Uint8Array(Math.min(size, 65_536)));

interface Engine {
  readonly name: string;
  /** Applies one batch of puts. */
  put(names: readonly string[]): void;
  get(name: string): unknown;
  /** Waits for background work. */
  settle(): Promise<void>;
  /** Closes everything, opens it again, and reads one value. */
  reopen(name: string): Promise<void>;
}

function sqlite(directory: string): Engine {
  const file = join(directory, "sqlite");
  const open = () => {
    const database = new DatabaseSync(file);
    database.exec("PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL; PRAGMA cache_size = -131072");
    database.exec(
      "CREATE TABLE IF NOT EXISTS kv (key TEXT PRIMARY KEY, version INTEGER, value BLOB) WITHOUT ROWID",
    );
    const put = database.prepare("INSERT OR REPLACE INTO kv VALUES (?, ?, ?)");
    return { database, put, get: database.prepare("SELECT version, value FROM kv WHERE key = ?") };
  };
  let opened = open();
  let version = 0;
  return {
    name: "node:sqlite",
    put(names) {
      opened.database.exec("BEGIN");
      for (const name of names) {
        // A replica must read the current version, because a command may depend on it.
        opened.get.get(name);
        opened.put.run(name, ++version, value);
      }
      opened.database.exec("COMMIT");
    },
    get: (name) => opened.get.get(name),
    settle: () => Promise.resolve(),
    reopen(name) {
      opened.database.close();
      opened = open();
      opened.get.get(name);
      return Promise.resolve();
    },
  };
}

async function own(directory: string): Promise<Engine> {
  const { crc32, cryptography, clock } = runtime;
  const disk = await runtime.openDisk(directory);
  const store = new DataStore({
    files: disk,
    crc32,
    hash: (key, data) => cryptography.hmacSha256(key, data),
    cacheBytes: 64 << 20,
    pause: () => new Promise((resolve) => clock.soon(resolve)),
    retry: () => Promise.reject(new Error("Cannot write")),
    repair: () => Promise.resolve({ isBetter: false }),
    onProgress: () => {},
    log: console.error,
  });
  let files = new DataFiles({ fileBytes: 32 << 20, checksum: crc32 });
  files.storeIn(store);
  let machine = new KvMachine({ historyBytes: 1 << 20 }, files);
  const reader = new Reader();
  let major = 0;
  const position = (): Position => ({ major, group: 1, minor: 0 });
  return {
    name: "data files",
    put(names) {
      for (const name of names) {
        major++;
        machine.apply(position(), reader.reset(encodePut(name, "", value, "always"), headerBytes), false);
        files.settle();
      }
    },
    get: (name) => machine.read(name),
    settle: () => store.written(files.full),
    async reopen(name) {
      const section = (state: KvMachine) => [{ kind: machineKind, number: kvService, state }];
      const checkpoint = new Chunker(new CheckpointItems(section(machine), position(), files)).next(
        256 << 20,
      )!;
      const next = new KvMachine({ historyBytes: 1 << 20 }, files);
      const taken = files.another();
      const loader = new CheckpointLoader(section(next), position(), taken);
      new Assembler(loader).add(checkpoint);
      const tables = new Map<Needed, Table>();
      for (const needed of loader.needed) tables.set(needed, await store.table(needed.id));
      for (const [needed, table] of tables) Array.from(loader.takeFile(needed, table));
      Array.from(loader.takeOwn());
      loader.check();
      loader.finish();
      machine = next;
      files = taken;
      await machine.read(name);
    },
  };
}

const key = (n: number): string => `user/${String(n * 7_919 % keys).padStart(11, "0")}`;

function written(): number {
  const counts = readFileSync("/proc/self/io", "utf8");
  return Number(/write_bytes: (\d+)/.exec(counts)![1]);
}

async function measure(engine: Engine, directory: string): Promise<string[]> {
  const cpu = process.cpuUsage();
  let before = cpu.user + cpu.system;
  const micros = (count: number): string => {
    const { user, system } = process.cpuUsage();
    const took = (user + system - before) / count;
    before = user + system;
    return took.toFixed(1);
  };
  const io = written();
  const putAll = async (count: number, name: (n: number) => string): Promise<string> => {
    for (let n = 0; n < count; n += batchSize) {
      engine.put(Array.from({ length: batchSize }, (_, i) => name(n + i)));
      if (n % (batchSize * 64) === 0) await new Promise((resolve) => setTimeout(resolve, 0));
    }
    await engine.settle();
    return micros(count);
  };
  const fresh = await putAll(keys, key);
  const again = await putAll(keys, (n) => key(n * 31 + 7));
  const amplification = (written() - io) / keys / 2 / size;
  for (let n = 0; n < reads; n++) await engine.get(key(n * 101));
  const read = micros(reads);
  const openedAt = performance.now();
  await engine.reopen(key(1));
  const openMs = performance.now() - openedAt;
  Bun.gc(true);
  const ratios = [amplification, directoryBytes(directory) / keys / size].map(decimal);
  return [
    engine.name,
    fresh,
    again,
    read,
    ...ratios,
    openMs.toFixed(0),
    mebibytes(process.memoryUsage().rss),
  ];
}

if (options.engine === undefined) {
  const rows: string[][] = [];
  // Separate processes, so that neither engine is charged for the other's memory.
  for (const engine of ["sqlite", "own", "sqlite", "own"]) {
    rows.push(JSON.parse(await runChild("--engine", engine)));
  }
  printTable(
    ["engine", "new key µs", "put µs", "get µs", "written ×", "on disk ×", "reopen ms", "RSS MiB"],
    rows,
  );
} else {
  const directory = await scratchDirectory(options.dir);
  try {
    const engine = options.engine === "sqlite" ? sqlite(directory) : await own(directory);
    reply(JSON.stringify(await measure(engine, directory)));
  } finally {
    await removeDirectory(directory);
  }
}
