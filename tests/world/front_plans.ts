/** Draws how the clients of a run reach its nodes, and the faults between them. */
import { defaultServiceLimits } from "../../services/limits.ts";
import type { Prng } from "../sim/prng.ts";
import type { Fault } from "./fault.ts";
import type { Plan } from "./plan.ts";

export interface FrontPlan {
  /** The share of the clients that call through the real client and HTTP. The others are embedded in a node. */
  readonly remote: number;
  readonly batch: boolean;
  /** Whether the real client has all URLs and fails over itself. Otherwise there is one for each node. */
  readonly failsOver: boolean;
  /** What the clients send. `scoped` has every right on data. With `none`, the nodes ask for no token. */
  readonly token: "none" | "root" | "scoped";
  /** Clients with few rights, whose tokens are revoked. Needs a `token`. */
  readonly tenants: number;
  /** Clients of the adapters. */
  readonly etcd: number;
  readonly deno: number;
}

export const embeddedOnly: FrontPlan = {
  remote: 0,
  batch: false,
  failsOver: false,
  token: "none",
  tenants: 0,
  etcd: 0,
  deno: 0,
};

export function withFronts(plan: Plan, prng: Prng): Plan {
  const token = prng.pick(["none", "root", "scoped"] as const);
  const extra = plan.work.callsEtcd
    ? "none"
    : prng.pick(["tenants", "tenants", "etcd", "deno", "deno", "none"] as const);
  const batch = prng.chance(0.5);
  const isEager = plan.work.eagerWriters !== undefined;
  const fronts: FrontPlan = {
    remote: prng.pick([0.5, 0.8]),
    batch,
    failsOver: prng.chance(batch ? 0.75 : 0.5),
    token,
    tenants: extra === "tenants" && !isEager && token !== "none" ? 1 : 0,
    etcd: (extra === "etcd" || isEager) && plan.topology.order.merge === "ts" ? 2 : 0,
    // The adapter's own idempotency keys would evict those that other clients rely on.
    deno: (extra === "deno" || isEager) && !evictsKeys(plan) ? 2 : 0,
  };
  const faults = [...plan.faults, ...prng.chance(0.6) ? drawClientCuts(plan, prng) : []];
  return { ...plan, fronts, faults: faults.sort((a, b) => a.at - b.at) };
}

/** Whether a run can have more idempotency keys than a group remembers. */
export function evictsKeys({ serviceLimits }: Plan): boolean {
  return serviceLimits.idempotencyKeys < defaultServiceLimits.idempotencyKeys;
}

function drawClientCuts({ topology, safetyMs }: Plan, prng: Prng): Fault[] {
  const faults: Fault[] = [];
  const meanMs = prng.range(100, 1_000);
  for (let at = prng.range(0, 2 * meanMs); at < safetyMs; at += prng.range(0, 2 * meanMs)) {
    faults.push({
      at,
      kind: "client-cut",
      shape: prng.pick(["deaf", "mute", "mute", "isolated"] as const),
      target: prng.pick(topology.nodes).id,
      lastsMs: prng.longTail(prng.pick([20, 200])),
      breaks: prng.chance(0.7),
    });
  }
  return faults;
}
