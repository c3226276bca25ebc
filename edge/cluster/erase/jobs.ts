/**
 * The durable state of `erase`: one entry of the configuration group for each prefix.
 *
 * In the cluster's configuration, each erase would be two changes that every node saves, and the first would override the
 * configuration files.
 */
import type { CallOptions, Entry, Erased, Kv, Version } from "../../../services/api.ts";
import { hasTenant, plainKey } from "../../../services/machines/idempotency/tenant.ts";
import { Hash } from "../../../services/memory/hash.ts";
import { errorFrom } from "../../../core/reasons.ts";
import { type Impact, withPartners } from "./impact.ts";

export const jobKeys = { from: "erase/", to: "erase0" } as const;

const format = 1;
/** For this long, a delayed copy of a request finds its result and starts nothing. A TTL would not work with `rr`. */
export const resultKeptMs = 3_600_000;
const callsKept = 32;

export interface Job extends Pick<Erased, "prefix" | "keys" | "logs"> {
  /** The node that has accepted the latest call, and runs the job while it can. */
  readonly node: number;
  /** When it began, or when it finished if it has. */
  readonly sinceMs: number;
  /** The configuration group's last forced epoch when it began, or 0. A later recovery may have lost its end, and suspends it. */
  readonly forcedEpoch: number;
  readonly unplace: boolean;
  /** Absent in a job that was stored before 0.5.0. */
  readonly impact?: Impact;
  /** Hashes of the latest idempotency keys. */
  readonly calls: readonly string[];
  /** Present once it has finished. */
  readonly result?: Erased;
}

export interface StoredJob {
  readonly job: Job;
  readonly version: Version;
}

export class Jobs {
  readonly #kv: Kv;

  constructor(kv: Kv) {
    this.#kv = kv;
  }

  async read(prefix: string, options: CallOptions): Promise<StoredJob | null> {
    const entry = await this.#kv.get(jobKeys.from + prefix, options);
    return entry && decode(entry);
  }

  /** Returns false unless `before` is still the stored one. */
  async replace(before: StoredJob | null, job: Job, options: CallOptions): Promise<boolean> {
    const terms = { ...options, ifVersion: before?.version ?? null };
    return (await this.#kv.put(jobKeys.from + job.prefix, { json: { format, ...job } }, terms)).ok;
  }

  async remove({ job, version }: StoredJob, signal: AbortSignal): Promise<void> {
    await this.#kv.delete(jobKeys.from + job.prefix, { ifVersion: version, signal });
  }

  /** According to this node's replica. */
  async *all(signal: AbortSignal): AsyncGenerator<StoredJob> {
    for await (const entry of this.#kv.list({ prefix: jobKeys.from, consistency: "local", signal })) {
      yield decode(entry);
    }
  }
}

function decode(entry: Entry): StoredJob {
  const { format: found, ...job } = entry.json<Job & { readonly format: number }>();
  if (found === format) return { job, version: entry.version };
  const text = "a newer version wrote it; upgrade this node";
  throw errorFrom("config", { action: "read the state of an erase", text });
}

/** It omits the issuer, which a retry may name although the first attempt did not. */
export function callIdOf(key: string): string {
  return new Hash().text(hasTenant(key) ? key : plainKey(key)).digest();
}

/** A new call replaces the job of its prefix. If that is unfinished, its callers get the new one's result. */
export function superseding(before: Job | undefined, job: Job): Job {
  const calls = [...before?.calls ?? [], ...job.calls].slice(-callsKept);
  if (before === undefined || before.result !== undefined || before.forcedEpoch !== job.forcedEpoch) {
    return { ...job, calls };
  }
  return {
    ...job,
    calls,
    keys: Math.max(before.keys, job.keys),
    logs: Math.max(before.logs, job.logs),
    sinceMs: before.sinceMs,
    unplace: before.unplace || job.unplace,
    ...before.impact && { impact: joined(before.impact, job.impact ?? before.impact) },
  };
}

/** The earlier call may have deleted what the later one no longer finds. */
function joined(before: Impact, next: Impact): Impact {
  return withPartners({
    hasPartitions: before.hasPartitions || next.hasPartitions,
    partners: before.partners,
    partnerCount: Math.max(before.partnerCount, next.partnerCount),
  }, next.partners);
}
