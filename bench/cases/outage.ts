/** A long outage of one region; the scenario is in tests/harness/outage. */
import { defaultCheckpointLimits, journalBytesMax } from "../../edge/storage/checkpoints/limits.ts";
import {
  type Mode,
  modes,
  type OutageReport,
  rideOut,
  startPairs,
} from "../../tests/harness/outage/outage.ts";
import { Scheduling } from "../../tests/harness/outage/scheduling.ts";
import { describeIncident, type Incident, type Timings } from "../../tests/harness/outage/timings.ts";
import { builtCommand } from "../../tests/harness/real_cluster.ts";
import { Regions } from "../../tests/harness/regions.ts";
import { flag, parseFlags, usageError } from "../command/flags.ts";
import { printLine, printTable } from "../report/results.ts";
import { percentile } from "../report/statistics.ts";
import { count } from "../report/table.ts";

const incidentsShown = 12;
/**
 * The wait for a core is deducted only in this last part of a request, so that a busy machine cannot hide a long stall.
 * A refusal mostly waits for a timer, which runs meanwhile.
 */
const windowsMs = { served: 1_000, refused: 500 } as const;
const options = parseFlags(
  "outage",
  {
    modes: flag.choices(modes, "kinds of outage; each gets its own cluster, and all run concurrently"),
    seconds: flag.count("duration of the outage", 600),
    megabytes: flag.count("data written during the outage", 2_000),
    regions: flag.words("regions of three nodes each", "fra,iad,sin"),
    lose: flag.text("the region that fails (default: the last in alphabetical order)"),
    replicas: flag.choice(
      ["home", "everywhere"],
      "which nodes store a region's data; `deploy` keeps it at home",
      "home",
    ),
    binary: flag.binary,
  },
  `Exits with 1 if a request that does not need the lost region fails or takes more than a second, if one that does is
not rejected within 2.25 s, if a journal exceeds its bound, or if the data is wrong afterwards. The time for which
the clients and each node of the request's region waited for a core is deducted, up to 1 s, or 0.5 s from a refusal.`,
);
const chosen = options.modes;
const names = options.regions.toSorted();
const lost = options.lose ?? names.at(-1)!;
if (!names.includes(lost)) usageError(`--lose needs one of: ${names.join(", ")}`);
const forMs = options.seconds * 1_000;
const bytes = options.megabytes * 1e6;
const command = options.binary === undefined ? builtCommand() : [options.binary];

/** Resolves to whether the run passed. */
async function run(mode: Mode): Promise<boolean> {
  await using regions = await Regions.start(names, {
    command,
    isSparse: options.replicas === "home",
    middlebox: mode === "cut" && { around: lost },
  });
  const restarted = names.filter((name) => name !== lost).flatMap((name) => regions.nodesOf(name));
  using scheduling = new Scheduling(regions.cluster.nodes);
  const report = await rideOut(regions, await startPairs(regions), { mode, lost, forMs, bytes, restarted });
  const nodesOf = ({ region }: Incident): string[] => regions.nodesOf(region).map(({ name }) => name);
  const lateOf = ({ late, limitMs }: Timings, windowMs: number): Incident[] =>
    late.filter((incident) => {
      const [fromMs, toMs] = incident.span!;
      return toMs - fromMs > limitMs + scheduling.waitedMs(nodesOf(incident), toMs - windowMs, toMs);
    });
  const late = [...lateOf(report.served, windowsMs.served), ...lateOf(report.refused, windowsMs.refused)];
  return printStatus(mode, report, late, (incident) => {
    const cores = incident.span && scheduling.describe(nodesOf(incident), ...incident.span);
    return describeIncident(incident) + (cores ? `; ${cores}` : "");
  });
}

/** Prints the report, and returns whether the run passed. */
function printStatus(
  mode: Mode,
  report: OutageReport,
  late: readonly Incident[],
  describe: (incident: Incident) => string,
): boolean {
  const { served, refused } = report;
  const seconds = (ms: number): string => `${(ms / 1_000).toFixed(1)} s`;
  const megabytes = (bytes: number): string => `${count(bytes / 1e6)} MB`;
  const bound = journalBytesMax(defaultCheckpointLimits, 0);
  const failures = [...served.failures, ...refused.failures];
  const starved = served.late.length + refused.late.length - late.length;
  const passed = failures.length + late.length === 0 && report.journalBytesMax <= bound;
  const rows = [...served.durations, ...refused.durations].map(([what, all]) => [
    refused.durations.has(what) ? `refused: ${what}` : what,
    ...[all.length, percentile(all, 0.5), percentile(all, 0.99), percentile(all, 1)].map(count),
  ]);
  printLine([
    `${passed ? "PASSED" : "FAILED"}: ${lost} ${mode} for ${seconds(report.lastedMs)}, ` +
    `${
      megabytes(report.writtenBytes)
    } written; ${failures.length} requests failed, ${late.length} were late, ` +
    `and ${starved} more only by their wait for a core`,
    `largest journal ${megabytes(report.journalBytesMax)} (bound ${megabytes(bound)}), ` +
    `slowest restart ${seconds(report.restartMsMax)}, all commands work ${
      seconds(report.recoveryMs)
    } after the return`,
    `${report.doubted} commands with an unknown outcome; all groups and replicas agree ` +
    `(${report.trimmedMessages} messages were trimmed before they could be compared)`,
  ].join("\n"));
  printTable(["request", "count", "median ms", "p99 ms", "max ms"], rows);
  for (const incidents of [failures, late]) {
    for (const incident of incidents.slice(0, incidentsShown)) printLine(describe(incident));
  }
  printLine("The slowest independent request of each phase:");
  for (const incident of served.slowest.values()) printLine(describe(incident));
  return passed;
}

const results = await Promise.all(
  chosen.map((mode) =>
    run(mode).catch((error: Error) => {
      printLine(`FAILED: ${lost} ${mode}: ${error.message}\n`);
      return false;
    })
  ),
);
process.exit(results.every((passed) => passed) ? 0 : 1);
