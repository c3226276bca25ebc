/**
 * Commits a write exactly once. Clients have no idempotency key and repeat a write after any 5xx, so an attempt with an
 * unknown outcome is repeated here, under a key of our own.
 */
import { CarillonError } from "../../../../core/errors.ts";
import type { Txn, TxnResult, Version } from "../../../../services/api.ts";
import { withOutcome } from "../../../../services/call/effects.ts";
import { Resends, withResends } from "../../../../services/call/idempotency/resends.ts";
import { backoffMs, policies } from "../../../../services/call/retry.ts";
import type { Service } from "../../../access/service.ts";
import { type Platform, randomId, sleep } from "../../../util/timer.ts";
import type { KeyChange } from "./mutations.ts";

export type Writer = Pick<Service, "kv" | "txn">;

export interface Write {
  readonly platform: Platform;
  readonly checks: readonly (readonly [key: Uint8Array, version: Version | null])[];
  readonly changes: readonly KeyChange[];
  readonly deadline: number;
}

/** Once an attempt may have been applied, no error reports the outcome `none`. */
export async function commitOnce(platform: Platform, build: () => Txn, deadline: number): Promise<TxnResult> {
  const resends = new Resends(platform.clock);
  const options = withResends({ idempotencyKey: randomId(platform) }, resends);
  for (let tries = 0;; tries++) {
    try {
      return await resends.send(() => build().commit(options));
    } catch (error) {
      if (!(error instanceof CarillonError) || tries === 0 && error.outcome === "none") throw error;
      const mayHelp = error.code !== "closed" && error.code !== "compacted" &&
        (error.retryable || error.outcome === "unknown");
      if (!mayHelp || platform.clock.mono() > deadline) throw withOutcome(error, "unknown");
    }
    await pause(platform, tries);
  }
}

/** Random, so that writers which have collided do not collide again. */
export async function pause(platform: Platform, tries: number): Promise<void> {
  if (tries > 0) await sleep(platform.clock, backoffMs(policies.conflict, tries - 1, platform.entropy()));
}
