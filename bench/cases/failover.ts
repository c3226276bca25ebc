/** How long writes pause after a fault. */
import { builtCommand, RealCluster, type RealNode } from "../../tests/harness/real_cluster.ts";
import { noTampering, tamper } from "../../tests/harness/tamper.ts";
import { until } from "../../tests/harness/until.ts";
import { flag, parseFlags, usageError } from "../command/flags.ts";
import { Writers } from "../load/writers.ts";
import { machine, printLine, printTable, progress } from "../report/results.ts";
import { median } from "../report/statistics.ts";
import { count } from "../report/table.ts";

const options = parseFlags(
  "failover",
  {
    trials: flag.count("repetitions of each fault", 10),
    wan: flag.toggle("add 40 ms of one-way latency between nodes"),
    only: flag.words('only faults whose name contains one of these, such as "coordinator killed,disk"'),
  },
  `Injects one fault at a time into three nodes on loopback. Eight writers with short timeouts try the next node when
one does not respond. Reports the longest time without an acknowledged write, and exits with 1 if a bound is missed.`,
);
const { trials, wan } = options;
const writers = 8;
const timeoutMs = wan ? 600 : 300;
/** How long a fault lasts. */
const faultMs = wan ? 4_000 : 3_000;

interface Fault {
  readonly name: string;
  readonly shape?: "ring";
  readonly medianMsMax: number;
  readonly gapMsMax: number;
  /** The most coordinator changes allowed during the fault. */
  readonly changesMax: number;
  readonly victim: "coordinator" | "other" | "all";
  /** Coordinator changes that the fault must cause; default 0. */
  readonly changesMin?: number;
  begin(cluster: RealCluster, victim: RealNode, other: RealNode): void | Promise<void>;
  end(cluster: RealCluster, victim: RealNode): void | Promise<void>;
}

const change = {
  medianMsMax: wan ? 1_200 : 500,
  gapMsMax: wan ? 2_000 : 1_000,
  changesMax: 1,
  victim: "coordinator",
} as const;
const calm = {
  medianMsMax: wan ? 600 : 300,
  gapMsMax: wan ? 600 : 300,
  changesMax: 0,
  victim: "other",
} as const;
const kill = {
  begin: (_: RealCluster, victim: RealNode) => victim.signal("SIGKILL"),
  end: (_: RealCluster, victim: RealNode) => victim.start(),
};
const pause = {
  begin: (_: RealCluster, victim: RealNode) => victim.signal("SIGSTOP"),
  end: (_: RealCluster, victim: RealNode) => victim.signal("SIGCONT"),
};
const heal = (cluster: RealCluster): void => restoreNetwork(cluster);
const deaf = { begin: ({ middlebox }: RealCluster, { name }: RealNode) => middlebox.deafen(name), end: heal };
const mute = { begin: ({ middlebox }: RealCluster, { name }: RealNode) => middlebox.mute(name), end: heal };
const cutOff = {
  begin: ({ middlebox }: RealCluster, { name }: RealNode) => middlebox.isolate(name),
  end: heal,
};
/** A partial partition: the third node still reaches both. */
const partial = {
  begin: ({ middlebox }: RealCluster, a: RealNode, b: RealNode) => middlebox.cutBoth(a.name, b.name),
  end: heal,
};

const faults: readonly Fault[] = [
  { name: "coordinator killed", ...change, ...kill },
  { name: "coordinator stopped", ...change, ...pause },
  { name: "coordinator cannot receive", ...change, ...deaf },
  { name: "coordinator cannot send", ...change, ...mute },
  { name: "coordinator cut off", ...change, ...cutOff },
  { name: "coordinator and one other cut", ...change, ...partial },
  {
    name: "coordinator's disk slow",
    ...calm,
    victim: "coordinator",
    changesMin: 1,
    changesMax: 1,
    ...slowDisk(),
  },
  { name: "other's disk slow", ...calm, ...slowDisk() },
  { name: "other killed, star", ...calm, ...kill },
  { name: "other stopped, star", ...calm, ...pause },
  { name: "other killed, ring", shape: "ring", ...calm, ...kill },
  { name: "other stopped, ring", shape: "ring", ...calm, ...pause },
  { name: "other cut off, ring", shape: "ring", ...calm, ...cutOff },
  {
    name: "all killed and started",
    victim: "all",
    medianMsMax: wan ? 2_000 : 1_000,
    gapMsMax: wan ? 2_000 : 1_000,
    changesMax: Infinity,
    begin: ({ nodes }) => nodes.forEach((node) => node.signal("SIGKILL")),
    end: ({ nodes }) => nodes.forEach((node) => node.start()),
  },
];

/**
 * Delays every write and fdatasync by 150 ms. A coordinator must transfer leadership before the fault ends; on another
 * node, the fault must not affect clients.
 */
function slowDisk(): Pick<Fault, "begin" | "end"> {
  let tampering: AsyncDisposable | null = null;
  return {
    begin: async (_, victim) => {
      tampering = await tamper(victim, "delay_enter=150000");
    },
    end: async (_, victim) => {
      await tampering?.[Symbol.asyncDispose]();
      // After a leadership transfer for a slow disk, the node coordinates again soon only if it restarts.
      await victim.kill();
      victim.start();
    },
  };
}

function restoreNetwork({ middlebox }: RealCluster): void {
  middlebox.heal();
  if (wan) middlebox.delayAll(40);
}

/** Returns each node's status of the only group, or null if the node does not respond. */
async function statuses(
  nodes: readonly RealNode[],
): Promise<({ coordinator: string | null; ballot: string } | null)[]> {
  return await Promise.all(nodes.map(async (node) => {
    const response = await fetch(`${node.url}/v1/cluster`, { signal: AbortSignal.timeout(1_000) }).catch(() =>
      null
    );
    return response?.ok
      ? (await response.json() as { groups: { coordinator: string | null; ballot: string }[] }).groups[0]!
      : null;
  }));
}

/** The round of the highest ballot whose log one of these nodes holds. */
async function round(nodes: readonly RealNode[]): Promise<number> {
  return Math.max(...(await statuses(nodes)).map((status) => Number(status?.ballot.split(".")[0] ?? 0)));
}

/** Waits until all nodes are ready, the preferred one coordinates, and writes have been steady for a second. */
async function settled(cluster: RealCluster, load: Writers): Promise<void> {
  await cluster.ready(30_000);
  const { name } = cluster.nodes[0]!;
  await until(
    "the return of the preferred coordinator",
    async () => (await statuses(cluster.nodes)).every((status) => status?.coordinator === name),
  );
  const from = performance.now();
  await until(
    "a second of steady writes",
    () => performance.now() > from + 1_000 && load.gap(performance.now() - 1_000, performance.now()) < 250,
  );
}

interface Trial {
  readonly gapMs: number;
  readonly changes: number;
}

async function attempt(cluster: RealCluster, load: Writers, fault: Fault): Promise<Trial> {
  await settled(cluster, load);
  const [coordinator, ...others] = cluster.nodes as [RealNode, RealNode, RealNode];
  const [victim, other] = fault.victim === "other" ? [others[0], coordinator] : [coordinator, others[0]];
  const rest = cluster.nodes.filter((node) => node !== victim);
  const before = await round(rest);
  const at = performance.now();
  await fault.begin(cluster, victim, other);
  if (fault.victim === "all") {
    await Promise.all(cluster.nodes.map((node) => node.exited()));
    const start = performance.now();
    await fault.end(cluster, victim);
    await until("a write after the start", () => (load.acknowledgedAt.at(-1) ?? 0) > start);
    return { gapMs: load.acknowledgedAt.find((time) => time > start)! - start, changes: 0 };
  }
  await Bun.sleep(faultMs);
  const gapMs = load.gap(at, performance.now());
  const changes = await round(rest) - before;
  if (!victim.running) await victim.exited();
  await fault.end(cluster, victim);
  return { gapMs, changes };
}

const wanted = faults.filter(({ name }) => {
  if (options.only !== undefined && !options.only.some((part) => name.includes(part))) {
    return false;
  }
  const impossible = name.includes("disk") ? noTampering() : null;
  if (impossible !== null) progress(`${name}: skipped, because ${impossible}`);
  return impossible === null;
});
if (wanted.length === 0) {
  usageError(`no fault to inject. Faults: ${faults.map(({ name }) => name).join("; ")}`);
}
const rows: string[][] = [];
let missed = 0;
for (const shape of ["star", "ring"] as const) {
  const here = wanted.filter((fault) => (fault.shape ?? "star") === shape);
  if (here.length === 0) continue;
  await using cluster = await RealCluster.start({ shape, middlebox: true, command: builtCommand() });
  restoreNetwork(cluster);
  const load = new Writers(cluster.nodes.map(({ url }) => url), { writers, timeoutMs });
  for (const fault of here) {
    const done: Trial[] = [];
    while (done.length < trials) done.push(await attempt(cluster, load, fault));
    const gaps = done.map(({ gapMs }) => gapMs);
    const changes = Math.max(...done.map((trial) => trial.changes));
    const enough = done.every((trial) => trial.changes >= (fault.changesMin ?? 0));
    const met = median(gaps) <= fault.medianMsMax && Math.max(...gaps) <= fault.gapMsMax &&
      changes <= fault.changesMax && enough;
    if (!met) missed++;
    rows.push([
      fault.name,
      String(done.length),
      count(median(gaps)),
      count(Math.max(...gaps)),
      `${count(fault.medianMsMax)} / ${count(fault.gapMsMax)}`,
      String(changes),
      met ? "met" : "missed",
    ]);
    progress(
      `${fault.name}: ${gaps.map((gap) => gap.toFixed(0)).join(" ")} ms, changes ${
        done.map((trial) => trial.changes).join(" ")
      }`,
    );
  }
  await load.stop();
}
const network = wan ? "40 ms one way between nodes" : "loopback";
printLine(`${network}, ${writers} writers, ${timeoutMs} ms timeouts; ${machine()}`);
printTable(["fault", "trials", "median ms", "max ms", "bounds", "changes", ""], rows);
process.exit(missed === 0 ? 0 : 1);
