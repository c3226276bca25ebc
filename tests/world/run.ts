/** Runs one seed and reports its outcome. */
import { AssertionError } from "../../core/assert.ts";
import type { LinkDriver } from "../../edge/network/link/open.ts";
import { Violation } from "../sim/oracle/violation.ts";
import { JobKeys } from "./check/job_keys.ts";
import { has } from "./features/feature.ts";
import { drawPlan, type Plan, type PlanOptions } from "./plan.ts";
import type { BackupFile } from "./work/saved.ts";
import { World } from "./world.ts";

export interface Outcome {
  readonly seed: number;
  readonly link: LinkDriver;
  /** Null for a clean run. */
  readonly failure: Failure | null;
  readonly digest: string;
  readonly counts: Readonly<Record<string, number>>;
}

export interface Failure {
  /** The check's name, "assertion" for a broken invariant, or "exception". */
  readonly check: string;
  readonly message: string;
  readonly stack: string;
}

export function runSeed(seed: number, options: PlanOptions = {}): Promise<Outcome> {
  return runPlan(drawPlan(seed, options));
}

/**
 * A restore needs two clusters. The second gets the last backup of the first. `observe` gets each before it starts, and its result
 * is disposed of afterwards.
 */
export async function runPlan(plan: Plan, observe?: (world: World) => Disposable | null): Promise<Outcome> {
  const plans = [
    ...has(plan, "restore") ? [sourceOf(plan)] : [],
    plan,
    ...has(plan, "full-restore") ? [successorOf(plan)] : [],
  ];
  const counts = Object.fromEntries(plan.features.map((name) => [`features: ${name}`, 1]));
  let [digest, failure, restore]: [string, Failure | null, BackupFile | null] = ["", null, null];
  const jobKeys = new JobKeys();
  for (const one of plans) {
    const world: World = new World({
      ...one,
      work: { ...one.work, jobKeys, ...restore !== null && { restore } },
    });
    const observer = observe?.(world);
    failure = await world.run().then(() => null, toFailure);
    observer?.[Symbol.dispose]();
    world.faults.close();
    for (const [name, count] of countsOf(world)) counts[name] = (counts[name] ?? 0) + count;
    digest += world.digest;
    restore = world.backup;
    if (failure !== null) break;
  }
  return { seed: plan.seed, link: plan.link, failure, digest, counts };
}

function sourceOf({ seed }: Plan): Plan {
  const plan = drawPlan(seed, {
    only: ["groups", "regions", "backups", "transfers", "key-moves"],
    seconds: 0.6,
  });
  return { ...plan, work: { ...plan.work, turns: 150 } };
}

/** An unused node, an hour later than any clock of its source. */
function successorOf({ seed, faults }: Plan): Plan {
  const plan = drawPlan(seed, { only: ["single-node", "bootstrap"], seconds: 0.1 });
  const byMs = faults.reduce(
    (sum, fault) => sum + (fault.kind === "clock-step" ? Math.abs(fault.byMs) : 0),
    3_600_000,
  );
  return {
    ...plan,
    faults: [{ at: 0, kind: "clock-step", target: 1, byMs }],
    work: { ...plan.work, clients: { "full-restore": 1 } },
  };
}

function toFailure(error: unknown): Failure {
  const stack = error instanceof Error ? error.stack ?? "" : "";
  const message = error instanceof Error ? error.message : String(error);
  if (error instanceof Violation) return { check: error.oracle, message, stack };
  if (error instanceof AssertionError) return { check: "assertion", message, stack };
  return { check: "exception", message, stack };
}

function countsOf(world: World): [string, number][] {
  const { counts, work, faults, coverage, residency, disaster, wipes } = world;
  const own = {
    events: world.loop.events,
    acknowledged: world.acknowledged.checked,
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
  return [
    own,
    counts,
    coverage.counts,
    residency.counts,
    world.shardChanges.counts,
    disaster?.counts,
    wipes?.counts,
    ...work.counts,
  ]
    .flatMap((some) => Object.entries(some ?? {}));
}
