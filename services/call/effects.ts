/**
 * Keeps the `outcome` of errors accurate. An error is created with outcome `none`, by code that cannot know
 * what its call has already written. So each call carries an `Effects` in its options, `order.ts` records
 * every command there, and the entry point of the call corrects the error before it is thrown.
 */
import { CarillonError, type Outcome } from "../../core/errors.ts";
import { reworded } from "../../core/reasons.ts";

const key: unique symbol = Symbol("effects");

interface Carrier {
  [key]?: Effects;
}

/** What one call or HTTP request has done to the replicated state. */
export class Effects {
  /** The number of commands that have changed something, or still may. */
  #count = 0;

  /** True while the call has certainly changed nothing. */
  get none(): boolean {
    return this.#count === 0;
  }

  /** Records a command that is in flight or applied. */
  add(): void {
    this.#count++;
  }

  /** A command that was added is now known to have changed nothing. */
  remove(): void {
    this.#count--;
  }

  /** Returns the error with its outcome corrected. */
  correct<T>(error: T): T | CarillonError {
    return this.none || !(error instanceof CarillonError) ? error : withOutcome(error, "unknown");
  }
}

/**
 * Returns the error for a call that has, or may have, written. An error that already reports this is unchanged.
 */
export function withOutcome(error: CarillonError, outcome: Exclude<Outcome, "none">): CarillonError {
  if (error.outcome !== "none") return error;

  if (outcome === "applied") {
    const advice = "the write has been applied, so do not repeat it";
    const { code, message, facts } = reworded(error, { remark: `; ${advice}` });
    return new CarillonError(code, message, { outcome, facts, cause: error });
  }
  const advice =
    "the write may have been applied, wholly or in part, or may still be, so repeat it only if it is idempotent";
  return reworded(error, { remark: `; ${advice}` }, { outcome });
}

export function effectsOf(options: object | undefined): Effects | undefined {
  return (options as Carrier | undefined)?.[key];
}

/** Attaches the effects to `options` and returns it. They survive an object spread. */
export function carrying<T extends object>(options: T, effects: Effects | undefined): T {
  if (effects !== undefined) (options as Carrier)[key] = effects;
  return options;
}

/** Runs a write with options that carry its effects, and corrects its error. */
export function tracked<Options extends object, T>(
  options: Options | undefined,
  run: (options: Options) => Promise<T>,
): Promise<T> {
  // This is part of an enclosing call, which corrects the error.
  if (effectsOf(options) !== undefined) return run(options!);
  const effects = new Effects();
  return run(copyWith(options, effects) as Options).catch((error: unknown) => {
    throw effects.correct(error);
  });
}

/** The caller's object is not changed, since it may be frozen or shared between calls. */
export function copyWith(options: object | undefined, effects: Effects | undefined): object {
  const copy = carrying({ ...options }, effects);
  if (typeof options !== "object" || !options || Object.getPrototypeOf(options) === Object.prototype) {
    return copy;
  }
  // A copy lacks inherited options, such as the `signal` of an AbortController.
  return new Proxy(copy, {
    get: (_, name) => Reflect.get(name in copy ? copy : options, name),
    // So that a copy of this copy has them too.
    getPrototypeOf: () => Object.getPrototypeOf(options),
  });
}
