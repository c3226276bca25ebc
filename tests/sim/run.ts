/** Runs one seed and reports its outcome. */
import { AssertionError } from "../../core/assert.ts";
import { type Aim, aims } from "./aims.ts";
import { Violation } from "./oracles.ts";
import { drawPlan, type Plan } from "./plan.ts";
import { World } from "./world.ts";

export interface Outcome {
  readonly seed: number;
  /** Null for a clean run. */
  readonly failure: Failure | null;
  readonly digest: string;
  readonly counts: Readonly<Record<string, number>>;
}

export interface Failure {
  /** The oracle's name, "assertion" for a broken invariant of the core, or "exception". */
  readonly oracle: string;
  readonly message: string;
  readonly stack: string;
}

export interface RunOptions {
  readonly aim?: Aim;
  /** Called with every line of the trace. */
  readonly trace?: (line: string) => void;
}

export function runSeed(seed: number, options: RunOptions = {}): Outcome {
  const { aim } = options;
  return runPlan(drawPlan(seed, aim === undefined ? {} : { aim: aims[aim] }), options);
}

export function runPlan(plan: Plan, options: RunOptions = {}): Outcome {
  const world = new World(plan, options.trace ?? null);
  let failure: Failure | null = null;
  try {
    world.run();
  } catch (error) {
    failure = toFailure(error);
  }
  return { seed: plan.seed, failure, digest: world.digest, counts: countsOf(world) };
}

function toFailure(error: unknown): Failure {
  const stack = error instanceof Error ? error.stack ?? "" : "";
  if (error instanceof Violation) return { oracle: error.oracle, message: error.message, stack };
  if (error instanceof AssertionError) return { oracle: "assertion", message: error.message, stack };
  return { oracle: "exception", message: String(error), stack };
}

function countsOf(world: World): Record<string, number> {
  let decided = 0;
  for (const group of world.oracles.groups.values()) decided += group.decided;
  return {
    events: world.events,
    messages: world.network.counts.delivered,
    lost: world.network.counts.lost + world.network.counts.cut,
    duplicated: world.network.counts.duplicated,
    ...world.faults.counts,
    changes: world.changes.count,
    relearned: world.changes.relearned,
    epochs: [...world.oracles.groups.values()].reduce((sum, group) => sum + group.epochs, 0),
    proposals: world.workload.proposals,
    ordered: world.oracles.proposals.ordered,
    refused: world.oracles.proposals.refused,
    decided,
    deliveries: world.oracles.deliveries,
    confirmations: world.oracles.confirmations,
    ...world.leases !== null && { leased: world.leases.reads },
    checkpoints: world.replicas.checkpoints,
    installed: world.replicas.installed,
    trims: world.replicas.trims,
    virtualMs: Math.round(world.queue.now),
    healedMs: Math.round(world.healedMs),
  };
}
