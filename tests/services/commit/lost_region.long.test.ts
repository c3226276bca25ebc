/** The loss of one of three regions delays the others by at most three seconds, and it agrees with them when it returns. */
import { expect, test } from "bun:test";
import { exhaustiveTest } from "../../harness/exhaustive.ts";
import {
  faults,
  historyOf,
  type Layout,
  lose,
  nodesOf,
  regions,
  startRegions,
  startTraffic,
} from "./lost_region.ts";

const layouts: readonly Layout[] = [
  { size: 1, replicas: "home", oneWayMs: 125 },
  { size: 1, replicas: "all", oneWayMs: 125 },
  { size: 3, replicas: "home", oneWayMs: 125 },
  { size: 3, replicas: "all", oneWayMs: 40 },
];

for (const [row, layout] of layouts.entries()) {
  for (const [column, fault] of faults.entries()) {
    for (const lost of regions) {
      const isSampled = lost === regions[(row + column) % 2] &&
        (layout.size === 1 || (row + column) % 3 === 0);
      (isSampled ? test : exhaustiveTest)(
        `${fault} ${lost}: ${Object.values(layout).join(", ")}`,
        async () => {
          await using cluster = await startRegions(layout);
          const { calls, down, stop } = await startTraffic(cluster, layout, 40);
          await cluster.sleep(3_000);
          if (fault === "kill" || fault === "freeze") down.add(lost);
          const repair = lose(cluster, nodesOf(lost, layout), fault);
          await cluster.sleep(6_000);
          const late = calls.length;
          await cluster.sleep(1_000);
          await stop();
          await cluster.sleep(3_000);

          const elsewhere = calls.filter(({ entry }) => entry !== lost);
          const healthy = elsewhere.filter(({ groups }) => !groups.includes(lost));
          expect(
            healthy.filter(({ outcome, ms, groups }) =>
              outcome !== "done" || ms > 3_000 + (groups.length - 1) * 3 * layout.oneWayMs
            ),
          ).toEqual([]);
          expect(elsewhere.filter(({ outcome }) => outcome === "pending" || outcome === "unknown")).toEqual(
            [],
          );
          const hopeless = calls.slice(late).filter((call) =>
            elsewhere.includes(call) && !healthy.includes(call)
          );
          expect(hopeless.filter(({ outcome, ms }) => outcome !== "none" || ms > 500)).toEqual([]);

          await repair();
          await cluster.sleep(12_000);
          const histories = await Promise.all(regions.map((region) => historyOf(cluster, region)));
          const all = histories.map(({ sales, notes }) => [...sales, ...notes]);
          expect(histories.map(({ sold }) => sold)).toEqual(histories.map(({ sales }) => sales.length));
          expect(calls.filter(({ id, groups, outcome }) => {
            const counts = new Set(
              groups.map((group) => all[regions.indexOf(group)]!.filter((one) => one === id).length),
            );
            const allowed = outcome === "none"
              ? [0]
              : outcome === "done" || outcome === "applied"
              ? [1]
              : [0, 1];
            return counts.size > 1 || !allowed.includes([...counts][0]!);
          })).toEqual([]);
          for (const [at, own] of all.entries()) {
            const other = all[(at + 1) % 3]!;
            expect(own.filter((id) => other.includes(id))).toEqual(other.filter((id) => own.includes(id)));
          }
          const remembered = cluster.ids.map((id) =>
            cluster.at(id).context.replicas.arbiter!.machine.records.size
          );
          expect(remembered).toEqual(cluster.ids.map(() => 0));
        },
      );
    }
  }
}
