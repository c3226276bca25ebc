/** The quota rules: one JSON value in the configuration group, of which every node has a replica. */
import { CarillonError } from "../../core/errors.ts";
import { errorFrom } from "../../core/reasons.ts";
import type { Entry, Kv, ReadOptions } from "../../services/api.ts";
import type { QuotaRule } from "../../services/api/quota.ts";
import { sleep } from "../../services/call/activities.ts";
import { carrying } from "../../services/call/effects.ts";
import { failureLog } from "../util/failure_log.ts";
import type { Timers } from "../util/timer.ts";
import { explain, type StoreCallOptions } from "./credentials/store.ts";
import type { SavedQuotas } from "./saved_quotas.ts";

const quotasKey = "quotas";
const quotasFormat = 1;
/** Every change rewrites all rules. */
export const quotaRulesMax = 1_000;
const retryMs = 500;
/** Bounds the compare-and-set retries while other nodes change rules too. */
const triesMax = 50;

export interface QuotaStoreOptions {
  /** The store of the configuration group. */
  readonly kv: Kv;
  readonly saved: SavedQuotas;
  readonly clock: Timers;
  /** Puts the rules into effect on this node. */
  readonly enforce: (rules: readonly QuotaRule[]) => void;
  readonly log: (message: string) => void;
}

export class QuotaStore {
  readonly #options: QuotaStoreOptions;
  readonly #closing = new AbortController();
  #rules: readonly QuotaRule[] = [];
  /** Of the rules in effect; null if none are stored. */
  #version: string | null = null;
  /** Of the newest read, so that an older one that finishes later is ignored. */
  #position = "";
  /** This node's changes take turns, or they would conflict with each other. */
  #lastChange: Promise<unknown> = Promise.resolve();

  constructor(options: QuotaStoreOptions) {
    this.#options = options;
  }

  /** Puts the rules from before the restart into effect. Call before the node serves. */
  async load(): Promise<void> {
    const saved = await this.#options.saved.load();
    if (!saved?.version) return;
    this.#version = this.#position = saved.version;
    this.#options.enforce(this.#rules = saved.rules);
  }

  /** Keeps the node's rules current. Call once the replicas have been restored. */
  start(): void {
    void this.#follow();
  }

  close(): Promise<void> {
    this.#closing.abort();
    return this.#options.saved.flush();
  }

  /** Sorted by pattern. `isLocal` needs no quorum, and may be stale. */
  async list(isLocal: boolean, signal?: AbortSignal): Promise<readonly QuotaRule[]> {
    const options: ReadOptions = { ...signal && { signal }, ...isLocal && { consistency: "local" } };
    await this.#read(options).catch((error) => explain(error, "list the quotas"));
    return structuredClone(this.#rules);
  }

  /** Replaces the rule of a pattern, or deletes it. Returns whether there was one, which `check` may refuse to change. */
  async change(
    pattern: string,
    rule: QuotaRule | null,
    options: StoreCallOptions,
    check?: (old: QuotaRule) => void,
  ): Promise<boolean> {
    try {
      // Without a quorum, each change fails within its own timeout.
      await this.#read(options.signal ? { signal: options.signal } : {});
      const changed = this.#lastChange.then(() => this.#write(pattern, rule, options, check));
      this.#lastChange = changed.catch(() => {});
      return await changed;
    } catch (error) {
      explain(error, "change the quotas");
    }
  }

  async #write(
    pattern: string,
    rule: QuotaRule | null,
    { signal, effects, dryRun }: StoreCallOptions,
    check?: (old: QuotaRule) => void,
  ): Promise<boolean> {
    const call = signal ? { signal } : {};
    for (let tries = 0; tries < triesMax; tries++) {
      const entry = await this.#read(call);
      const stored = decodeRules(entry);
      const old = stored.find((one) => one.pattern === pattern) ?? null;
      if (JSON.stringify(old) === JSON.stringify(rule)) return old !== null;
      if (old !== null) check?.(old);
      const rules = stored.filter((one) => one !== old).concat(rule ?? []).sort((a, b) =>
        a.pattern < b.pattern ? -1 : 1
      );
      if (old === null && rules.length > quotaRulesMax) throw tooMany();
      if (dryRun) return old !== null;
      const bytes = new TextEncoder().encode(JSON.stringify({ format: quotasFormat, rules }));
      const options = carrying({ ...call, ifVersion: entry?.version ?? null }, effects);
      const result = await this.#options.kv.put(quotasKey, { bytes, type: "application/json" }, options);
      if (!result.ok) continue;
      this.#adopt(result.version, result.version, () => rules);
      return old !== null;
    }
    throw new CarillonError(
      "overloaded",
      "Cannot change the quotas: too many concurrent changes; try again",
      { retryable: true },
    );
  }

  async #read(options: ReadOptions): Promise<Entry | null> {
    const { entry, position } = await this.#options.kv.read(quotasKey, options);
    this.#adopt(position, entry?.version ?? null, () => decodeRules(entry));
    return entry;
  }

  #adopt(position: string, version: string | null, rules: () => readonly QuotaRule[]): void {
    if (position < this.#position) return;
    this.#position = position;
    if (version === this.#version) return;
    this.#options.enforce(this.#rules = rules());
    this.#version = version;
    if (!this.#closing.signal.aborted) this.#options.saved.save({ version, rules: this.#rules });
  }

  async #follow(): Promise<void> {
    const { kv, clock, log } = this.#options;
    const { signal } = this.#closing;
    const onFailure = failureLog(log, "Cannot follow the quotas");
    while (!signal.aborted) {
      const begun = new AbortController();
      void this.#poll(begun.signal);
      try {
        for await (const _ of kv.watch({ key: quotasKey }, { signal })) {
          // A quorum has confirmed the replica. After a recovery, it may continue from an earlier position.
          if (!begun.signal.aborted) this.#position = "";
          begun.abort();
          await this.#read({ consistency: "local", signal });
        }
      } catch (error) {
        if (signal.aborted || error instanceof CarillonError && error.code === "closed") return;
        onFailure(error);
        await sleep(clock.after, retryMs, signal);
      } finally {
        begun.abort();
      }
    }
  }

  /** A watch begins only with a quorum, but the replica may advance without one. */
  async #poll(signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      await this.#read({ consistency: "local", signal }).catch(() => {});
      await sleep(this.#options.clock.after, retryMs, signal);
    }
  }
}

function decodeRules(entry: Entry | null): readonly QuotaRule[] {
  if (entry === null) return [];
  const { format, rules } = entry.json<{ readonly format: number; readonly rules: readonly QuotaRule[] }>();
  if (format === quotasFormat) return rules;
  throw new CarillonError("config", "Cannot read the quotas: a newer version wrote them; upgrade this node");
}

function tooMany(): CarillonError {
  return errorFrom("too-large", {
    action: "add this quota",
    text: `there are ${quotaRulesMax} rules, which is the limit`,
    remark: '. Nothing was changed; one pattern with "*" covers any number of prefixes',
    next: "carillon quota ls",
  }, { facts: { limit: quotaRulesMax } });
}
