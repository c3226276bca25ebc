/** Layouts in which tenants alternate between two groups. */
import { parseTopology, type Topology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";

export const tenant = (at: number): string => `tenant/${String(at).padStart(6, "0")}/`;

/** Group `iad` has the tenants, and group `fra` all other keys. */
export function withTenants(count: number): Topology {
  const own = Array.from(
    { length: count },
    (_, at) => ({ from: tenant(at), to: `${tenant(at).slice(0, -1)}0` }),
  );
  const gaps = [...own, null].map((next, at) => ({ from: own[at - 1]?.to ?? "", to: next?.from ?? null }));
  const names = ["fra", "iad"];
  return withMeta(parseTopology({
    nodes: names.map((name) => ({ name, region: name })),
    groups: names.map((name, at) => ({ name, acceptors: [name], learners: [name], keys: [gaps, own][at]! })),
  }));
}
