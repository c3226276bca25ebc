/** Recreates the layout of a backup before its data is written, and reports how the cluster still differs. */
import { CarillonError } from "../../../core/errors.ts";
import { normalized, overlapsAny } from "../../../core/key_ranges.ts";
import { errorFrom, extended, reasonOf } from "../../../core/reasons.ts";
import type { Admin, CarillonWithAdmin, ClusterConfig } from "../../admin/api.ts";
import type { Head } from "../../backups/file/content.ts";
import type { Layout } from "../../backups/file/layout.ts";
import { Forecast, type LayoutChanges } from "../../backups/restore/forecast.ts";
import { displacement, type Plan, planLayout, type Scope, type Step } from "../../backups/restore/plan.ts";
import { retriesOn } from "../../backups/restore/retry.ts";
import { rangesMaxHeader } from "../../cluster/document/range_lists.ts";
import { shardNames } from "../../cluster/regions/owner.ts";
import { sleep } from "../../util/timer.ts";
import type { Call } from "../command.ts";
import { timeoutOf, urlsOf, wholeConfig, withFewRanges, withNode } from "../connect.ts";

export type LayoutMode = "restore" | "exact" | "keep";

export interface LayoutRequest extends Pick<Scope, "ranges" | "logs"> {
  readonly saved: Layout | undefined;
  /** Default: `restore` unless `hasData`. */
  readonly mode: LayoutMode | undefined;
  readonly mayHaveData: boolean;
  hasData(): Promise<boolean>;
}

export interface LayoutResult extends Pick<Plan, "relocations" | "differences"> {
  readonly changes: readonly string[];
  readonly homes?: Plan["homes"];
}

/** For one change. It is longer only if a node is down, or if much existing data has to move. */
const settleMs = 120_000;
const pollMs = 100;
const pollMsMax = 400;
const logsAtOnce = 32;
/**
 * Moves are started `batch` at a time, once at most `openMax` are left. A move takes seconds between regions, so many must
 * overlap. A cluster allows 1024 unfinished jobs.
 */
const batch = 384;
const openMax = 512;
/** Later changes are only counted. */
const notesMax = 100;
/** The cluster will not make this change, however often it is asked. */
const refusals: readonly string[] = ["bad-request", "forbidden", "config"];

export async function restoreLayout(
  call: Call,
  carillon: CarillonWithAdmin,
  request: LayoutRequest,
): Promise<LayoutResult> {
  const { saved, mode, ranges, logs } = request;
  if (saved === undefined) {
    return await uncompared(call, mode, "the backup is from an earlier release, and has no layout");
  }
  let config: ClusterConfig;
  try {
    config = await carillon.admin.config(timeoutOf(call));
  } catch (error) {
    if (!isRefusal(error)) throw error;
    return await uncompared(call, mode, `the cluster's layout cannot be read (${error.message})`);
  }
  let forecast: Forecast | undefined;
  const logGroups = async (): Promise<Scope["existingLogs"]> =>
    request.mayHaveData ? await groupsOf(call, carillon, logs) : new Map();
  const planned = async (isAllowed: (step: Step) => boolean): Promise<Plan> => {
    const existingLogs = forecast ? forecast.logs : await logGroups();
    return planLayout(saved, config, { ranges, logs, existingLogs, isForced: mode !== undefined }, isAllowed);
  };
  // An interrupted restore may have left changes in progress, which a plan would take as complete.
  if (mode !== "keep" && openIn(config).length > 0 && (mode !== undefined || !await request.hasData())) {
    const touched = config.groups.filter(({ keys }) =>
      ranges?.some((range) => overlapsAny(normalized(keys), range)) ?? true
    );
    config = await settled(call, carillon.admin, config, config.version, touched.map(({ name }) => name));
  }
  let plan = await planned(() => mode !== "keep");
  // The layout may have been changed on purpose since the backup, and changing it back would move live data.
  if (mode === undefined && plan.steps.length > 0 && await request.hasData()) {
    await call.output.note(
      "The cluster has data, so it keeps its layout. --layout restore recreates the backup's.",
    );
    plan = await planned(() => false);
  }
  if (mode === "exact") refuseDifferences(plan, false);

  const isDry = call.on("dry-run");
  const changes: string[] = [];
  const tried = new Set<string>();
  const failures: string[] = [];
  /** Resolves to the version of the configuration that has the change. */
  const take = async (admin: LayoutChanges, step: Step): Promise<number> => {
    tried.add(step.text);
    try {
      const { version } = await retriesOn(call.runtime)(() =>
        step.run(admin, timeoutOf(call)).catch((error) => {
          // Only now, since the option also exempts the move from the quota of ranges.
          if (!step.isMove || reasonOf(error)?.kind !== "closed-target") throw error;
          const options = { ...timeoutOf(call), restores: true };
          return step.run(admin, options);
        })
      );
      const count = changes.push(step.text);
      if (count <= notesMax) await call.output.note(`layout: ${isDry ? "would " : ""}${step.text}`);
      else if (!isDry && count % 1_000 === 0) await call.output.note(`layout: ${count} changes so far`);
      return version;
    } catch (error) {
      if (!isRefusal(error)) throw unfinished(error);
      failures.push(`could not ${step.text}: ${error.message}`);
      return 0;
    }
  };
  const commit = async (steps: readonly Step[]): Promise<ClusterConfig> => {
    // Concurrent changes would be noted in any order.
    const atOnce = steps.length > notesMax ? batch : 1;
    const before = config;
    return await withoutLists(call, async (admin, polled) => {
      let { version } = before;
      for (let next = 0; next < steps.length; next += atOnce) {
        if (next >= openMax && next % batch === 0) {
          await settled(call, polled, before, version, [], openMax);
        }
        version = Math.max(
          version,
          ...await Promise.all(steps.slice(next, next + atOnce).map((step) => take(admin, step))),
        );
      }
      return await wholeConfig(call, carillon.admin, await settled(call, polled, before, version));
    });
  };
  const foresee = async (steps: readonly Step[]): Promise<ClusterConfig> => {
    forecast ??= new Forecast(config, await logGroups());
    for (const step of steps) await take(forecast.changes, step);
    return forecast.config();
  };
  while (plan.steps.length > 0) {
    const [first] = plan.steps as [Step];
    config = await (isDry ? foresee : commit)(
      first.isMove ? plan.steps.filter(({ isMove }) => isMove) : [first],
    );
    plan = await planned(({ text }) => !tried.has(text));
  }
  if (changes.length > notesMax) {
    await call.output.note(
      `layout: ${isDry ? "would make" : "made"} ${changes.length - notesMax} more changes`,
    );
  }

  const result = { ...plan, changes, differences: [...failures, ...plan.differences] };
  if (mode === "exact") refuseDifferences(result, !isDry && changes.length > 0);
  await list(call, "This cluster's layout differs from the backup's:", result.differences);
  await list(call, "This layout stores data in regions where it was not:", result.relocations);
  return result;
}

/**
 * The changes that a cluster with data forgoes by default. With `--existing`, they count only if data would be stored in
 * other regions, or no longer be global.
 */
export async function omittedChanges(
  call: Call,
  carillon: CarillonWithAdmin,
  config: ClusterConfig | undefined,
  { saved, mode, ranges, logs, mayHaveData, hasData }: LayoutRequest,
): Promise<readonly string[]> {
  if (saved === undefined || config === undefined || mode !== undefined || !await hasData()) return [];
  const scope = { ranges, logs, existingLogs: await groupsOf(call, carillon, logs), isForced: false };
  const [kept, recreated] = [
    planLayout(saved, config, scope, () => false),
    planLayout(saved, config, scope, () => true),
  ];
  const matters = kept.relocations.join() !== recreated.relocations.join() ||
    JSON.stringify(saved.global?.keys) !== JSON.stringify(saved.global && config.global?.keys);
  return matters || !mayHaveData ? recreated.steps.map(({ text }) => text) : [];
}

/** After a give-up, a group runs in another region until its own has nodes again. Its data must wait for that. */
export async function checkPlacement(
  call: Call,
  carillon: CarillonWithAdmin,
  head: Head,
  group: string,
): Promise<LayoutResult> {
  const isAccepted = call.text("layout") === "keep";
  let config = await carillon.admin.config(timeoutOf(call));
  if (!isAccepted) config = await settled(call, carillon.admin, config, config.version, [group]);
  const relocations = displacement(head.layout, config, group);
  if (relocations.length > 0 && !isAccepted) {
    throw errorFrom("check-failed", {
      text: `Cannot restore ${relocations[0]}`,
      remark: "; nothing was written. Bring the group back to its region first, " +
        "or accept the other region with --layout keep",
    }, { facts: { relocations } });
  }
  await list(call, "This layout stores data in regions where it was not:", relocations);
  return {
    changes: [],
    relocations,
    differences: [],
    homes: new Map(head.groups.map((name) => [name, group])),
  };
}

/** Asks for each log, because a list of all would need the groups that are not restored too. */
async function groupsOf(
  call: Call,
  carillon: CarillonWithAdmin,
  logs: Scope["logs"],
): Promise<Scope["existingLogs"]> {
  const groups = new Map<string, string>();
  if (logs === undefined) {
    const first = await carillon.logs({ limit: 1, ...timeoutOf(call) }).catch(() => null);
    return first?.length === 0 ? groups : null;
  }
  const ask = async (name: string): Promise<void> => {
    try {
      groups.set(name, (await retriesOn(call.runtime)(() => carillon.log(name).info(timeoutOf(call)))).group);
    } catch (error) {
      if (!(error instanceof CarillonError) || error.code !== "not-found") throw error;
    }
  };
  for (let next = 0; next < logs.length; next += logsAtOnce) {
    await Promise.all(logs.slice(next, next + logsAtOnce).map(({ name }) => ask(name)));
  }
  return groups;
}

/** A response to a change would list every range and every open move. Only `polled` reports the moves. */
function withoutLists<T>(call: Call, work: (admin: Admin, polled: Admin) => Promise<T>): Promise<T> {
  return withFewRanges(
    call,
    (polled) =>
      withNode(call, ({ admin }) => work(admin, polled.admin), urlsOf(call), { [rangesMaxHeader]: "0" }),
  );
}

/**
 * Waits until the changes up to `version` are complete, but for `leftMax` of them. Of those pending `before`, only
 * changes of `groups` count.
 */
async function settled(
  call: Call,
  admin: Admin,
  before: ClusterConfig,
  version: number,
  groups: readonly string[] = [],
  leftMax = 0,
): Promise<ClusterConfig> {
  const moves = [...before.moves ?? [], ...before.logMoves ?? []]
    .filter(({ source, target, blockedBy }) =>
      blockedBy.length === 0 && [source, target].some((name) => groups.includes(name))
    );
  const regions =
    before.regions?.filter((region) => shardNames(region).some((name) => groups.includes(name))) ?? [];
  const related = before.pendingReasons.filter(({ kind, subject = "" }) =>
    kind === "region-adapting"
      ? regions.some(({ name }) => name === subject)
      : ["acceptors-changing", "learners-changing"].includes(kind) && groups.includes(subject)
  );
  const unrelated = openIn(before).filter((sentence) =>
    !moves.some(({ description }) => description === sentence) &&
    !related.some(({ text }) => text === sentence)
  );
  if (version === before.version && unrelated.length === openIn(before).length) return before;
  const endMs = call.clock.mono() + settleMs;
  for (;;) {
    const config = await retriesOn(call.runtime)(() => admin.config(timeoutOf(call)));
    const open = config.version < version
      ? ["this node has not received the change"]
      : openIn(config).filter((sentence) => !unrelated.includes(sentence));
    if (config.version >= version && open.length <= leftMax) return config;
    if (call.clock.mono() > endMs) {
      const message = `Cannot recreate the layout within ${settleMs / 1_000} s: ${
        open.slice(0, 10).join("; ")
      }`;
      throw unfinished(new CarillonError("timeout", message, { retryable: true }));
    }
    // The node describes each open move for every poll.
    await sleep(call.clock, pollMs + Math.min(open.length, pollMsMax - pollMs));
  }
}

function openIn({ pending, moves = [], logMoves = [] }: ClusterConfig): readonly string[] {
  return [...new Set([...pending, ...[...moves, ...logMoves].map(({ description }) => description)])];
}

async function uncompared(call: Call, mode: LayoutMode | undefined, why: string): Promise<LayoutResult> {
  const difference = `placement is not checked, because ${why}`;
  const result = { changes: [], relocations: [], differences: [difference] };
  if (mode === "exact") refuseDifferences(result, false);
  await call.output.note(
    `! This cluster's layout decides in which regions the data is stored; ${difference}`,
  );
  return result;
}

async function list({ output }: Call, title: string, lines: readonly string[]): Promise<void> {
  if (lines.length === 0) return;
  await output.note([output.paint("yellow", title, "stderr"), ...lines].join("\n  "));
}

function isRefusal(error: unknown): error is CarillonError {
  return error instanceof CarillonError && refusals.includes(error.code);
}

function unfinished(error: unknown): unknown {
  if (!(error instanceof CarillonError)) return error;
  return extended(error, { remark: "; no data was written, so repeat the command, or add --layout keep" });
}

function refuseDifferences(plan: Pick<Plan, "relocations" | "differences">, hasChanged: boolean): void {
  const differences = [...plan.relocations, ...plan.differences];
  if (differences.length === 0) return;
  throw new CarillonError(
    "check-failed",
    `Cannot recreate the layout exactly: ${differences.join("; ")}; ${
      hasChanged ? "the layout was changed in part, and no data" : "nothing"
    } was written`,
    { facts: { differences } },
  );
}
