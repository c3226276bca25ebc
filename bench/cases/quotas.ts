/** The CPU time that a quota adds to a put, and what a tenant within its quota can still do to the others. */
import type { Admin } from "../../edge/admin/api.ts";
import { open } from "../../mod.ts";
import type { Kv } from "../../services/api.ts";
import { builtCommand, RealCluster } from "../../tests/harness/real_cluster.ts";
import { flag, parseFlags } from "../command/flags.ts";
import { printTable } from "../report/results.ts";
import { median } from "../report/statistics.ts";
import { cpuMeter, removeDirectory, scratchDirectory } from "../systems/processes.ts";

const options = parseFlags(
  "quotas",
  {
    tenants: flag.count("number of tenants", 50_000),
    rounds: flag.count("rounds, after one for warm-up", 6),
    only: flag.choices(["served", "embedded", "shared"], "parts to run"),
  },
  `Sets and deletes one rule for all tenants in turns, on one node without a disk. A disk and replicas make a put cost more,
and the share smaller. Successive puts are for different tenants, and change the size of a value of about 100 bytes. Each
tenant has written once before a measurement. The part "shared" overwrites one key until a neighbour loses its history,
and then its idempotency record.`,
);

const pattern = "tenant/*/";
const quota = { keys: 10_000, bytes: 100 << 20, keyMemory: 1 << 20, logs: 10, ranges: 1 };
const values = [99, 100, 101].map((length) => "v".repeat(length));

interface Workload {
  readonly name: string;
  readonly calls: number;
  readonly callers: number;
  readonly put: (key: string, value: string) => Promise<unknown>;
}

let written = 0;

async function run({ calls, callers, put }: Workload): Promise<void> {
  const end = written + calls;
  await Promise.all(Array.from({ length: callers }, async () => {
    while (written < end) {
      const n = written++;
      await put(`tenant/${n * 7_919 % options.tenants}/name`, values[Math.floor(n / options.tenants) % 3]!);
    }
  }));
}

function library(name: string, kv: Kv): Workload {
  return { name, calls: options.tenants, callers: 256, put: (key, value) => kv.put(key, value) };
}

/** `pid` is the node's process. */
async function compare(admin: Admin, pid: number, workloads: readonly Workload[]): Promise<string[][]> {
  const micros = workloads.map((): [number[], number[]] => [[], []]);
  for (let round = -1; round < options.rounds; round++) {
    for (const hasRule of round % 2 === 0 ? [false, true] : [true, false]) {
      await (hasRule ? admin.setQuota(pattern, quota) : admin.deleteQuota(pattern));
      await run(workloads[0]!);
      for (const [at, workload] of workloads.entries()) {
        const usedSeconds = cpuMeter(pid);
        await run(workload);
        if (round >= 0) micros[at]![hasRule ? 1 : 0].push(1e6 * usedSeconds() / workload.calls);
      }
    }
  }
  return micros.map(([without, within], at) => [
    workloads[at]!.name,
    median(without).toFixed(2),
    median(within).toFixed(2),
    (100 * median(within.map((one, round) => one / without[round]! - 1))).toFixed(1),
  ]);
}

async function served(): Promise<string[][]> {
  await using cluster = await RealCluster.start({ command: builtCommand(), nodes: 1, durability: "memory" });
  const { url, pid } = cluster.nodes[0]!;
  await using client = await open(url);
  const put = async (key: string, body: string): Promise<void> => {
    const response = await fetch(`${url}/v1/kv/${key}`, { method: "PUT", body });
    const text = await response.text();
    if (!response.ok) throw new Error(`Cannot put: ${text}`);
  };
  const single = { name: "a request", calls: Math.ceil(options.tenants / 5), callers: 32, put };
  return await compare(client.admin, pid, [library("in a client's batch", client.kv), single]);
}

async function embedded(): Promise<string[][]> {
  await using node = await open({});
  return await compare(node.admin, process.pid, [library("embedded", node.kv)]);
}

async function shared(path: string): Promise<string[][]> {
  await using node = await open({ data: path, http: false });
  const { kv, admin } = node;
  await admin.setQuota(pattern, { keys: 1, bytes: 1 << 20 });
  const rows: string[][] = [];
  const until = async (
    name: string,
    step: number,
    put: (n: number) => Promise<unknown>,
    isLost: () => Promise<boolean>,
  ): Promise<void> => {
    let puts = 0;
    while (!await isLost()) await Promise.all(Array.from({ length: step }, () => put(puts++)));
    rows.push([name, String(puts)]);
  };
  for (const [size, step] of [[1_000_000, 1], [10_000, 100]] as const) {
    const { position: at } = await kv.read("tenant/quiet/key");
    await kv.put("tenant/quiet/key", "");
    const value = new Uint8Array(size);
    await until(
      `its history, by values of ${size} bytes`,
      step,
      () => kv.put("tenant/busy/key", value),
      () => kv.get("tenant/quiet/key", { at }).then(() => false, () => true),
    );
  }
  const once = async (): Promise<boolean> =>
    !("replayed" in await kv.put("tenant/quiet/key", "", { idempotencyKey: "once" }));
  await once();
  await until(
    "its idempotency record",
    1_000,
    (n) => kv.put("tenant/busy/key", "", { idempotencyKey: `busy-${n}` }),
    once,
  );
  return rows;
}

const costs = [
  ...options.only.includes("served") ? await served() : [],
  ...options.only.includes("embedded") ? await embedded() : [],
];
if (costs.length > 0) printTable(["put", "without a rule, µs", "with one, µs", "more, %"], costs);
if (options.only.includes("shared")) {
  const path = await scratchDirectory();
  printTable(["a neighbour loses", "after puts"], await shared(path).finally(() => removeDirectory(path)));
}
