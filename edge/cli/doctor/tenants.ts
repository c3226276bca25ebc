/**
 * Names the largest tenants of a node that is short of memory or disk space. Nothing need say which segment of a key
 * is the tenant, so it descends into the large prefixes, like `du`.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { Inventory, Usage } from "../../../services/api.ts";
import { quote, quoted } from "../../cluster/document/refusals.ts";
import { bytesText, count } from "../../util/units.ts";
import { freeShareMin } from "./checklist.ts";
import { type Finding, type Report, warning } from "./findings.ts";
import { nearlyFull } from "./memory.ts";

type Node = Pick<Report, "name" | "memory" | "diskFull" | "setup" | "status">;
type Measure = "bytes" | "keyMemory";

const what = "tenants";
const shownMax = 5;
const depthMax = 4;
const nodesMax = 3;
/** A prefix with this share of the largest ones is divided further. */
const largeShare = 0.25;
/** For all listings, since each walks the keys of a node that is already in trouble. */
const totalMs = 30_000;

export async function tenantFindings(
  carillon: Pick<Inventory, "largest">,
  reports: readonly Node[],
  urlFlag: string,
  mono: () => number,
): Promise<Finding[]> {
  const findings: Finding[] = [];
  const end = mono() + totalMs;
  const timeLeft = (): number => {
    const ms = Math.ceil(end - mono());
    if (ms > 0) return ms;
    throw new CarillonError(
      "timeout",
      `the search has taken ${totalMs / 1_000} s; continue with carillon usage`,
    );
  };
  try {
    for (const by of ["keyMemory", "bytes"] as const) {
      for (const { name } of withDistinctData(reports.filter((report) => isShort(report, by)))) {
        for await (const [pattern, matches] of levels(carillon, name, by, timeLeft)) {
          const sizes = matches.map((one) =>
            `${quote(one.prefix)} (${bytesText(one[by])}, ${count(one.keys, "key")}, ${
              count(one.logs, "log")
            })`
          );
          const [space, flag] = by === "bytes" ? ["disk space", ""] : ["memory", " --by key-memory"];
          findings.push(warning(
            what,
            `of ${quote(pattern)}, these take the most ${space} at ${name}: ${sizes.join(", ")}`,
            `delete data, or limit it with carillon quota set; for more: carillon usage${flag}${urlFlag} ${
              pattern.startsWith("-") ? "-- " : ""
            }${quoted(pattern)}`,
          ));
        }
      }
    }
  } catch (error) {
    if (!(error instanceof CarillonError)) throw error;
    const why = error.code === "forbidden" ? "that needs the right to read all keys" : error.message;
    findings.push(
      warning(what, `${findings.length === 0 ? "the largest" : "further ones"} are unknown: ${why}`, null),
    );
  }
  return findings;
}

function isShort({ memory, diskFull, setup }: Node, by: Measure): boolean {
  if (memory === undefined || by === "bytes") {
    // Without a disk, the values are in memory too.
    const hasManyValues = memory !== undefined && (memory.stateBytes?.values ?? 0) > memory.budgetBytes / 4;
    return by === "bytes" && (diskFull || hasManyValues || (setup?.freeShare ?? 1) < freeShareMin);
  }
  return memory.refusesKeys || memory.keyBytes > nearlyFull * memory.keyBytesMax;
}

/** Replicas of the same groups fill up together. */
function withDistinctData(nodes: readonly Node[]): Node[] {
  const groups = nodes.map(({ status }) =>
    status?.groups.filter(({ roles }) => roles.includes("learner")).map((group) => group.name).join()
  );
  return nodes.filter((_, at) => groups.indexOf(groups[at]) === at).slice(0, nodesMax);
}

/** Yields patterns with their largest matches. */
async function* levels(
  carillon: Pick<Inventory, "largest">,
  storedAt: string,
  by: Measure,
  timeLeft: () => number,
): AsyncGenerator<readonly [string, readonly Usage[]], void> {
  let [parents, total] = [[""], 0];
  for (let depth = 0; depth < depthMax; depth++) {
    const large: string[] = [];
    for (const pattern of parents.map((parent) => `${parent}*/`)) {
      const { prefixes, unavailable } = await carillon.largest(pattern, {
        by,
        limit: shownMax,
        storedAt,
        timeoutMs: timeLeft(),
      });
      if (prefixes.length > 0) yield [pattern, prefixes];
      else if (unavailable.length > 0) {
        throw new CarillonError("unreachable", `no replica of ${unavailable.join(", ")} has responded`);
      }
      total ||= prefixes.reduce((sum, one) => sum + one[by], 0);
      for (const one of prefixes) {
        if (one[by] >= largeShare * total && !one.prefix.includes("*")) large.push(one.prefix);
      }
    }
    parents = large;
  }
}
