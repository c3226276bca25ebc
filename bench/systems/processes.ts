/** Starts and stops the processes under test, and measures their CPU time, memory and disk usage. Needs Linux's /proc. */
import { readdirSync, readFileSync, readlinkSync, rmSync, statSync } from "node:fs";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { until } from "../../tests/harness/until.ts";
import type { Endpoint } from "../protocols/client.ts";
import { sum } from "../report/statistics.ts";

export { freePorts } from "../../edge/runtime/system.ts";

/** USER_HZ: /proc reports CPU time in hundredths of a second. */
const ticksPerSecond = 100;

/** A system under test: its processes, and the endpoints that clients connect to. */
export interface System {
  readonly name: string;
  readonly pids: readonly number[];
  readonly endpoints: readonly Endpoint[];
  stop(): Promise<void>;
}

/** Returns the user and system time of the processes, including all threads and exited children. */
export function cpuSeconds(pids: readonly number[]): number {
  let ticks = 0;
  for (const pid of pids) {
    const stat = readFileSync(`/proc/${pid}/stat`, "latin1");
    // The name in parentheses may hold spaces; utime, stime, cutime and cstime are fields 14 to 17, counted from 1.
    const fields = stat.slice(stat.lastIndexOf(")") + 2).split(" ");
    for (const field of fields.slice(11, 15)) ticks += Number(field);
  }
  return ticks / ticksPerSecond;
}

/** Returns a function that gives the CPU seconds of a process since this call, in nanosecond steps instead of 10 ms. */
export function cpuMeter(pid: number): () => number {
  return threadMeter(pid, "schedstat", (text) => parseInt(text) / 1e9);
}

/** Returns a function that gives the context switches of a process since this call, voluntary or not. */
export function switchMeter(pid: number): () => number {
  return threadMeter(
    pid,
    "status",
    (text) => sum([...text.matchAll(/ctxt_switches:\s+(\d+)/g)].map((match) => Number(match[1]))),
  );
}

/** Returns a function that gives the packets on this network namespace's loopback since this call. */
export function packetMeter(): () => number {
  const packets = (): number => Number(/\blo: *\d+ +(\d+)/.exec(readFileSync("/proc/net/dev", "latin1"))![1]);
  const before = packets();
  return () => packets() - before;
}

function threadMeter(pid: number, file: string, parse: (text: string) => number): () => number {
  const before = byThread(pid, file, parse);
  return () => sum([...byThread(pid, file, parse)].map(([thread, now]) => now - (before.get(thread) ?? 0)));
}

function byThread(pid: number, file: string, parse: (text: string) => number): Map<string, number> {
  return new Map(
    readdirSync(`/proc/${pid}/task`).flatMap((thread) => {
      try {
        return [[thread, parse(readFileSync(`/proc/${pid}/task/${thread}/${file}`, "latin1"))]];
      } catch (error) {
        // The thread has ended.
        if (["ENOENT", "ESRCH"].includes((error as { code: string }).code)) return [];
        throw error;
      }
    }),
  );
}

/** Returns a function that gives shares of all cores' time since this call: what was used, and what a hypervisor withheld. */
export function coreMeter(): () => { busy: number; stolen: number } {
  // User, nice, system, idle, I/O wait, interrupts, soft interrupts, stolen.
  const ticks = (): number[] => readFileSync("/proc/stat", "latin1").split(/\s+/, 9).slice(1).map(Number);
  const before = ticks();
  return () => {
    const spent = ticks().map((now, at) => now - before[at]!);
    const all = Math.max(1, sum(spent));
    return { busy: 1 - (spent[3]! + spent[4]! + spent[7]!) / all, stolen: spent[7]! / all };
  };
}

/** Writes dirty pages, because one system's unsynced writes would slow down the syncs of the next. */
export async function syncDisk(directory: string): Promise<void> {
  await Bun.spawn(["sync", "--file-system", directory]).exited;
}

/** Returns resident bytes. `rss` counts a shared page for each process; `pss` divides it among them. */
export function memoryBytes(pids: readonly number[]): { rss: number; pss: number } {
  let rss = 0;
  let pss = 0;
  for (const pid of pids) {
    const rollup = readFileSync(`/proc/${pid}/smaps_rollup`, "latin1");
    rss += Number(/^Rss: +(\d+)/m.exec(rollup)?.[1] ?? 0) * 1_024;
    pss += Number(/^Pss: +(\d+)/m.exec(rollup)?.[1] ?? 0) * 1_024;
  }
  return { rss, pss };
}

/** What each descriptor of a process refers to: a path, or a name such as `socket:[1234]`. */
export function openFiles(pid: number): string[] {
  return readdirSync(`/proc/${pid}/fd`).flatMap((descriptor) => {
    try {
      return readlinkSync(`/proc/${pid}/fd/${descriptor}`);
    } catch (error) {
      // It was closed after the directory was read.
      if ((error as { code?: string }).code === "ENOENT") return [];
      throw error;
    }
  });
}

/** Returns the total size of the files whose names start with `prefix`. */
export function directoryBytes(directory: string, prefix = ""): number {
  return readdirSync(directory).filter((name) => name.startsWith(prefix))
    // A file may be removed between the two calls.
    .reduce((sum, name) => sum + (statSync(join(directory, name), { throwIfNoEntry: false })?.size ?? 0), 0);
}

export interface Servers {
  readonly name: string;
  /** Removed when the servers stop. */
  readonly directory: string;
  readonly commands: readonly (readonly string[])[];
  /** Environment variables in addition to those of this process. */
  readonly env?: Readonly<Record<string, string>>;
  readonly endpoints: readonly Endpoint[];
  /** Whether the server of an endpoint is ready; may throw while it is not. */
  ready(endpoint: Endpoint): Promise<boolean>;
}

export interface Restartable extends System {
  /** Kills a server. The returned function starts it again, without waiting for it. */
  kill(index: number): Promise<() => void>;
}

/** Starts servers from their command lines, and waits until all are ready. */
export async function startServers(
  { name, directory, commands, env, endpoints, ready }: Servers,
): Promise<Restartable> {
  const spawn = (command: readonly string[]) =>
    Bun.spawn([...command], { env: { ...process.env, ...env }, stdout: "ignore", stderr: "ignore" });
  const processes = commands.map(spawn);
  const kill = () => {
    for (const process of processes) process.kill("SIGKILL");
  };
  // The servers would otherwise outlive this process.
  const cancelCleanup = onExit(() => {
    kill();
    rmSync(directory, { recursive: true, force: true });
  });
  const stop = async () => {
    kill();
    await Promise.all(processes.map((process) => process.exited));
    await removeDirectory(directory);
    cancelCleanup();
  };
  try {
    for (const endpoint of endpoints) {
      await untilReady(`${name} at ${endpoint.host}:${endpoint.port}`, () => ready(endpoint));
    }
  } catch (error) {
    await stop();
    throw error;
  }
  return {
    name,
    get pids() {
      return processes.map((process) => process.pid);
    },
    endpoints,
    stop,
    async kill(index) {
      processes[index]!.kill("SIGKILL");
      await processes[index]!.exited;
      return () => void (processes[index] = spawn(commands[index]!));
    },
  };
}

/** Calls `cleanUp` when this process exits or is interrupted. Returns a function that cancels this. */
export function onExit(cleanUp: () => void): () => void {
  const onSignal = () => process.exit(1);
  process.on("exit", cleanUp).on("SIGTERM", onSignal).on("SIGINT", onSignal);
  return () => void process.off("exit", cleanUp).off("SIGTERM", onSignal).off("SIGINT", onSignal);
}

export async function scratchDirectory(parent: string = tmpdir()): Promise<string> {
  return await mkdtemp(join(parent, "carillon-bench-"));
}

export async function removeDirectory(path: string): Promise<void> {
  await rm(path, { recursive: true, force: true });
}

/** Polls a starting server. A probe that throws counts as not ready. */
export async function untilReady(what: string, probe: () => Promise<boolean>): Promise<void> {
  await until(what, () => probe().catch(() => false));
}
