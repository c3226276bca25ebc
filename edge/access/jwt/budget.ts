/**
 * Limits signature checks. A forged JWT looks like a valid one until its signature has been checked, so the budget is
 * split by what is known beforehand, and a flood can exhaust only its own share (docs/design/security.md).
 */
import { Bucket, type Rate } from "../../network/link/bucket.ts";
import { subnet } from "../../network/link/handshake_budget.ts";
import { Recent } from "./recent.ts";

/** For addresses that have not sent a wrong signature recently. */
export const signaturesPerSecond = 1_000;
/** For all other addresses together. */
export const suspectSignaturesPerSecond = 200;
/** In reserve for subjects that this node has accepted before: they may share the address of a proxy with a flood. */
export const renewalsPerSecond = 200;
const renewalsOfOneSubject: Rate = { perSecond: 0.1, burst: 3 };

/** Checks in progress. It exceeds one second's budget, so it applies only if the machine cannot keep up. */
const backlogMax = 2_048;
const suspicionMs = 10_000;
const rememberedMax = 50_000;

export class SignatureBudget {
  readonly #general = bucketOf(signaturesPerSecond);
  readonly #suspects = bucketOf(suspectSignaturesPerSecond);
  readonly #renewals = bucketOf(renewalsPerSecond);
  /** By network. */
  readonly #suspectedUntil = new Recent<number>(rememberedMax);
  readonly #subjects = new Recent<Bucket>(rememberedMax);

  /** `subject`: the issuer and subject that the JWT claims. `address`: null if unknown, which counts as one address. */
  take(address: string | null, subject: string, now: number, inProgress: number): boolean {
    const isSuspect = now < (this.#suspectedUntil.get(networkOf(address)) ?? -Infinity);
    if (inProgress < backlogMax && (isSuspect ? this.#suspects : this.#general).take(now)) return true;
    if (inProgress >= backlogMax + renewalsPerSecond) return false;
    return this.#subjects.get(subject)?.take(now) === true && this.#renewals.take(now);
  }

  noteValid(subject: string): void {
    this.#subjects.set(subject, this.#subjects.get(subject) ?? new Bucket(renewalsOfOneSubject));
  }

  noteForged(address: string | null, now: number): void {
    this.#suspectedUntil.set(networkOf(address), now + suspicionMs);
  }
}

function bucketOf(perSecond: number): Bucket {
  return new Bucket({ perSecond, burst: perSecond });
}

/** An IPv6 host usually controls a whole /64. IPv4 addresses, also mapped ones, stand for themselves. */
function networkOf(address: string | null): string {
  return address?.includes(":") && !address.includes(".") ? subnet(address) : address ?? "";
}
