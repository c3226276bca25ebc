/** A loop that awaits one call after another, compared with etcd and with servers that do nothing but sync. */
import { median } from "../report/statistics.ts";
import {
  type Entrant,
  type Figures,
  figuresOf,
  type Load,
  loads,
  measureOneCaller,
  type Plan,
  type Sample,
} from "../scenarios/one_caller.ts";
import { carillon } from "../systems/carillon.ts";
import { etcd } from "../systems/etcd.ts";
import { type Led, ledBare, ledCarillon, ledEtcd } from "../systems/led.ts";
import { type Experiment, figure, ranged, type Report, rounds, type Settings, table } from "./experiment.ts";
import { type Lineup, Peers } from "./peers.ts";
import { ratios } from "./verdict.ts";

const titles = { ours: "Carillon", etcd: "etcd", bare: "bare servers" } as const;

/** The table of the peers takes saturation from the servers experiment, which sustains it. */
const compared: Readonly<Record<Exclude<Load, "saturated">, string>> = {
  leader: "rate of one caller's plain puts, at the coordinator or leader",
  follower: "rate of one caller's plain puts, at another node",
  put: "rate of one caller's puts, npm clients",
  get: "rate of one caller's gets, npm clients",
  paced: `CPU time at ${loads.paced}`,
};

interface Data extends Plan {
  readonly lineup: Lineup;
  readonly samples: readonly Sample[];
}

export const oneCaller: Experiment<Data> = {
  name: "one-caller",
  title: "One caller",
  seconds: { full: 175, quick: 45 },
  method:
    `A program on Node awaits one call after another, with 1 KB values. Three nodes of each system run throughout, and take turns of a second or less.
Plain puts are requests of Node's own HTTP/2 client. The npm clients have all three URLs and their default options, and each turn has a new client.
They are \`etcd3\` and \`@carillon/carillon\`, which [moves a loop of writes to the coordinator](../design/calls.md#a-loop-of-writes). Its entry point \`/client\` uses \`fetch\`, and is slower on Node.
The last two loads show the same servers nearly idle, and saturated by a lean generator. The [bare servers](../../bench/programs/bare_replica.ts) only copy and sync the values: they show this machine's floor.`,
  measure,
  report,
};

async function measure(settings: Settings): Promise<Data> {
  const { dir, command } = settings;
  const peers = new Peers(settings);
  await using stack = new AsyncDisposableStack();
  const entrants: Entrant[] = [];
  const enter = (title: string, system: Led | null): void => {
    if (system !== null) entrants.push({ title, system: stack.adopt(system, () => system.stop()) });
  };
  enter(titles.ours, await peers.attempt(carillon, () => ledCarillon(dir, command)));
  enter(titles.etcd, await peers.attempt(etcd, () => ledEtcd(dir)));
  enter(titles.bare, await ledBare(dir));
  const plan: Plan = {
    loads: Object.keys(loads) as Load[],
    rounds: settings.rounds,
    turns: settings.quick ? 2 : 6,
    turnMs: settings.ms(0.25, 0.15),
  };
  return { ...plan, lineup: peers.lineup, samples: await measureOneCaller(entrants, plan, settings) };
}

function report(data: Data): Report {
  const of = (title: string, load: Load, field: keyof Figures): number[] =>
    figuresOf(data.samples, title, load, field);
  const bursts = ratios(of(titles.ours, "saturated", "perSecond"), of(titles.etcd, "saturated", "perSecond"));
  return {
    run: `${rounds(data.rounds, data.turns * data.turnMs)}, and twice as long for the last two loads.`,
    lineup: data.lineup,
    comparisons: data.loads.filter((load) => load !== "saturated").map((load) => {
      const isCost = load === "paced";
      const field = isCost ? "nodesMicros" : "perSecond";
      const values = ratios(of(titles.ours, load, field), of(titles.etcd, load, field));
      return { load: compared[load], peer: titles.etcd, values, isCost };
    }),
    body: [
      table(
        ["load", "system", "per second", "median, ms", "CPU µs, servers", "CPU µs, client"],
        data.loads.flatMap((load) =>
          Object.values(titles).filter((title) => of(title, load, "perSecond").length > 0).map((title) => [
            loads[load],
            title,
            load === "paced" ? "" : ranged(of(title, load, "perSecond")),
            ...(["p50Ms", "nodesMicros", "clientMicros"] as const).map((field) =>
              figure(median(of(title, load, field)))
            ),
          ])
        ),
        2,
      ),
      bursts.some(Number.isFinite)
        ? `In these bursts of saturation, Carillon's rate is ${
          ranged(bursts)
        } times etcd's. [Servers and clients](#servers-and-clients) sustains that load for longer.`
        : "",
    ],
  };
}
