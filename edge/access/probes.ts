/** The liveness and readiness checks of a node. They need no token, so that orchestrators can use them. */
import type { Blocked, ClusterStatus } from "../../services/api.ts";
import { checkOf } from "../health/readiness.ts";
import type { NodeFigures } from "./telemetry.ts";

export interface Check {
  readonly name: string;
  readonly ok: boolean;
  /** Why it failed; "" if it passed. */
  readonly reason: string;
}

export interface Readiness {
  readonly checks: readonly Check[];
  /** Diagnostics that do not affect readiness: what deliveries wait for, what is blocked, lag and storage. */
  details(): Record<string, unknown>;
}

export const readyChecks: readonly string[] = ["joined", "quorum", "lag", "journal", "disk", "draining"];

/** The value of `exclude` that selects the readiness probe of a pod. Deployed manifests contain it, with the last comma. */
export const podProbe = "lag,disk,draining,";

/** Peers are not checked, or an orchestrator would kill healthy nodes during a network partition. */
export function liveness({ metrics }: NodeFigures): Check[] {
  return [check("journal", metrics?.journal?.().failed ?? "")];
}

interface ReadinessOptions {
  readonly isDraining: boolean;
  /** Removes the names of keys and logs that the details must not show. */
  readonly filter: (blocked: Blocked) => Blocked;
}

export function readiness(
  node: NodeFigures,
  status: ClusterStatus,
  { isDraining, filter }: ReadinessOptions,
): Readiness {
  const { notReadyReasons } = status;
  const disk = node.health?.disk?.();
  const failing = (name: string): string =>
    notReadyReasons.filter((reason) => checkOf(reason) === name).map(({ text }) => text).join(", ");
  const checks = [
    ...["joined", "quorum", "lag"].map((name) => check(name, failing(name))),
    ...liveness(node),
    ...(disk === undefined ? [] : [check("disk", disk.full ? "writes are refused: the disk is full" : "")]),
    check("draining", isDraining ? "the node is shutting down" : failing("draining")),
  ];
  return { checks, details: () => detailsOf(node, status, filter) };
}

function check(name: string, reason: string): Check {
  return { name, ok: reason === "", reason };
}

function detailsOf(
  { health }: NodeFigures,
  { waits, blocked, groups, journalBytes }: ClusterStatus,
  filter: ReadinessOptions["filter"],
): Record<string, unknown> {
  const checkpoints = health?.checkpoints?.();
  const repairs = health?.repairs?.();
  return {
    waits,
    ...blocked && { blocked: blocked.map(filter) },
    lag: groups.filter(({ roles }) => roles.length > 0).map(({ name, lag, lagMs }) => ({
      group: name,
      entries: lag,
      ms: lagMs,
    })),
    journalBytes,
    ...(checkpoints === undefined ? {} : { checkpoints }),
    ...(repairs === undefined ? {} : { repairs }),
  };
}
