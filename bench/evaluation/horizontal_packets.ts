/** Horizontal scaling: the packets of a command in clusters that are too large for one machine. */
import { measureCommit, measureCosts } from "../../tests/harness/virtual_regions.ts";
import { lineChart, type Point } from "../report/chart.ts";
import { type Chart, type Experiment, figure, type Report, type Settings, table } from "./experiment.ts";
import { mixes } from "./horizontal.ts";
import type { Mix } from "./scaling/load.ts";
import { titleOf } from "./scaling/throughput.ts";

/** The packets that a command adds to the whole simulated cluster, and that an idle node receives in a second. */
interface Work {
  readonly regions: number;
  readonly local: number;
  readonly cross: number;
  readonly conflicting: number;
  readonly idle: number;
}

interface Data {
  readonly simulated: readonly Work[];
}

export const horizontalPackets: Experiment<Data> = {
  name: "horizontal-packets",
  title: "Horizontal scaling: packets",
  seconds: { full: 150, quick: 15 },
  isSimulated: true,
  paper: "It measures at most four regions.",
  method:
    `Larger clusters of our merge run in the simulator, which counts the packets that unbatched commands add. They include the heartbeats and probes
between regions that the commands bring into contact.`,
  measure,
  report,
};

async function measure(settings: Settings): Promise<Data> {
  const simulated: Work[] = [];
  for (const regions of settings.quick ? [2, 4] : [2, 4, 10, 30]) {
    settings.say(`simulating ${regions} regions`);
    const { put, transaction, idle } = await measureCosts(regions);
    const conflicting = (await measureCommit(regions)).packets;
    simulated.push({
      regions,
      local: put.packets,
      cross: transaction.packets,
      conflicting,
      idle: idle.packets,
    });
  }
  return { simulated };
}

function report({ simulated }: Data): Report {
  return {
    run: "one run on virtual time.",
    body: [
      workChart(simulated),
      table(
        [
          "simulated regions",
          "packets for a local put",
          "for a transaction",
          "for a conflicting command",
          "to an idle node, per second",
        ],
        simulated.map(({ regions, local, cross, conflicting, idle }) => [
          String(regions),
          ...[local, cross, conflicting, idle].map(figure),
        ]),
        0,
      ),
    ],
  };
}

function workChart(simulated: readonly Work[]): Chart {
  const packets = ({ local, cross, conflicting }: Work, { crossPercent, conflicts }: Mix): number =>
    local + ((conflicts ? conflicting : cross) - local) * crossPercent / 100;
  return {
    name: "work",
    svg: lineChart({
      title: "Simulated work of a command with our merge: a level line means linear scaling",
      x: { label: "regions", isLog: true, ticks: simulated.map(({ regions }) => regions) },
      y: { label: "packets for a command" },
      series: mixes.map((mix) => ({
        name: titleOf(mix),
        points: simulated.map((work): Point => [work.regions, packets(work, mix)]),
      })),
    }),
  };
}
