/** Puts, gets and appends on three nodes, compared with etcd and with the machine's baselines. */
import { existsSync } from "node:fs";
import { durabilities, flag, parseFlags } from "../command/flags.ts";
import { fill, measure, type Sample } from "../load/measure.ts";
import type { Dialect, HttpTransport, Operation } from "../protocols/request.ts";
import { attach, machine, printLine, printTable, progress } from "../report/results.ts";
import { median, sum } from "../report/statistics.ts";
import { count, decimal, mebibytes, spread } from "../report/table.ts";
import { type DiskBaseline, measureDisk, startEcho } from "../systems/baselines.ts";
import { startCarillon, type Storage } from "../systems/carillon.ts";
import { etcdInstalled, startEtcd } from "../systems/etcd.ts";
import type { System } from "../systems/processes.ts";

const keys = 10_000;

const options = parseFlags(
  "cluster",
  {
    quick: flag.quick,
    only: flag.choices(["put", "get", "append"], "operations"),
    sizes: flag.counts("value sizes in bytes", "1024,100", "1024"),
    clients: flag.counts("numbers of clients", "1,16,64,256", "1,64"),
    storage: flag.choices(durabilities, "durability modes", "sync,memory", "sync"),
    rounds: flag.count("rounds per start", 3, 1),
    seconds: flag.number("duration of each measurement", 3, 1),
    "warm-up": flag.number("seconds of load from 64 clients, per operation, before measuring", 0),
    fresh: flag.count("starts with new files; two clusters of one build can differ by a fifth", 1),
    via: flag.choices(["h1", "h2"], "HTTP versions of the clients"),
    link: flag.choices(["auto", "h2", "udp"], "link drivers between nodes", "auto"),
    tls: flag.toggle("clients use TLS"),
    token: flag.toggle("clients use a scoped token"),
    dir: flag.directory,
    "no-etcd": flag.toggle("skip etcd"),
    "no-yardsticks": flag.toggle("skip the disk and HTTP baselines"),
  },
  `Runs three nodes on loopback under closed-loop clients, and a three-node etcd if it is installed. The systems
alternate round by round, so that a slow period of the machine affects all of them.`,
);
const { quick } = options;
const plan = {
  operations: options.only,
  sizes: options.sizes,
  clients: options.clients,
  storages: options.storage,
  rounds: options.rounds,
  fresh: options.fresh,
  measureMs: options.seconds * 1_000,
  warmUpMs: quick ? 300 : 700,
  /** The initial load, during which the runtime compiles the hot paths. */
  compileMs: options["warm-up"] * 1_000,
  transports: options.via,
  links: options.link,
  security: { tls: options.tls, token: options.token },
};

/** A system and the protocol by which clients reach it. */
interface Contender {
  readonly system: System;
  readonly label: string;
  readonly dialect: Dialect;
  readonly transport: HttpTransport;
}

interface Cell {
  readonly storage: string;
  readonly operation: Operation;
  readonly valueBytes: number;
  readonly clients: number;
  readonly contender: string;
  readonly samples: Sample[];
}

const labels = {
  carillon: { h1: "carillon h1", h2: "carillon h2" },
  etcd: { h1: "etcd json", h2: "etcd grpc" },
} as const;

async function main(): Promise<void> {
  const disk = options["no-yardsticks"] ? [] : await diskBaselines();
  const cells: Cell[] = options["no-yardsticks"] ? [] : await echoBaseline();
  for (const storage of plan.storages) {
    const same: Cell[][] = [];
    for (let fresh = 0; fresh < plan.fresh; fresh++) same.push(await compare(storage));
    cells.push(
      ...same[0]!.map((cell, at) => ({ ...cell, samples: same.flatMap((cells) => cells[at]!.samples) })),
    );
  }
  report(disk, cells);
  attach({ plan, disk, cells });
}

async function compare(storage: Storage): Promise<Cell[]> {
  const carillons: { readonly system: System; readonly name: string }[] = [];
  let etcd: System | null = null;
  try {
    for (const link of plan.links) {
      progress(`starting three nodes, ${storage}, linked by ${link}`);
      carillons.push({
        system: await startCarillon(options.dir, storage, link, 3, plan.security),
        name: [plan.links.length > 1 && link, options.tls && "TLS", options.token && "token"].map((part) =>
          part ? `, ${part}` : ""
        ).join(""),
      });
    }
    // etcd always syncs. A memory file system, where syncs are free, is its closest equivalent of memory mode.
    const memoryDirectory = existsSync("/dev/shm") ? "/dev/shm" : options.dir;
    if (!options["no-etcd"] && etcdInstalled()) {
      etcd = await startEtcd(storage === "sync" ? options.dir : memoryDirectory);
    }
    const contenders = plan.transports.flatMap((transport): Contender[] => [
      ...carillons.map(({ system, name }) => ({
        system,
        label: labels.carillon[transport] + name,
        dialect: "carillon" as const,
        transport,
      })),
      ...(etcd === null
        ? []
        : [{ system: etcd, label: labels.etcd[transport], dialect: "etcd" as const, transport }]),
    ]);
    const cells: Cell[] = [];
    for (const valueBytes of plan.sizes) {
      for (const { system } of carillons) {
        await fill(system, { dialect: "carillon", transport: "h1", operation: "put", valueBytes }, keys, 64);
      }
      if (etcd !== null) {
        await fill(etcd, { dialect: "etcd", transport: "h2", operation: "put", valueBytes }, keys, 64);
      }
      if (plan.compileMs > 0) await warmUp(contenders, valueBytes);
      for (const operation of plan.operations) {
        for (const clients of plan.clients) {
          cells.push(...await race(contenders, storage, operation, valueBytes, clients));
        }
      }
    }
    return cells;
  } finally {
    for (const { system } of carillons) await system.stop();
    await etcd?.stop();
  }
}

async function warmUp(contenders: readonly Contender[], valueBytes: number): Promise<void> {
  for (const { system, label, dialect, transport } of contenders) {
    progress(`warming up ${label}`);
    for (const operation of plan.operations) {
      if (dialect === "etcd" && operation === "append") continue;
      const work = { dialect, transport, operation, valueBytes };
      await measure(system, {
        work,
        clients: 64,
        connections: 1,
        keys,
        warmUpMs: 0,
        measureMs: plan.compileMs,
      });
    }
  }
}

async function race(
  all: Contender[],
  storage: string,
  operation: Operation,
  valueBytes: number,
  clients: number,
): Promise<Cell[]> {
  // etcd has no log to append to.
  const contenders = all.filter(({ dialect }) => dialect !== "etcd" || operation !== "append");
  const cells = contenders.map(({ label }): Cell => ({
    storage,
    operation,
    valueBytes,
    clients,
    contender: label,
    samples: [],
  }));
  for (let round = 0; round < plan.rounds; round++) {
    for (const [index, { system, label, dialect, transport }] of contenders.entries()) {
      const sample = await measure(system, {
        work: { dialect, transport, operation, valueBytes },
        clients,
        connections: 1,
        keys,
        warmUpMs: plan.warmUpMs,
        measureMs: plan.measureMs,
      }, round);
      cells[index]!.samples.push(sample);
      const failures = Object.keys(sample.failures).length === 0
        ? ""
        : `, failed ${JSON.stringify(sample.failures)}`;
      progress(
        `${storage} ${operation} ${valueBytes} B, ${clients} clients, ${label}: ${
          count(sample.operationsPerSecond)
        }/s${failures}`,
      );
    }
  }
  return cells;
}

async function diskBaselines(): Promise<DiskBaseline[]> {
  progress(`measuring the disk under ${options.dir}`);
  const forMs = quick ? 500 : 2_000;
  return [
    await measureDisk(options.dir, 1_024, false, forMs),
    await measureDisk(options.dir, 1_024, true, forMs),
    await measureDisk(options.dir, 256 << 10, false, forMs),
    await measureDisk(options.dir, 256 << 10, true, forMs),
  ];
}

async function echoBaseline(): Promise<Cell[]> {
  const system = await startEcho();
  try {
    const cells: Cell[] = [];
    const contenders = plan.transports.map((transport): Contender => ({
      system,
      label: `echo ${transport}`,
      dialect: "echo",
      transport,
    }));
    for (const clients of plan.clients) {
      cells.push(...await race(contenders, "none", "echo", plan.sizes[0]!, clients));
    }
    return cells;
  } finally {
    await system.stop();
  }
}

function report(disk: readonly DiskBaseline[], cells: readonly Cell[]): void {
  const warm = plan.compileMs === 0 ? "" : `after ${plan.compileMs / 1_000} s under 64 clients, `;
  const starts = plan.fresh === 1 ? "" : `${plan.fresh} fresh starts, `;
  const rounds = `${plan.rounds} rounds of ${plan.measureMs / 1_000} s each`;
  printLine(`${machine(options.dir)}\n`);
  printLine(`${warm}${starts}${rounds}, keys random over ${count(keys)}: median (min–max)\n`);
  if (disk.length > 0) {
    printTable(
      ["write + fdatasync", "per second", "p50 ms", "p99 ms"],
      disk.map((row) => [
        `${row.bytes} B, ${row.preallocated ? "preallocated" : "appended"}`,
        count(row.syncsPerSecond),
        decimal(row.p50Ms),
        decimal(row.p99Ms),
      ]),
    );
  }
  printTable(
    [
      "storage",
      "operation",
      "bytes",
      "clients",
      "system",
      "per second",
      "p50 ms",
      "p99 ms",
      "CPU us/op",
      "load us/op",
      "RSS MiB",
      "failed",
    ],
    cells.map((cell) => {
      const pick = (field: keyof Sample) => cell.samples.map((sample) => sample[field] as number);
      const failed = sum(cell.samples.flatMap((sample) => Object.values(sample.failures)));
      return [
        cell.storage,
        cell.operation,
        String(cell.valueBytes),
        String(cell.clients),
        cell.contender,
        spread(pick("operationsPerSecond"), count),
        decimal(median(pick("p50Ms"))),
        decimal(median(pick("p99Ms"))),
        decimal(median(pick("systemMicros"))),
        decimal(median(pick("generatorMicros"))),
        mebibytes(median(pick("rssBytes"))),
        String(failed),
      ];
    }),
  );
  for (const line of comparisons(cells)) printLine(line);
}

/** Compares the faster protocol of each system. */
function comparisons(cells: readonly Cell[]): string[] {
  const lines: string[] = [];
  const same = (a: Cell, b: Cell) =>
    a.storage === b.storage && a.operation === b.operation && a.valueBytes === b.valueBytes &&
    a.clients === b.clients;
  const seen: Cell[] = [];
  for (const cell of cells) {
    if (seen.some((other) => same(cell, other))) continue;
    seen.push(cell);
    const best = (name: string, field: "operationsPerSecond" | "p50Ms", sign: 1 | -1) => {
      const figures = cells.filter((other) => same(cell, other) && other.contender.startsWith(name))
        .map((other) => sign * median(other.samples.map((sample) => sample[field])));
      return figures.length === 0 ? null : sign * Math.max(...figures);
    };
    const [ours, theirs] = [
      best("carillon", "operationsPerSecond", 1),
      best("etcd", "operationsPerSecond", 1),
    ];
    const [ourP50, theirP50] = [best("carillon", "p50Ms", -1), best("etcd", "p50Ms", -1)];
    if (ours === null || theirs === null || ourP50 === null || theirP50 === null) continue;
    lines.push(
      `${cell.storage} ${cell.operation} ${cell.valueBytes} B, ${cell.clients} clients: ${
        (ours / theirs).toFixed(2)
      } × etcd's throughput, ` +
        `p50 ${decimal(ourP50)} ms against ${decimal(theirP50)} ms`,
    );
  }
  return lines;
}

await main();
