/**
 * The ticket shop through outages of regions: `npm run example:tickets:outages -- [--outages 20] [--seconds 8] [--nodes 3]
 * [--first 0]`. `--nodes` is per region, and `--first` skips outages. Exits with 1 unless the audit is exact.
 */
import { parseArgs } from "node:util";
import { inTurn, type OutageReport, sellThroughOutages } from "../harness/outage/tickets.ts";
import { builtCommand } from "../harness/real_cluster.ts";

const { values } = parseArgs({
  options: {
    outages: { type: "string", default: "5" },
    seconds: { type: "string", default: "8" },
    nodes: { type: "string", default: "3" },
    first: { type: "string", default: "0" },
  },
});
const row = (cells: readonly (string | number)[]): void =>
  console.log(
    cells.map((cell) => `${typeof cell === "number" ? Math.round(cell) : cell}`.padEnd(13)).join("")
      .trimEnd(),
  );

console.log(
  "The healthy regions' longest pauses in ms, their failed calls, and the purchases in flight that were answered early",
);
row(["outage", "local sales", "listeners", "between them", "failed", "answered", "recovery", "slowest call"]);
const { outages, answers, differences } = await sellThroughOutages({
  outages: inTurn(Number(values.first) + Number(values.outages)).slice(Number(values.first)),
  outageMs: 1_000 * Number(values.seconds),
  nodesEach: Number(values.nodes),
  command: builtCommand(),
  onOutage: (one) =>
    row([
      `${one.lost} ${one.fault}`,
      one.pauseMs,
      one.listenerPauseMs,
      one.crossPauseMs,
      `${one.failed} of ${one.calls}`,
      `${one.answered} of ${one.inFlight}`,
      one.recoveryMs,
      one.slowest,
    ]),
});
const all = (name: Exclude<keyof OutageReport, "lost" | "fault" | "slowest">): number[] =>
  outages.map((one) => one[name]);
const total = (numbers: readonly number[]): number => numbers.reduce((sum, one) => sum + one, 0);
console.log(
  `\nLongest pause of a healthy region's local sales: ${Math.round(Math.max(...all("pauseMs")))} ms`,
);
console.log(`Failed calls of healthy regions: ${total(all("failed"))} of ${total(all("calls"))}`);
console.log(`Answers: ${Object.entries(answers).map(([answer, count]) => `${count} ${answer}`).join(", ")}`);
console.log(
  differences.length === 0 ? "The audit is exact." : `The audit has failed:\n${differences.join("\n")}`,
);
process.exitCode = differences.length === 0 ? 0 : 1;
