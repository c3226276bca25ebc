/** How long writes pause when the coordinator fails, with and without distance between the nodes. */
import { barChart } from "../report/chart.ts";
import { count } from "../report/table.ts";
import { far, faults, near, startTestbed, type Trial, writers } from "../scenarios/failover.ts";
import { type Experiment, inTurns, ranged, type Report, type Settings, table } from "./experiment.ts";

const distances = { "without distance": near, [`${2 * far.oneWayMs} ms apart`]: far };
/** The scenario's name of each fault. */
const names = {
  killed: "coordinator killed",
  paused: "coordinator stopped",
  isolated: "coordinator cut off",
} as const;

interface Data {
  /** In the order of the rounds. */
  readonly trials: readonly (Trial & { readonly place: string; readonly fault: string })[];
}

export const failover: Experiment<Data> = {
  name: "failover",
  title: "Fail-over",
  seconds: { full: 130, quick: 50 },
  method:
    `The coordinator of three nodes is killed (SIGKILL), paused (SIGSTOP) or isolated from the other two, while ${writers} writers call all nodes.
The figure is the longest time without an acknowledged write, so it includes detection, election and the writers' own retries. A writer tries
the next node after ${near.timeoutMs} ms, or ${far.timeoutMs} ms when a proxy adds ${
      2 * far.oneWayMs
    } ms to the round trip between the nodes. Each round has new clusters.`,
  measure,
  report,
};

async function measure({ rounds, dir, command, say }: Settings): Promise<Data> {
  const trials: Data["trials"][number][] = [];
  for (let round = 0; round < rounds; round++) {
    for (const [place, distance] of inTurns(Object.entries(distances), round)) {
      await using testbed = await startTestbed(distance, { command, parent: dir });
      for (const [fault, name] of inTurns(Object.entries(names), round)) {
        const trial = await testbed.attempt(faults.find((one) => one.name === name)!);
        trials.push({ place, fault, ...trial });
        say(`${place}, ${fault}: ${count(trial.gapMs)} ms`);
      }
    }
  }
  return { trials };
}

function report({ trials }: Data): Report {
  const [places, kinds] = [Object.keys(distances), Object.keys(names)];
  const gaps = (place: string, fault: string): number[] =>
    trials.filter((one) => one.place === place && one.fault === fault).map(({ gapMs }) => gapMs);
  const rounds = gaps(places[0]!, "killed").length;
  return {
    run: `each fault ${rounds === 1 ? "once" : `${rounds} times`}.`,
    body: [
      {
        name: "pause",
        svg: barChart({
          title: "Pause of writes when the coordinator fails",
          y: { label: "milliseconds" },
          groups: kinds,
          series: places.map((name) => ({ name, values: kinds.map((fault) => gaps(name, fault)) })),
        }),
      },
      table(
        ["the coordinator is", ...places.map((place) => `${place}, ms`)],
        kinds.map((fault) => [fault, ...places.map((place) => ranged(gaps(place, fault)))]),
      ),
    ],
  };
}
