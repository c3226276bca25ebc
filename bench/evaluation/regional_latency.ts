/** The latency of one client in each of three regions, for Carillon and for etcd over the same delays. */
import { roundTripMs } from "../../edge/cli/demo/distances.ts";
import { RealCluster } from "../../tests/harness/real_cluster.ts";
import { barChart } from "../report/chart.ts";
import { median } from "../report/statistics.ts";
import { carillon } from "../systems/carillon.ts";
import { startDistantEtcd } from "../systems/distant_etcd.ts";
import { etcd } from "../systems/etcd.ts";
import { type Experiment, ranged, type Report, rounds, type Settings, table } from "./experiment.ts";
import { type Lineup, Peers } from "./peers.ts";
import { delaysOf, nodeName } from "./scaling/layouts.ts";

const regions: readonly string[] = ["fra", "iad", "sin"];
const [homed, spread] = ["Carillon, acceptors at home", "Carillon, acceptors in all regions"];
const value = "x".repeat(1_024);

interface Medians {
  readonly put: number;
  readonly get: number;
}

interface Data {
  readonly measureMs: number;
  /** One for each system and round, with its figures by region. */
  readonly rows: readonly { readonly name: string; readonly ms: readonly Medians[] }[];
  /** The region of etcd's leader in each round. */
  readonly leaders: readonly string[];
  readonly lineup: Lineup;
}

export const regionalLatency: Experiment<Data> = {
  name: "regions",
  title: "Latency in each region",
  seconds: { full: 50, quick: 20 },
  method:
    `One client in each region alternates synced 1 KB puts and linearizable gets of its own key. The round trips are
${
      [...delaysOf(regions)].map(([pair, ms]) => `${pair} ${2 * ms} ms`).join(", ")
    }. etcd has a member in each region, whereas each Carillon client has a group that its own region coordinates.
Like etcd, a group with acceptors in all regions survives the loss of one; a group with acceptors at home does not.
The clients pause between calls, and the nodes of all regions share the cores, so a local call takes longer than in [One caller](#one-caller).`,
  measure,
  report,
};

async function call(url: string, init?: RequestInit): Promise<string> {
  const response = await fetch(url, { ...init, signal: AbortSignal.timeout(15_000) });
  const text = await response.text();
  if (!response.ok) throw new Error(`Cannot call ${url}: ${text}`);
  return text;
}

/** Alternates puts and gets. The first pair, which opens connections, is not counted. */
async function sample(forMs: number, calls: Record<keyof Medians, () => Promise<unknown>>): Promise<Medians> {
  const took = { put: [] as number[], get: [] as number[] };
  for (const endsAt = performance.now() + forMs; performance.now() < endsAt || took.put.length < 4;) {
    for (const operation of ["put", "get"] as const) {
      const startedAt = performance.now();
      await calls[operation]();
      took[operation].push(performance.now() - startedAt);
    }
    await Bun.sleep(20);
  }
  return { put: median(took.put.slice(1)), get: median(took.get.slice(1)) };
}

/** Each region coordinates two groups: one with its own three nodes, and one with a node of each region. */
async function ofCarillon({ dir, command }: Settings, forMs: number): Promise<Data["rows"]> {
  const group = (name: string, nodes: readonly number[]): string => {
    const names = JSON.stringify(nodes.map(nodeName));
    return `[groups.${name}]\nacceptors = ${names}\nlearners = ${names}\nkeys = { from = "${name}/", to = "${name}0" }`;
  };
  await using cluster = await RealCluster.start({
    ...{
      parent: dir,
      command,
      nodes: 9,
      regions: regions.flatMap((name) => [name, name, name]),
      delays: delaysOf(regions),
    },
    groups: regions.flatMap((name, at) => [
      group(`home-${name}`, [0, 1, 2].map((node) => 3 * at + node)),
      group(`all-${name}`, [0, 1, 2].map((step) => 3 * ((at + step) % 3))),
    ]),
  });
  // New nodes are busy with their start for a moment.
  await Bun.sleep(2_000);
  const rows = [];
  for (const [name, prefix] of [[homed, "home"], [spread, "all"]] as const) {
    const ms = await Promise.all(regions.map((region, at) => {
      const url = `${cluster.nodes[3 * at]!.url}/v1/kv/${prefix}-${region}/key`;
      return sample(forMs, { put: () => call(url, { method: "PUT", body: value }), get: () => call(url) });
    }));
    rows.push({ name, ms });
  }
  return rows;
}

async function ofEtcd({ dir }: Settings, forMs: number): Promise<{ ms: Medians[]; leader: string }> {
  await using stack = new AsyncDisposableStack();
  const started = await startDistantEtcd(dir, (from, to) => roundTripMs(regions[from]!, regions[to]!) / 2);
  const { endpoints } = stack.adopt(started, (system) => system.stop());
  const post = (at: number, path: string, body: object): Promise<string> =>
    call(`http://${endpoints[at]!.host}:${endpoints[at]!.port}/v3/${path}`, {
      method: "POST",
      body: JSON.stringify(body),
    });
  const ms = await Promise.all(regions.map((region, at) => {
    const key = btoa(region);
    return sample(forMs, {
      put: () => post(at, "kv/put", { key, value: btoa(value) }),
      get: () => post(at, "kv/range", { key }),
    });
  }));
  const statuses = await Promise.all(
    regions.map(async (_, at) => JSON.parse(await post(at, "maintenance/status", {}))),
  );
  return {
    ms,
    leader: regions[statuses.findIndex(({ header, leader }) => header.member_id === leader)] ?? "no region",
  };
}

async function measure(settings: Settings): Promise<Data> {
  const measureMs = settings.ms(3, 1);
  const peers = new Peers(settings);
  const [rows, leaders] = [[] as Data["rows"][number][], [] as string[]];
  for (let round = 0; round < settings.rounds; round++) {
    settings.say(`round ${round + 1}: latency in each region`);
    rows.push(...(await peers.attempt(carillon, () => ofCarillon(settings, measureMs)))!);
    const theirs = await peers.attempt(etcd, () => ofEtcd(settings, measureMs));
    if (theirs === null) continue;
    rows.push({ name: etcd.name, ms: theirs.ms });
    leaders.push(theirs.leader);
  }
  return { measureMs, rows, leaders, lineup: peers.lineup };
}

function report({ measureMs, rows, leaders, lineup }: Data): Report {
  const cells = (["put", "get"] as const).flatMap((operation) =>
    regions.map((region, at) => ({
      title: `${operation} in ${region}`,
      of: (name: string): number[] =>
        rows.filter((row) => row.name === name).map(({ ms }) => ms[at]![operation]),
    }))
  );
  const names = [...new Set(rows.map(({ name }) => name))];
  const led = leaders.length === 0 ? "" : ` etcd elected its leader in ${leaders.join(", ")}.`;
  return {
    run: `${rounds(rows.filter(({ name }) => name === homed).length, measureMs)}.${led}`,
    lineup,
    body: [
      {
        name: "latency",
        svg: barChart({
          title: "Median latency in each region",
          y: { label: "milliseconds" },
          groups: cells.map(({ title }) => title),
          series: names.map((name) => ({ name, values: cells.map(({ of }) => of(name)) })),
        }),
      },
      table(
        ["median, ms", ...cells.map(({ title }) => title)],
        names.map((name) => [name, ...cells.map(({ of }) => ranged(of(name)))]),
      ),
    ],
  };
}
