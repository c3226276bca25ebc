/** Every sighting of a job has the same key, and no other job has that. The clusters of one seed share this, so it spans restores. */
import type { LogRecord } from "../../../services/api.ts";
import { demand } from "../../sim/oracle/violation.ts";

export interface Sighting {
  readonly log: string;
  readonly consumer: string;
  readonly offset: number;
  readonly key?: string | undefined;
  /** Tells apart the jobs that have had this offset in a log of this name. */
  readonly origin?: string;
}

export class JobKeys {
  readonly #keys = new Map<string, string>();
  readonly #jobs = new Map<string, { readonly job: string; readonly where: string }>();

  /** `oracle` is that of the caller's workload, so that the same losses excuse it. */
  saw(oracle: string, where: string, { log, consumer, offset, key, origin }: Sighting): void {
    const job = `job ${offset}${origin === undefined ? "" : ` (${origin})`} of ${log} for ${consumer}`;
    demand(/^[\w-]{1,64}$/.test(key ?? ""), oracle, () => `${job} has the key ${key} in ${where}`);
    const known = this.#keys.get(job) ?? key!;
    demand(
      known === key,
      oracle,
      () => `${job} has the key ${key} in ${where}, but had ${known} in ${this.#jobs.get(known)!.where}`,
    );
    const first = this.#jobs.get(key) ?? { job, where };
    demand(
      first.job === job,
      oracle,
      () => `${job} has the key ${key} in ${where}, which ${first.job} had in ${first.where}`,
    );
    this.#keys.set(job, key);
    this.#jobs.set(key, first);
  }
}

/** Of a job that was taken or listed. `origin`: see `Sighting`. */
export function sightingOf(
  { log, consumer, offset, key }: Pick<Sighting, "offset" | "key"> & { log?: string; consumer?: string },
  origin?: string,
): Sighting {
  return { log: log!, consumer: consumer!, offset, key, ...origin !== undefined && { origin } };
}

/** Of the job in a record of a dead-letter log. */
export function sightingIn(letter: LogRecord, origin?: string): Sighting {
  return sightingOf(letter.json<Sighting>(), origin);
}
