/**
 * Keeps a write from paying with room that it does not free. Two writes may both count the deletion of one key, or one may
 * overwrite a key just after another has deleted it and used its room (docs/design/quotas.md#credits).
 */
import type { Footprint } from "../../machines/kv/footprint.ts";
import type { Resource } from "./account.ts";
import type { QuotaRules } from "./rules.ts";
import type { Demand, Release } from "./verdict.ts";

/** Beyond this, the oldest baseline is evicted. */
const baselinesMax = 10_000;

export class Credits {
  /** The keys whose room this node's writes in flight have counted, with the least that these leave of each. */
  readonly #spent = new Map<string, { writes: number; left: Footprint }>();
  /** The lowest usage above its limit at which a prefix has used a credit, by region, resource and prefix. */
  readonly #baselines = new Map<
    string,
    { readonly prefix: string; readonly resource: Resource; readonly limit: number; usage: number }
  >();

  /** The demands as they would be after the writes in flight. Null if these free none of their keys. */
  afterOthers(demands: readonly Demand[]): Demand[] | null {
    const spent = this.#spent;
    if (spent.size === 0 || !demands.some(({ name, after }) => after && spent.has(name))) return null;
    return demands.map((demand) => {
      const [{ after }, left] = [demand, spent.get(demand.name)?.left];
      if (after === undefined || left === undefined) return demand;
      return { ...demand, ...each((field) => Math.max(demand[field]!, after[field] - left[field])) };
    });
  }

  /** Null if the write frees nothing of a key. */
  spend(demands: readonly Demand[]): Release | null {
    const freed = demands.filter((one) => one.after && Math.min(one.keys!, one.bytes!, one.keyMemory!) < 0);
    if (freed.length === 0) return null;
    for (const { name, after } of freed) {
      const { writes = 0, left = after! } = this.#spent.get(name) ?? {};
      this.#spent.set(name, {
        writes: writes + 1,
        left: each((field) => Math.min(left[field], after![field])),
      });
    }
    return () => {
      for (const { name } of freed) if (--this.#spent.get(name)!.writes === 0) this.#spent.delete(name);
    };
  }

  /** How far the usage has risen since its lowest point above the limit. Other nodes' writes are only seen afterwards. */
  rise(region: string, prefix: string, resource: Resource, limit: number, usage: number): number {
    const [baselines, id] = [this.#baselines, `${region} ${resource} ${prefix}`];
    const lowest = Math.min(baselines.get(id)?.usage ?? usage, usage);
    baselines.delete(id);
    if (usage <= limit) return 0;
    if (baselines.size >= baselinesMax) baselines.delete(baselines.keys().next().value!);
    baselines.set(id, { prefix, resource, limit, usage: lowest });
    return usage - lowest;
  }

  /** A prefix may have grown under another limit. */
  adopt(rules: QuotaRules): void {
    for (const [id, { prefix, resource, limit }] of this.#baselines) {
      if (rules.of(prefix)?.limits[resource] !== limit) this.#baselines.delete(id);
    }
  }
}

function each(amountOf: (field: keyof Footprint) => number): Footprint {
  return { keys: amountOf("keys"), bytes: amountOf("bytes"), keyMemory: amountOf("keyMemory") };
}
