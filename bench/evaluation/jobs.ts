/** Jobs through `log.work`, compared with BullMQ on a Redis that syncs every write. */
import { count } from "../report/table.ts";
import { measureJobs, type Plan, type Rounds, startQueue } from "../scenarios/jobs.ts";
import { carillon } from "../systems/carillon.ts";
import type { System } from "../systems/processes.ts";
import { bullmq, bullmqVersion } from "../systems/redis.ts";
import { type Experiment, ranged, type Report, type Settings, table } from "./experiment.ts";
import { type Lineup, Peers } from "./peers.ts";
import { ratios } from "./verdict.ts";

const concurrency = 100;
const titles = { one: "Carillon, one node", three: "Carillon, three nodes", peer: "BullMQ" } as const;
const columns = [
  ["added and run, per second", "flow", "perSecond"],
  ["drained, per second", "drain", "perSecond"],
  ["to the handler, median ms", "single", "p50Ms"],
  ["at an idle worker, ms", "idle", "p50Ms"],
] as const;

interface Data extends Plan {
  readonly lineup: Lineup;
  readonly results: Rounds;
}

export const jobs: Experiment<Data> = {
  name: "jobs",
  title: "Jobs",
  seconds: { full: 105, quick: 30 },
  method:
    `One process on Node has ${concurrency} producers and ${concurrency} handlers, which do nothing with their jobs of about 140 bytes. BullMQ ${bullmqVersion} uses one Redis with \`appendfsync always\`.
Jobs are added while the worker runs, or before it starts to drain them. The time from adding a job to its handler is measured for one job at a time, after a pause of 5 ms, or of 400 ms for an idle worker.`,
  measure,
  report,
};

async function measure(settings: Settings): Promise<Data> {
  const { dir, rounds, size } = settings;
  const peers = new Peers(settings);
  await using stack = new AsyncDisposableStack();
  const systems = new Map<string, System>();
  const enter = (title: string, system: System | null): void => {
    if (system !== null) systems.set(title, stack.adopt(system, () => system.stop()));
  };
  enter(titles.one, await startQueue(dir, 1));
  enter(titles.three, await peers.attempt(carillon, () => startQueue(dir, 3)));
  enter(titles.peer, await peers.attempt(bullmq, () => bullmq.start(dir)));
  const plan = { jobs: size(5_000, 1_000), concurrency, rounds };
  return { ...plan, lineup: peers.lineup, results: await measureJobs(systems, plan, settings) };
}

function report({ jobs, rounds, lineup, results }: Data): Report {
  type Column = typeof columns[number];
  const of = (title: string, [, load, field]: Column): number[] =>
    results[title]?.map((round) => round[load][field]) ?? [];
  const against = (column: Column): number[] => ratios(of(titles.three, column), of(titles.peer, column));
  const { peer } = titles;
  return {
    run: `${rounds === 1 ? "one round" : `medians of ${rounds} rounds`}, with ${
      count(jobs)
    } jobs for each rate.`,
    lineup,
    comparisons: [
      { load: "rate of jobs, on three nodes against one Redis", peer, values: against(columns[0]) },
      { load: "time from adding a job to its handler", peer, values: against(columns[2]), isCost: true },
      { load: "the same at an idle worker", peer, values: against(columns[3]), isCost: true },
    ],
    body: [
      table(
        ["system", ...columns.map(([title]) => title)],
        Object.keys(results).map((title) => [title, ...columns.map((column) => ranged(of(title, column)))]),
      ),
    ],
  };
}
