/** Many callers on one key, compared with etcd, and transfers between two hot keys in two regions. */
import { roundTripMs } from "../../edge/cli/demo/distances.ts";
import { Regions } from "../../tests/harness/regions.ts";
import { measure as measureLoad, type Sample } from "../load/measure.ts";
import type { Dialect } from "../protocols/request.ts";
import { lineChart, type Point } from "../report/chart.ts";
import { median, sum } from "../report/statistics.ts";
import { count } from "../report/table.ts";
import { load, type Loaded, patient, type Workload, workloads } from "../scenarios/cross_region.ts";
import { carillon } from "../systems/carillon.ts";
import type { Peer } from "../systems/contender.ts";
import { etcd } from "../systems/etcd.ts";
import { syncDisk, type System } from "../systems/processes.ts";
import { startSingle } from "../systems/single.ts";
import {
  type Experiment,
  figure,
  inTurns,
  ranged,
  type Report,
  rounds,
  type Settings,
  table,
} from "./experiment.ts";
import { type Lineup, Peers } from "./peers.ts";
import { ratios } from "./verdict.ts";

const clients = 64;
const manyKeys = 10_000;
const tripMs = roundTripMs("fra", "sin");
const [port, ownApi] = ["Carillon, etcd port", "Carillon, own API"];
const [hot, cold] = ["the same two keys", "keys of their own"];

const transfers: Readonly<Record<string, Workload["call"]>> = {
  [hot]: workloads.hot.call,
  [cold]: (client, name) => client.txn().sum(`fra/${name}`, -1).sum(`sin/${name}`, 1).commit(patient),
};

interface Plan {
  readonly callers: readonly number[];
  readonly rounds: number;
  readonly warmUpMs: number;
  readonly measureMs: number;
}

/** Samples are in the order of the rounds. */
interface Data extends Plan {
  readonly lineup: Lineup;
  readonly puts: readonly (Sample & { readonly system: string; readonly keys: number })[];
  readonly transfers: readonly (Loaded & { readonly keys: string; readonly callers: number })[];
}

export const hotKeys: Experiment<Data> = {
  name: "hot-keys",
  title: "Hot keys",
  seconds: { full: 110, quick: 30 },
  method:
    `First, ${clients} clients send synced puts of 256 bytes to one node of each system. They write one key, or
${
      count(manyKeys)
    } for comparison. Second, callers in Frankfurt transfer an amount from a key there to a key in Singapore, ${tripMs} ms of round trip away,
on nine nodes in three regions. Each transfer is a transaction of two sums, which the nodes compute, so the caller reads nothing. If it locked its keys for a round trip, all callers together would
make ${figure(1_000 / tripMs)} transfers a second.`,
  measure,
  report,
};

async function measure(settings: Settings): Promise<Data> {
  const { quick, rounds, ms } = settings;
  const plan = {
    callers: quick ? [1, 64] : [64, 512],
    rounds,
    warmUpMs: ms(1, 0.5),
    measureMs: ms(2, 1),
  };
  const peers = new Peers(settings);
  const puts = await measurePuts(settings, plan, peers);
  return { ...plan, lineup: peers.lineup, puts, transfers: await measureTransfers(settings, plan) };
}

async function measurePuts(
  { dir, command, ms, say }: Settings,
  plan: Plan,
  peers: Peers,
): Promise<Data["puts"]> {
  const put = (system: System, dialect: Dialect, keys: number, measureMs: number): Promise<Sample> =>
    measureLoad(system, {
      work: { dialect, transport: "h2", operation: "put", valueBytes: 256 },
      ...{ clients, connections: 4, keys, warmUpMs: ms(0.5, 0.2), measureMs },
    });
  await using stack = new AsyncDisposableStack();
  const start = async (name: "carillon" | "etcd") =>
    stack.adopt(await startSingle(name, dir, command), (system) => system.stop());
  const node = await start("carillon");
  const member = await peers.attempt(etcd, () => start("etcd"));
  const targets: [title: string, peer: Peer, system: System, dialect: Dialect][] = [
    [port, carillon, node, "etcd"],
    [ownApi, carillon, { ...node, endpoints: [node.http] }, "carillon"],
  ];
  if (member !== null) targets.push([etcd.name, etcd, member, "etcd"]);
  for (const [, peer, system, dialect] of targets) {
    await peers.attempt(peer, () => put(system, dialect, manyKeys, ms(3, 1)));
  }
  const samples: Data["puts"][number][] = [];
  for (let round = 0; round < plan.rounds; round++) {
    for (const keys of [1, manyKeys]) {
      for (const [title, peer, system, dialect] of inTurns(targets, round)) {
        await peers.attempt(peer, async () => {
          await syncDisk(dir);
          const sample = await put(system, dialect, keys, plan.measureMs);
          samples.push({ system: title, keys, ...sample });
          say(`${title}, keys: ${keys}: ${count(sample.operationsPerSecond)}/s`);
        });
      }
    }
  }
  return samples;
}

async function measureTransfers({ dir, command, say }: Settings, plan: Plan): Promise<Data["transfers"]> {
  await using regions = await Regions.start(["fra", "iad", "sin"], { command, parent: dir, isSparse: true });
  const client = await regions.client(regions.nodesOf("fra"));
  // The links to Singapore open with the first call.
  await load(regions, client, workloads.hot, { ...plan, callers: clients });
  const samples: Data["transfers"][number][] = [];
  for (let round = 0; round < plan.rounds; round++) {
    for (const callers of plan.callers) {
      for (const [keys, call] of inTurns(Object.entries(transfers), round)) {
        const loaded = await load(regions, client, { title: keys, call }, { ...plan, callers });
        samples.push({ keys, callers, ...loaded });
        say(`transfers between ${keys}, callers: ${callers}: ${count(loaded.perSecond)}/s`);
      }
    }
  }
  const balances = await Promise.all(
    ["fra/hot", "sin/hot"].map(async (key) => Number((await client.kv.get(key))?.text())),
  );
  if (balances[0] === 0 || sum(balances) !== 0) {
    throw new Error(`Cannot trust the transfers: the balances ${balances.join(" and ")} do not add up to 0`);
  }
  return samples;
}

function report({ puts, transfers, lineup, callers, ...plan }: Data): Report {
  const put = (
    name: string,
    keys: number,
    field: "operationsPerSecond" | "systemMicros" | "p99Ms",
  ): number[] => puts.filter((one) => one.system === name && one.keys === keys).map((one) => one[field]);
  const transfer = (keys: string, callers: number, field: keyof Loaded): number[] =>
    transfers.filter((one) => one.keys === keys && one.callers === callers).map((one) => one[field]);
  const failed = sum([
    ...puts.flatMap(({ failures }) => Object.values(failures)),
    ...transfers.map(({ failures }) => failures),
  ]);
  return {
    run: `${rounds(plan.rounds, plan.measureMs)}. ${
      count(failed)
    } calls failed, and the two hot keys still add up to 0.`,
    lineup,
    comparisons: [{
      load: `rate of puts through the etcd port, ${clients} callers`,
      peer: etcd.name,
      values: ratios(
        put(port, manyKeys, "operationsPerSecond"),
        put(etcd.name, manyKeys, "operationsPerSecond"),
      ),
    }],
    body: [
      table(
        ["system", "keys", "puts per second", "p99 ms", "CPU µs per put"],
        [port, ownApi, etcd.name].flatMap((name) =>
          [1, manyKeys].map((keys) => [
            name,
            count(keys),
            ranged(put(name, keys, "operationsPerSecond")),
            figure(median(put(name, keys, "p99Ms"))),
            ranged(put(name, keys, "systemMicros")),
          ])
        ),
      ),
      {
        name: "transfers",
        svg: lineChart({
          title: "Transfers between Frankfurt and Singapore",
          x: { label: "callers", isLog: true, ticks: callers },
          y: { label: "transfers per second, logarithmic", isLog: true },
          series: [
            ...[cold, hot].map((name) => ({
              name,
              points: callers.map((some): Point => [some, transfer(name, some, "perSecond")]),
            })),
            {
              name: "limit with locks (computed)",
              isDashed: true,
              points: callers.map((some): Point => [some, 1_000 / tripMs]),
            },
          ],
        }),
      },
      table(
        ["callers", ...[hot, cold].flatMap((keys) => [`${keys}, per second`, "p50 ms"])],
        callers.map((some) => [
          String(some),
          ...[hot, cold].flatMap((keys) => [
            ranged(transfer(keys, some, "perSecond")),
            figure(median(transfer(keys, some, "medianMs"))),
          ]),
        ]),
        0,
      ),
    ],
  };
}
