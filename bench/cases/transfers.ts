/** How fast bulk data crosses a long path, and what that does to the latency of puts. */
import { basename } from "node:path";
import { type CarillonWithAdmin, open } from "../../mod.ts";
import { builtCommand } from "../../tests/harness/real_cluster.ts";
import { until } from "../../tests/harness/until.ts";
import { flag, parseFlags } from "../command/flags.ts";
import { callAll } from "../load/callers.ts";
import type { Endpoint } from "../protocols/client.ts";
import { machine, printLine, printTable, progress } from "../report/results.ts";
import { percentile } from "../report/statistics.ts";
import { count, decimal } from "../report/table.ts";
import { twoGroups } from "../scenarios/long_move.ts";
import { congestionControls, startNetwork } from "../systems/network.ts";
import { commandAt, get, startWideCarillon, type WideSystem } from "../systems/wide_area.ts";

const options = parseFlags(
  "transfers",
  {
    only: flag.choices(["catch-up", "checkpoint", "keys", "logs"], "what is transferred"),
    against: flag.path("an executable or checkout of another version; the two take turns"),
    driver: flag.choice(["auto", "udp", "h2"], "link driver", "auto"),
    tcp: flag.choice(congestionControls, "TCP's congestion control", "cubic"),
    rtt: flag.number("round-trip time in milliseconds", 160),
    loss: flag.number("random loss during the transfer, in percent", 0),
    megabits: flag.number("rate of a bottleneck during the transfer (default: none)"),
    binary: flag.binary,
    dir: flag.directory,
  },
  `catch-up and checkpoint restart a node that has missed 30 MB and 160 MB, and include its start. keys moves 10 000
keys of 1 KB to another node's group, and logs 64 MB of records. Needs what the case lossy needs.`,
);

interface Transfer {
  readonly config?: string;
  readonly megabytes: number;
  /** Writes the data through `first`, the client of n1. Returns a function that transfers it. */
  prepare(system: WideSystem, first: CarillonWithAdmin): Promise<() => Promise<unknown>>;
}

const patient = { timeoutMs: 120_000 };
const value = crypto.getRandomValues(new Uint8Array(50_000));

const transfers: Record<typeof options.only[number], Transfer> = {
  "catch-up": missed(30, false),
  checkpoint: missed(160, true),
  keys: {
    config: twoGroups,
    megabytes: 10,
    async prepare(_, { kv, admin }) {
      await callAll(10_000, (n) => kv.put(`data/${n}`, value.subarray(0, 1_000)));
      return () => moved(admin, admin.moveKeys("far", { from: "data/", to: "data0" }));
    },
  },
  logs: {
    config: twoGroups,
    megabytes: 64,
    async prepare(_, first) {
      const log = first.log("data");
      await log.create();
      await callAll(64e6 / value.byteLength, () => log.append(value));
      return () => moved(first.admin, first.admin.moveLogs("far", { name: "data" }));
    },
  },
};

/** The log keeps 32 MiB for a node that is down. After more, it needs a checkpoint. */
function missed(megabytes: number, needsCheckpoint: boolean): Transfer {
  return {
    megabytes,
    async prepare(system, { kv }) {
      const restart = await system.kill(2);
      await Promise.all(Array.from({ length: 100 }, async (_, caller) => {
        for (let n = caller; n < megabytes * 1e6 / value.byteLength; n += 100) {
          await kv.put(`data/${n}`, value);
        }
      }));
      await kv.put("last", "");
      const third = system.endpoints[2]!;
      return async () => {
        restart();
        const hasLast = async (): Promise<boolean> => {
          const response = await get(third, "/v1/kv/last?consistency=local");
          return response.ok && [null, "n3"].includes(response.headers.get("carillon-served-by"));
        };
        await until("n3 has caught up", () => hasLast().catch(() => false), patient.timeoutMs);
        const installed = /^carillon_checkpoint_installed_total\{group="main"\} [1-9]/m;
        if (installed.test(await (await get(third, "/metrics")).text()) !== needsCheckpoint) {
          progress(
            `n3 has installed ${needsCheckpoint ? "no" : "a"} checkpoint, so the next figure is mislabelled`,
          );
        }
      };
    },
  };
}

async function moved(admin: CarillonWithAdmin["admin"], started: Promise<unknown>): Promise<void> {
  await started;
  await until("the move has ended", async () => {
    const { moves = [], logMoves = [] } = await admin.config();
    return moves.length + logMoves.length === 0;
  }, patient.timeoutMs);
}

function connect({ host, port, token }: Endpoint): Promise<CarillonWithAdmin> {
  return open(`http://${host}:${port}`, token === undefined ? {} : { token });
}

async function measure(
  command: readonly string[],
  { config, megabytes, prepare }: Transfer,
): Promise<string[]> {
  await using network = await startNetwork({ roundTripMs: options.rtt }, options.tcp);
  const { dir: directory, driver } = options;
  const system = await startWideCarillon(network, { directory, command, driver, ...config && { config } });
  try {
    await using first = await connect(system.endpoints[0]!);
    const transfer = await prepare(system, first);
    await network.set({ roundTripMs: options.rtt, lossPercent: options.loss, megabits: options.megabits });
    const began = performance.now();
    let seconds = 0;
    const putsMs: number[] = [];
    const probe = async (): Promise<void> => {
      for (; seconds === 0; await Bun.sleep(50)) {
        const sentAt = performance.now();
        await first.kv.put("probe", "", patient);
        putsMs.push(performance.now() - sentAt);
      }
    };
    await Promise.all([probe(), transfer().then(() => seconds = (performance.now() - began) / 1_000)]);
    return [megabytes, seconds, megabytes / seconds].map(decimal)
      .concat([0.5, 1].map((share) => count(percentile(putsMs, share))));
  } finally {
    await system.stop();
  }
}

const versions = new Map([[
  "this",
  options.binary === undefined ? builtCommand() : commandAt(options.binary),
]]);
if (options.against !== undefined) versions.set(basename(options.against), commandAt(options.against));
const rows: string[][] = [];
for (const name of options.only) {
  for (const [version, command] of versions) {
    rows.push([name, version, ...await measure(command, transfers[name])]);
    progress(`${name}, ${version}: ${rows.at(-1)![4]} MB/s`);
  }
}
printLine(`${machine(options.dir)}; round trip ${options.rtt} ms, ${options.loss} % loss\n`);
printTable(["transfer", "version", "MB", "seconds", "MB/s", "put at n1, median ms", "slowest ms"], rows);
