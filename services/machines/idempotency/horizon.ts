/**
 * The refusal of a resend whose record may have been evicted, and the evidence with which its sender may overcome that
 * (docs/design/services.md#evicted-records). The evidence is not replicated: each replica has its own clock.
 *
 * The sender compares the evidence with the age of its first attempt, which assumes only that the rates of the two clocks differ
 * by less than 10 %. Sending the elapsed time with the resend would assume a bound on the resend's own delay.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { Millis } from "../../../core/ids.ts";
import { formatPosition, parsePosition, type Position } from "../../../core/position.ts";
import { errorFrom } from "../../../core/reasons.ts";
import { Hash } from "../../memory/hash.ts";
import { plainKey } from "./tenant.ts";

/** Records are missing. Their commands were ordered at least `olderMs` before the replica reached `major`. */
export interface Gap {
  readonly major: number;
  readonly olderMs: Millis;
}

const samplesMax = 1_024;
const positionDigits = 20;

/** When a replica had received all commands up to some majors. A missing sample only makes a gap seem younger. */
export class Progress {
  readonly #mono: () => Millis;
  #samples: { readonly major: number; readonly atMs: Millis }[] = [];
  /** That of the last sample. */
  major = -1;

  constructor(mono: () => Millis) {
    this.#mono = mono;
  }

  sample(major: number): void {
    if (major <= this.major) return;
    this.major = major;
    if (this.#samples.length >= samplesMax) this.#samples = this.#samples.filter((_, at) => at % 2 === 1);
    this.#samples.push({ major, atMs: this.#mono() });
  }

  /** For a checkpoint: how long ago each major had been reached. The time until it is loaded does not count. */
  get samples(): readonly Gap[] {
    const now = this.#mono();
    return this.#samples.map(({ major, atMs }) => ({ major, olderMs: Math.max(0, Math.floor(now - atMs)) }));
  }

  set samples(samples: readonly Gap[]) {
    const now = this.#mono();
    this.#samples = samples.map(({ major, olderMs }) => ({ major, atMs: now - olderMs }));
    this.major = samples.at(-1)?.major ?? -1;
  }

  /** A lower bound on the age of every missing record. Infinity without a gap. */
  ageMs(gaps: readonly Gap[]): Millis {
    const now = this.#mono();
    return Math.min(...gaps.map(({ major, olderMs }) => {
      const reachedMs = this.#samples.find((sample) => sample.major >= major)?.atMs ?? now;
      return Math.floor(now - reachedMs + olderMs);
    }));
  }
}

/** The group of `position` has found no record for the key there, and has those of all attempts of the last `rememberedMs`. */
export function mayBeEvicted(
  key: string,
  position: Position,
  rememberedMs: Millis,
  isFirst = false,
): CarillonError {
  return errorFrom("compacted", { kind: "records-evicted", ...isFirst ? lateFirstAttempt : lateResend }, {
    outcome: "unknown",
    facts: {
      checked: formatPosition(position) + tagOf(key),
      ...rememberedMs < Infinity && { rememberedMs },
    },
  });
}

const lateResend = {
  action: "repeat this write",
  text: "its group no longer has all idempotency records from the time of the first attempt",
  remark:
    "; nothing was done now, but an earlier attempt may have been applied, so read the data to find out",
};

const lateFirstAttempt = {
  action: "apply this delayed write",
  text: "its group no longer has all idempotency records from the time when it was sent",
  remark: "; nothing was done now, but a retry of it may have been applied, so read the data to find out",
};

/** The position of such a refusal; null for any other error. */
export function refusedAt(error: unknown): Position | null {
  const checked = error instanceof CarillonError ? error.facts["checked"] : undefined;
  return typeof checked === "string" ? parsePosition(checked.slice(0, positionDigits)) : null;
}

/** The position in the fact `checked`; null unless it is about this idempotency key. */
export function readChecked(checked: string, key: string): Position | null {
  return checked.slice(positionDigits) === tagOf(key)
    ? parsePosition(checked.slice(0, positionDigits))
    : null;
}

function tagOf(key: string): string {
  return new Hash().text(plainKey(key)).digest();
}
