/** Runs one seed and reports its outcome. */
import { AssertionError } from "../../core/assert.ts";
import type { LinkDriver } from "../../edge/network/link/open.ts";
import { Violation } from "../sim/oracle/violation.ts";
import { aims } from "./aims.ts";
import { drawPlan, type Plan, type PlanOptions } from "./plan.ts";
import { World } from "./world.ts";

export interface Outcome {
  readonly seed: number;
  readonly link: LinkDriver;
  /** Null for a clean run. */
  readonly failure: Failure | null;
  readonly digest: string;
  readonly counts: Readonly<Record<string, number>>;
  /** The command-line options that draw the same plan, besides the seed and the link. */
  readonly flags?: readonly string[];
}

export interface Failure {
  /** The check's name, "assertion" for a broken invariant, or "exception". */
  readonly check: string;
  readonly message: string;
  readonly stack: string;
}

export type Trace = (line: string) => void;

export async function runSeed(
  seed: number,
  options: PlanOptions = {},
  trace: Trace | null = null,
): Promise<Outcome> {
  return { ...await runPlan(drawPlan(seed, options), trace), flags: flagsOf(options) };
}

/** An aim that is not in `aims` has no flag. */
export function flagsOf({ aim, seconds, longSeconds }: PlanOptions): string[] {
  return [
    ...Object.entries(aims).filter(([, one]) => one === aim).slice(0, 1).map(([name]) => `--aim ${name}`),
    ...longSeconds !== undefined ? [`--long --seconds ${longSeconds}`] : [],
    ...longSeconds === undefined && seconds !== undefined ? [`--seconds ${seconds}`] : [],
  ];
}

export async function runPlan(plan: Plan, trace: Trace | null = null): Promise<Outcome> {
  let world = new World(plan.source ?? plan, trace);
  let failure: Failure | null = null;
  try {
    await world.run();
    if (plan.source !== undefined) {
      world = new World({ ...plan, work: { ...plan.work, restore: world.work.backups.file! } }, trace);
      await world.run();
    }
  } catch (error) {
    failure = toFailure(error);
  }
  return { seed: plan.seed, link: plan.link, failure, digest: world.digest, counts: countsOf(world) };
}

function toFailure(error: unknown): Failure {
  const stack = error instanceof Error ? error.stack ?? "" : "";
  const message = error instanceof Error ? error.message : String(error);
  if (error instanceof Violation) return { check: error.oracle, message, stack };
  if (error instanceof AssertionError) return { check: "assertion", message, stack };
  return { check: "exception", message, stack };
}

function countsOf(world: World): Record<string, number> {
  const { counts, work, faults } = world;
  return {
    events: world.loop.events,
    ...counts,
    ...world.coverage.counts,
    ...world.members?.counts,
    ...world.disaster?.counts,
    ...world.wipes?.counts,
    ...world.residency?.counts,
    ...world.plan.work.rangeUsers === undefined ? {} : work.ranges.counts,
    ...work.outcomes.refused > 0 ? { toldNone: work.outcomes.refused } : {},
    ...world.plan.work.catalog && work.catalog.counts,
    ...world.plan.work.backupUsers === undefined ? {} : work.backups.counts,
    ...world.plan.work.restore && work.restores.counts,
    ...world.plan.work.kinds?.includes("durations") && work.durations.counts,
    ...world.plan.work.relaxedUsers === undefined ? {} : work.relaxedReads.counts,
    ...world.plan.work.eagerWriters === undefined ? {} : work.eager.reads.counts,
    acknowledged: world.acknowledged.checked,
    records: work.logs.appended,
    changes: work.watches.seen,
    resumed: work.watches.resumed,
    delivered: work.messages.delivered,
    restarted: work.messages.restarted,
    repeated: work.messages.again,
    ...work.queues.finished > 0
      ? {
        worked: work.queues.finished,
        workedAgain: work.queues.again,
        deletions: work.logDeletions.deletions,
        ended: work.expiring.ended,
        renewed: work.expiring.renewed,
      }
      : {},
    promises: world.promises.compared,
    states: world.samples.taken,
    statesMet: world.samples.met,
    stateChecks: [...world.machines.values()].flatMap(({ incarnation }) =>
      incarnation?.checkpoints?.states() ?? []
    ).reduce(
      (sum, { checks }) => sum + checks,
      0,
    ),
    stateRepairs: world.samples.repairs,
    trims: world.samples.trims,
    abandoned: world.samples.abandoned,
    faults: faults.total,
    restored: faults.dataLoss.restored,
    ...Object.fromEntries(Object.entries(faults.counts).map(([kind, count]) => [`faults: ${kind}`, count])),
    virtualMs: Math.round(world.loop.queue.now),
    healedMs: Math.round(world.healedMs),
  };
}

/** The command that replays this run. */
export function replay({ seed, link, flags = [] }: Outcome): string {
  return [`bun tests/world/cli.ts --seed ${seed} --link ${link}`, ...flags, "--trace"].join(" ");
}
