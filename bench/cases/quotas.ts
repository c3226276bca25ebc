/** The CPU time that a quota adds to a put, and what a tenant within its quota can still do to the others. */
import type { CarillonWithAdmin } from "../../edge/admin/api.ts";
import { open } from "../../mod.ts";
import { builtCommand, RealCluster } from "../../tests/harness/real_cluster.ts";
import { childCommand } from "../command/child.ts";
import { flag, parseFlags } from "../command/flags.ts";
import { printTable } from "../report/results.ts";
import { mean, ratioInterval, sum } from "../report/statistics.ts";
import { cpuMeter, onExit, removeDirectory, scratchDirectory } from "../systems/processes.ts";

const options = parseFlags(
  "quotas",
  {
    tenants: flag.count("number of tenants", 50_000),
    rounds: flag.count("rounds with the rule at each of the two systems", 10),
    only: flag.choices(["synced", "memory", "embedded", "shared"], "parts to run", "synced"),
    binary: flag.binary,
    child: flag.internal,
  },
  `Loads two equal systems at the same time, so that whatever slows the machine slows them alike. One has a rule for all
tenants, and halfway they change roles. Successive puts are for different tenants, go to one node, and change the size of
a value. Each tenant has written once since the rule was set. The part "shared" overwrites one key until a neighbour loses
its history, and then its idempotency record.`,
);

const pattern = "tenant/*/";
const quota = { keys: 10_000, bytes: 100 << 20, keyMemory: 1 << 20, logs: 10, ranges: 1 };

interface Load {
  readonly calls: number;
  readonly valueBytes: number;
  /** One request for each put, instead of the library's batches. */
  readonly isSingle?: boolean;
}

/** A boolean sets or deletes the rule. */
type Act = (order: Load | boolean) => Promise<unknown>;

interface System {
  readonly pids: readonly number[];
  readonly act: Act;
}

function actOn({ kv, admin }: Pick<CarillonWithAdmin, "kv" | "admin">, url = ""): Act {
  const request = async (key: string, body: string): Promise<void> => {
    const response = await fetch(`${url}/v1/kv/${key}`, { method: "PUT", body });
    const text = await response.text();
    if (!response.ok) throw new Error(`Cannot put: ${text}`);
  };
  let written = 0;
  return (order) => {
    if (typeof order === "boolean") {
      return order ? admin.setQuota(pattern, quota) : admin.deleteQuota(pattern);
    }
    const end = written + order.calls;
    const values = [0, 1].map((more) => "v".repeat(order.valueBytes + more));
    return Promise.all(Array.from({ length: order.isSingle ? 32 : 256 }, async () => {
      while (written < end) {
        const n = written++;
        const key = `tenant/${n * 7_919 % options.tenants}/name`;
        const value = values[Math.floor(n / options.tenants) % 2]!;
        await (order.isSingle ? request(key, value) : kv.put(key, value));
      }
    }));
  };
}

async function served(
  stack: AsyncDisposableStack,
  nodes: number,
  durability: "sync" | "memory",
): Promise<System> {
  const command = options.binary === undefined ? builtCommand() : [options.binary];
  const cluster = stack.use(await RealCluster.start({ command, nodes, durability }));
  const { url } = cluster.nodes[0]!;
  return { pids: cluster.nodes.map(({ pid }) => pid), act: actOn(stack.use(await open(url)), url) };
}

/** In a process of its own, so that its garbage collections are its own too. */
async function embedded(stack: AsyncDisposableStack): Promise<System> {
  let reply = Promise.withResolvers<void>();
  const child = Bun.spawn(childCommand("--child", "node"), {
    ipc: () => reply.resolve(),
    onExit: () => reply.reject(new Error("Cannot measure: an embedded node has exited")),
  });
  stack.defer(onExit(() => child.kill()));
  stack.defer(() => child.kill());
  await reply.promise;
  const act: Act = (order) => {
    reply = Promise.withResolvers();
    child.send(order);
    return reply.promise;
  };
  return { pids: [child.pid], act };
}

async function compare(
  start: (stack: AsyncDisposableStack) => Promise<System>,
  loads: Readonly<Record<string, Load>>,
): Promise<string[][]> {
  await using stack = new AsyncDisposableStack();
  const systems = [await start(stack), await start(stack)];
  const rows = Object.entries(loads).map(([name, load]) => ({
    name,
    load,
    without: [] as number[],
    within: [] as number[],
  }));
  for (const pair of [systems, systems.toReversed()]) {
    const order = [...pair];
    const measure = async (load: Load): Promise<number[]> => {
      const meters = pair.map(({ pids }) => pids.map(cpuMeter));
      // They take turns in being first at the client and the disk.
      await Promise.all(order.reverse().map(({ act }) => act(load)));
      return meters.map((own) => 1e6 * sum(own.map((used) => used())) / load.calls);
    };
    await Promise.all(pair.map(({ act }, at) => act(at === 1)));
    await measure({ calls: options.tenants, valueBytes: 0 });
    for (const { load, without, within } of rows) {
      // The compiler needs a while for the path of a put whose account is open.
      await measure({ ...load, calls: 5 * load.calls });
      for (let round = 0; round < options.rounds; round++) {
        const micros = await measure(load);
        without.push(micros[0]!);
        within.push(micros[1]!);
      }
    }
  }
  return rows.map(({ name, without, within }) => {
    const both = (micros: number[], round: number): number =>
      micros[round]! + micros[round + options.rounds]!;
    const { ratio, low, high } = ratioInterval(
      Array.from({ length: options.rounds }, (_, round) => both(within, round) / both(without, round)),
    );
    const percent = (one: number): string => (100 * (one - 1)).toFixed(1);
    return [
      name,
      mean(without).toFixed(1),
      mean(within).toFixed(1),
      percent(ratio),
      `${percent(low)} to ${percent(high)}`,
    ];
  });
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

const comparisons = {
  synced: () =>
    compare((stack) => served(stack, 3, "sync"), {
      "three synced nodes, 1 KB, batched": { calls: 3_000, valueBytes: 1_000 },
      "three synced nodes, 1 KB, single": { calls: 500, valueBytes: 1_000, isSingle: true },
    }),
  memory: () =>
    compare((stack) => served(stack, 1, "memory"), {
      "one node without a disk, 100 B, batched": { calls: 10_000, valueBytes: 100 },
    }),
  embedded: () =>
    compare(embedded, { "embedded, without a disk, 100 B": { calls: 25_000, valueBytes: 100 } }),
};

if (options.child !== undefined) {
  const act = actOn(await open({}));
  process.on("message", (order: Load | boolean) => void act(order).then(() => process.send!("done")));
  process.send!("ready");
} else {
  const costs: string[][] = [];
  for (const part of options.only) if (part !== "shared") costs.push(...await comparisons[part]());
  if (costs.length > 0) {
    printTable(["put", "without a rule, µs", "with one, µs", "more, %", "95 % interval"], costs);
  }
  if (options.only.includes("shared")) {
    const path = await scratchDirectory();
    printTable(["a neighbour loses", "after puts"], await shared(path).finally(() => removeDirectory(path)));
  }
}
