/** How long writes pause after a fault. */
import { builtCommand } from "../../tests/harness/real_cluster.ts";
import { noTampering } from "../../tests/harness/tamper.ts";
import { flag, parseFlags, usageError } from "../command/flags.ts";
import { machine, printLine, printTable, progress } from "../report/results.ts";
import { median } from "../report/statistics.ts";
import { count } from "../report/table.ts";
import { far, faults, near, startTestbed, type Trial, writers } from "../scenarios/failover.ts";

const options = parseFlags(
  "failover",
  {
    trials: flag.count("repetitions of each fault", 10),
    wan: flag.toggle("add 40 ms of one-way latency between nodes"),
    only: flag.words('only faults whose name contains one of these, such as "coordinator killed,disk"'),
  },
  `Injects one fault at a time into three nodes on loopback. Eight writers with short timeouts try the next node when
one does not respond. Reports the longest time without an acknowledged write, and exits with 1 if a bound is missed.
After a restart of all nodes, the bounds exclude a starting node's wait for a core, and up to 1 s of its CPU time.`,
);
const { trials, wan } = options;
const distance = wan ? far : near;

const wanted = faults.filter(({ name }) => {
  if (options.only !== undefined && !options.only.some((part) => name.includes(part))) {
    return false;
  }
  const impossible = name.includes("disk") ? noTampering() : null;
  if (impossible !== null) progress(`${name}: skipped, because ${impossible}`);
  return impossible === null;
});
if (wanted.length === 0) {
  usageError(`no fault to inject. Faults: ${faults.map(({ name }) => name).join("; ")}`);
}
const rows: string[][] = [];
let missed = 0;
for (const shape of ["star", "ring"] as const) {
  const here = wanted.filter((fault) => (fault.shape ?? "star") === shape);
  if (here.length === 0) continue;
  await using testbed = await startTestbed(distance, { shape, command: builtCommand() });
  for (const fault of here) {
    const done: Trial[] = [];
    while (done.length < trials) done.push(await testbed.attempt(fault));
    const gaps = done.map(({ gapMs }) => gapMs);
    const bounded = done.map(({ gapMs, startMs }) => gapMs - startMs);
    const changes = Math.max(...done.map((trial) => trial.changes));
    const enough = done.every((trial) => trial.changes >= (fault.changesMin ?? 0));
    const bounds = distance.bounds[fault.kind];
    const met = median(bounded) <= bounds.medianMs && Math.max(...bounded) <= bounds.longestMs &&
      changes <= fault.changesMax && enough;
    if (!met) missed++;
    rows.push([
      fault.name,
      String(done.length),
      count(median(gaps)),
      count(Math.max(...gaps)),
      fault.kind === "restart" ? `${count(median(bounded))} / ${count(Math.max(...bounded))}` : "",
      `${count(bounds.medianMs)} / ${count(bounds.longestMs)}`,
      String(changes),
      met ? "met" : "missed",
    ]);
    progress(
      `${fault.name}: ${gaps.map((gap) => gap.toFixed(0)).join(" ")} ms, changes ${
        done.map((trial) => trial.changes).join(" ")
      }`,
    );
  }
}
const network = wan ? "40 ms one way between nodes" : "loopback";
printLine(`${network}, ${writers} writers, ${distance.timeoutMs} ms timeouts; ${machine()}`);
printTable(["fault", "trials", "median ms", "max ms", "without start-up", "bounds", "changes", ""], rows);
process.exit(missed === 0 ? 0 : 1);
