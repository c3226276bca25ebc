/**
 * What the sender of a write with an idempotency key knows about its earlier attempts. A resend carries that as a token, so that
 * a group which may have evicted their record does not take it for a first attempt (docs/design/services.md#evicted-records).
 *
 *   token: items, separated by commas: `0`, a position that every attempt follows, or the fact `checked` of a refusal
 */
import { CarillonError } from "../../../core/errors.ts";

interface Clocks {
  mono(): number;
  unixMs(): number;
}

/** The moment before an attempt was sent. */
export interface Sent {
  readonly monoMs: number;
  readonly unixMs: number;
  /** The position after which it is ordered; "" for none. */
  readonly after?: string | undefined;
}

/** Shared between copies of this library, since a state machine may get the client of another. */
const key: unique symbol = Symbol.for("carillon.resends");

interface Carrier {
  [key]?: Resends;
}

/** The sender's clock may be this much slower than the replica's. */
const drift = 0.1;
/** Each group that a call meets may refuse it once. */
const refusalsMax = 8;

export class Resends {
  readonly #clocks: Clocks;
  #monoMs = Infinity;
  #unixMs = Infinity;
  /** Undefined while no attempt may have been applied. */
  #after: string | undefined;
  /** The latest proofs. A call may need those of several groups at once. */
  #checked: readonly string[] = [];
  #refusals = 0;

  constructor(clocks: Clocks) {
    this.#clocks = clocks;
  }

  /** Undefined for a first attempt. */
  get token(): string | undefined {
    return this.#after === undefined ? undefined : [this.#after || "0", ...this.#checked].join();
  }

  /** Records an attempt that may have been applied, or may still be. */
  doubt({ monoMs, unixMs, after }: Sent): void {
    this.#monoMs = Math.min(this.#monoMs, monoMs);
    this.#unixMs = Math.min(this.#unixMs, unixMs);
    if (this.#after === undefined || after !== undefined && after < this.#after) this.#after = after ?? "";
    this.#refusals = 0;
  }

  /**
   * Whether the error is a refusal which proves that no attempt has been applied. The next token then has that proof.
   * The time is taken after the response, so a delay on the way can only weaken it.
   */
  resolves(error: unknown): boolean {
    if (!(error instanceof CarillonError) || this.#after === undefined) return false;
    const { checked, rememberedMs } = error.facts;
    if (typeof checked !== "string" || error.code !== "compacted") return false;
    // The monotonic clock of a suspended machine may stop, and the wall clock may be set back.
    const elapsedMs = Math.max(this.#clocks.mono() - this.#monoMs, this.#clocks.unixMs() - this.#unixMs);
    if (typeof rememberedMs === "number" && !(elapsedMs < rememberedMs * (1 - drift))) return false;
    this.#checked = [...this.#checked, checked].slice(-refusalsMax);
    return ++this.#refusals <= refusalsMax;
  }

  /** Makes an attempt that carries this object or its token, and repeats it after a refusal that `resolves`. */
  async send<T>(attempt: () => Promise<T>): Promise<T> {
    const sent = sentNow(this.#clocks);
    for (;;) {
      try {
        return await attempt();
      } catch (error) {
        if (this.resolves(error)) continue;
        if (!(error instanceof CarillonError) || error.outcome !== "none") this.doubt(sent);
        throw error;
      }
    }
  }
}

/** No elapsed time by these clocks is less than any number. */
const noClocks: Clocks = { mono: () => NaN, unixMs: () => NaN };

/** For a call whose sender is elsewhere, so that its first attempt may be of any age. Without a token, it is that attempt. */
export function givenResends(token?: string): Resends {
  const resends = new Resends(noClocks);
  if (token !== undefined) resends.doubt(sentNow(noClocks, token));
  return resends;
}

/** Only a call with an idempotency key needs the wall clock. Next.js refuses to prerender a page that reads it. */
export function sentNow(clocks: Clocks, after?: string, isKeyed: boolean = true): Sent {
  return { monoMs: clocks.mono(), unixMs: isKeyed ? clocks.unixMs() : NaN, after };
}

export function resendsOf(options: object | undefined): Resends | undefined {
  return (options as Carrier | undefined)?.[key];
}

/** Attaches them to `options` and returns it. They survive an object spread. */
export function withResends<T extends object>(options: T, resends: Resends | undefined): T {
  if (resends !== undefined) (options as Carrier)[key] = resends;
  return options;
}
