/** The quotas of one node: its rules, and a ledger for each group in which it checks writes (docs/design/quotas.md). */
import type { GroupId, Millis } from "../../../core/ids.ts";
import { metaId } from "../../../core/topology.ts";
import type { QuotaRule } from "../../api/quota.ts";
import type { Context } from "../context.ts";
import { Credits } from "./credits.ts";
import { Ledger } from "./ledger.ts";
import { QuotaRules } from "./rules.ts";

/** A write whose caller has stopped waiting may still be applied. Without this, short timeouts would evade a quota. */
export const abandonedMs: Millis = 1_000;
const evictedAtOnce = 1_024;

export class Quotas {
  rules: QuotaRules = new QuotaRules([]);
  /** While this is false, callers skip everything else, and no replica counts. */
  isActive = false;
  /** Rises with each change of the rules or the topology. */
  epoch = 0;
  /** By prefix: resolves when the last write that waits for its check has been proposed or refused. */
  readonly lines: Map<string, Promise<void>> = new Map();
  /** The requests that have failed within `abandonedMs`, with an unknown outcome. */
  readonly abandoned: Set<number> = new Set();
  /** Ends the reservation of another node's part, by its origin, group and request. */
  readonly parts: Map<string, () => void> = new Map();
  readonly credits: Credits = new Credits();
  /** By prefix: resolves when the last write that uses room from another shard has ended. */
  readonly balancing: Map<string, Promise<unknown>> = new Map();
  readonly #context: () => Context;
  readonly #ledgers = new Map<GroupId, Ledger>();
  readonly #timers = new Set<() => void>();

  constructor(context: () => Context) {
    this.#context = context;
  }

  /** Replaces all rules. Their patterns must be valid. */
  setRules(rules: readonly QuotaRule[]): void {
    this.rules = new QuotaRules(rules);
    this.credits.adopt(this.rules);
    this.isActive = rules.length > 0;
    this.#context().requests.onAbandoned = this.isActive ? (request) => this.#abandon(request) : null;
    this.adopt();
  }

  #abandon(request: number): void {
    this.abandoned.add(request);
    this.after(abandonedMs, () => this.abandoned.delete(request));
  }

  /** Call when the topology or the replicas have changed. */
  adopt(): void {
    this.epoch++;
    for (const [group, ledger] of this.#ledgers) {
      if (this.isActive && this.#context().replicas.kvs.get(group)?.replica === ledger.replica) continue;
      ledger.close();
      this.#ledgers.delete(group);
    }
  }

  /** Undefined if there are no rules, or this node has no users' data of the group. */
  ledgerOf(group: GroupId): Ledger | undefined {
    const known = this.#ledgers.get(group);
    if (known?.isCurrent) return known;
    const context = this.#context();
    if (!this.isActive || group === metaId || !context.replicas.kvs.has(group)) return undefined;
    const ledger = new Ledger(context, group);
    this.#ledgers.set(group, ledger);
    for (const { machine } of context.replicas.catalogs.values()) {
      machine.onChange = (log) => this.#ledgers.forEach((one) => one.onLog(log));
    }
    return ledger;
  }

  /** Call it while holding no account. */
  evict(): void {
    for (const ledger of this.#ledgers.values()) ledger.compact();
    if (this.accountBytes < this.#context().limits.quotaBytes) return;
    const largest = [...this.#ledgers.values()].reduce((a, b) => a.accountBytes >= b.accountBytes ? a : b);
    largest.evict(Math.min(evictedAtOnce, Math.ceil(largest.size / 4)));
  }

  get accountBytes(): number {
    let sum = 0;
    for (const ledger of this.#ledgers.values()) sum += ledger.accountBytes;
    return sum;
  }

  /** One account may need any number of logs, so eviction cannot bound these. They count towards the node's share for logs. */
  get logBytes(): number {
    return [...this.#ledgers.values()].reduce((sum, { logBytes }) => sum + logBytes, 0);
  }

  /** A timer that ends with the node. */
  after(ms: Millis, callback: () => void): void {
    const { after, requests } = this.#context();
    if (requests.closed) return;
    const cancel = after(ms, () => {
      this.#timers.delete(cancel);
      callback();
    });
    this.#timers.add(cancel);
  }

  close(): void {
    for (const cancel of this.#timers) cancel();
    this.setRules([]);
  }
}
