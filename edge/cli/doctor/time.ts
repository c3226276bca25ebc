/** Findings about the time that the nodes use, from their metrics. */
import { span } from "../../util/units.ts";
import { type Finding, type Report, warning, wrong } from "./findings.ts";

export function timeFindings(reports: readonly Pick<Report, "name" | "time">[]): Finding[] {
  const known = reports.flatMap(({ name, time }) => time === undefined ? [] : [{ name, ...time }]);
  const findings = known.flatMap(({ name, errorMs, shiftMs }) => {
    if (errorMs !== 0) {
      const how = `${span(Math.abs(errorMs))} ${errorMs > 0 ? "ahead of" : "behind"}`;
      return wrong(
        "clock",
        `the clock of ${name} is ${how} the cluster's time; certificates expire by that clock`,
        `run a time service such as chrony on ${name}`,
      );
    }
    return shiftMs >= 0 ? [] : warning(
      "clock",
      `no peer confirms the clock of ${name}, so ${span(-shiftMs)} of downtime do not count towards TTLs yet`,
      `check its clock, and start or reconnect the other nodes`,
    );
  });
  const shiftMs = Math.max(0, ...known.map(({ shiftMs }) => shiftMs));
  return shiftMs === 0 ? findings : [
    ...findings,
    warning(
      "clock",
      `timestamps are ${
        span(shiftMs)
      } ahead of the clocks: a clock was ahead earlier, or the clocks are behind now`,
      "check the clocks. If they are right, nothing needs to be done: TTLs and leases allow for the difference",
    ),
  ];
}
