/**
 * The audit trail: one entry of the configuration group for each administrative request. A request never fails because
 * its record cannot be stored, since recovery and partial backups must work without a quorum. The record is then a node
 * event immediately, and is stored when the quorum returns, unless the node stops first (docs/design/security.md).
 */
import { CarillonError } from "../../../core/errors.ts";
import type { Kv } from "../../../services/api.ts";
import type { Platform } from "../../util/timer.ts";
import type { AuditRecord } from "./audit_record.ts";
import { explain } from "./store.ts";

const prefix = "audit/";
const format = 1;

export const auditRecordsKept = 10_000;
/** Records that wait for a quorum in memory. */
export const unstoredRecordsMax = 1_000;
const textLengthMax = 512;
/** A node deletes the excess records after its first one, and then after this many more. */
const trimEvery = 100;
const timeoutMs = 2_000;
const retryMs = 1_000;

export interface AuditOptions {
  readonly platform: Platform;
  /** The store of the configuration group; null if there is none. */
  readonly kv: Kv | null;
  readonly nodeName: string;
  /** Called with each finished record, whether or not it can be stored. */
  readonly onRecord?: (record: AuditRecord) => void;
  /** The cluster's time. Default: the wall clock. */
  readonly nowMs?: () => number;
  readonly recordsKept?: number;
}

export type AuditedRequest = Pick<AuditRecord, "by" | "subject" | "action" | "target" | "details">;

export class AuditTrail {
  readonly #options: AuditOptions;
  readonly #unstored = new Set<AuditRecord>();
  /** Distinguishes the ids of nodes, and of incarnations. */
  readonly #origin: string;
  /** The credential of each stored record, by key, so that a trim reads only the new ones. */
  #callers = new Map<string, string>();
  #lastMs = 0;
  #stored = 0;
  #cancelRetry: (() => void) | null = null;
  #isClosed = false;

  constructor(options: AuditOptions) {
    this.#options = options;
    this.#origin = options.platform.entropy().toString(16).padStart(8, "0");
  }

  nowMs(): number {
    return this.#options.nowMs?.() ?? this.#options.platform.clock.unixMs();
  }

  /** Runs a request, and records it with its outcome. */
  async record<T>(request: AuditedRequest, run: () => Promise<T>): Promise<T> {
    const begun = this.#begin(request);
    // Proposed before the change and in the same group, so that a crash right after the change leaves a record.
    this.#options.kv?.insert(prefix + begun.id, { json: { format, ...begun } }, { timeoutMs }).catch(
      () => {},
    );
    try {
      const result = await run();
      await this.#finish({ ...begun, outcome: "applied" });
      return result;
    } catch (error) {
      const { code, outcome } = error instanceof CarillonError
        ? error
        : { code: "internal", outcome: "unknown" } as const;
      const stored = this.#finish({ ...begun, outcome, error: code });
      // After these, storing the record would only delay the error.
      if (code !== "timeout" && code !== "no-quorum" && code !== "joining") await stored;
      throw error;
    }
  }

  /** The newest records before the id `before`, newest first. `isLocal` needs no quorum, and may be stale. */
  async list(
    limit: number,
    before: string | undefined,
    isLocal: boolean,
    signal: AbortSignal | undefined,
  ): Promise<readonly AuditRecord[]> {
    const unstored = [...this.#unstored].filter(({ id }) => before === undefined || id < before);
    const page = await this.#options.kv?.scan({
      prefix,
      reverse: true,
      limit,
      ...before !== undefined && { end: prefix + before },
      ...isLocal && { consistency: "local" },
      ...signal !== undefined && { signal },
    }).catch((error) => explain(error, "read the audit trail"));
    const stored = (page?.entries ?? []).map((entry): AuditRecord => {
      const { format: _, ...record } = entry.json<AuditRecord & { readonly format: number }>();
      return record;
    });
    const byId = new Map([...stored, ...unstored].map((record) => [record.id, record]));
    return [...byId.values()].sort((a, b) => a.id < b.id ? 1 : -1).slice(0, limit);
  }

  /** Stops retrying. */
  close(): void {
    this.#isClosed = true;
    this.#cancelRetry?.();
  }

  #begin({ target, details, ...request }: AuditedRequest): AuditRecord {
    const nowMs = this.nowMs();
    this.#lastMs = Math.max(nowMs, this.#lastMs + 1);
    return {
      id: `${this.#lastMs.toString(16).padStart(12, "0")}-${this.#origin}`,
      at: new Date(nowMs).toISOString(),
      node: this.#options.nodeName,
      ...request,
      target: shortened(target),
      details: shortened(details),
      outcome: "unknown",
    };
  }

  async #finish(record: AuditRecord): Promise<void> {
    this.#options.onRecord?.(record);
    if (this.#unstored.size >= unstoredRecordsMax) {
      this.#unstored.delete(this.#unstored.values().next().value!);
    }
    this.#unstored.add(record);
    await this.#store(record);
  }

  /** Returns false after a failure, and schedules a retry. */
  async #store(record: AuditRecord): Promise<boolean> {
    const kv = this.#options.kv;
    const result = await kv?.put(prefix + record.id, { json: { format, ...record } }, { timeoutMs })
      .catch(() => undefined);
    if (result === undefined) {
      if (!this.#isClosed && this.#options.kv !== null) {
        this.#cancelRetry ??= this.#options.platform.clock.after(retryMs, () => void this.#retry());
      }
      return false;
    }
    this.#unstored.delete(record);
    // A later trim deletes what a failed one has left.
    if (this.#stored++ % trimEvery === 0) this.#trim(kv!).catch(() => {});
    return true;
  }

  async #retry(): Promise<void> {
    this.#cancelRetry = null;
    for (const record of this.#unstored) if (!await this.#store(record)) return;
  }

  /** The credential with the most records loses its oldest, so that a tenant's calls cannot push out an operator's. */
  async #trim(kv: Kv): Promise<void> {
    const keys: string[] = [];
    for await (const { key } of kv.list({ prefix, keysOnly: true, consistency: "local" })) keys.push(key);
    const excess = keys.length - (this.#options.recordsKept ?? auditRecordsKept);
    if (excess <= 0) return;
    const known = this.#callers;
    const start = keys.find((key) => !known.has(key));
    if (start !== undefined) {
      for await (const entry of kv.list({ prefix, start, consistency: "local" })) {
        known.set(entry.key, entry.json<AuditRecord>().by);
      }
    }
    this.#callers = new Map(keys.map((key) => [key, known.get(key) ?? ""]));
    const newestFirst = [...Map.groupBy(keys.reverse(), (key) => known.get(key)).values()];
    const evicted = Array.from(
      { length: excess },
      () => newestFirst.reduce((most, one) => one.length > most.length ? one : most).pop()!,
    );
    for (let at = 0; at < evicted.length; at += trimEvery) {
      await Promise.all(evicted.slice(at, at + trimEvery).map((key) => kv.delete(key, { timeoutMs })));
    }
  }
}

function shortened(text: string): string {
  return text.length > textLengthMax ? `${text.slice(0, textLengthMax).toWellFormed()}…` : text;
}
