/**
 * The disruption budget lets Kubernetes evict any unready pod. That is safe only with the generated readiness probe
 * (edge/cluster/stop/eviction_probe.ts), so a rollout sets that policy last, and withdraws it before a pod gets another probe.
 */
import { podProbe } from "../../access/probes.ts";

export const policyField = "unhealthyPodEvictionPolicy";

export interface Budget {
  readonly metadata: { readonly name: string };
  readonly spec?: { readonly [policyField]?: string };
}

export interface Probed {
  readonly containers?: readonly {
    readonly name?: string;
    readonly readinessProbe?: { readonly httpGet?: { readonly path?: string } };
  }[];
}

export function evictsUnready(budget: Pick<Budget, "spec"> | null): boolean {
  return budget?.spec?.[policyField] === "AlwaysAllow";
}

export function withoutPolicy<Manifest extends Budget>(budget: Manifest): Manifest {
  const { [policyField]: _, ...spec } = budget.spec!;
  return { ...budget, spec };
}

/** For the spec of a pod or of a template. A plain `/readyz` also fails at a node that a quorum needs. */
export function hasEvictionProbe(spec: Probed | undefined): boolean {
  const path = spec?.containers?.find(({ name }) => name === "carillon")?.readinessProbe?.httpGet?.path ?? "";
  return new URLSearchParams(path.split("?")[1]).get("exclude") === podProbe;
}
