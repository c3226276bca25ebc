/**
 * A sample of the keys that clients use through this node, for the hottest ranges and prefixes, `doctor` and the
 * balancer. It is kept in memory only, so that no key reaches a disk outside its region.
 */
import type { Millis } from "../../core/ids.ts";
import { Prng } from "../../core/prng.ts";
import type { Operation } from "../../services/operations/operation.ts";
import type { PhaseTimer } from "../../services/phases.ts";
import { isCheck, type Step } from "../../services/txn/steps.ts";
import type { KeySample } from "../admin/usage.ts";
import { intentOf } from "./intents.ts";

/** For each period, of reads and of writes. Up to this many, all calls are sampled. */
const sampledCallsMax = 256;
const samplePeriodMs = 60_000;
export const sampleWindowMs: Millis = 10 * 60_000;
const sampledKeyBytesMax = 128;
/** Of one call's keys of one kind. They stand for the others. */
const keysPerCall = 4;

/** A uniform sample of the calls of one period. */
class Period {
  readonly startMs: Millis;
  /** The keys of each call, once it has succeeded. */
  sampled: KeySample[][] = [];
  calls = 0;
  /** The balancer has it, so later calls begin another period. */
  isTaken = false;
  /** The mean number of calls for each that is sampled. */
  #gap = 1;
  #untilNext = 1;

  constructor(startMs: Millis) {
    this.startMs = startMs;
  }

  /** Counts a call. Returns the list for its keys if it is sampled. */
  count(random: Prng): KeySample[] | null {
    this.calls++;
    if (--this.#untilNext > 0) return null;
    const keys: KeySample[] = [];
    if (this.sampled.push(keys) > sampledCallsMax) {
      this.sampled = this.sampled.filter(() => random.below(2) === 0);
      this.#gap *= 2;
    }
    // A fixed gap could always hit the same step of a client's loop.
    this.#untilNext = 1 + random.below(2 * this.#gap - 1);
    return keys;
  }
}

export class KeySamples {
  /** Only the balancer needs appends and the calls of an embedding program, so other regions do not count them. */
  isSharded = false;
  readonly #now: () => Millis;
  readonly #random = new Prng(1);
  /** Newest first. Reads have their own, so that they do not crowd out the writes. */
  readonly #reads: Period[] = [];
  readonly #writes: Period[] = [];
  readonly #appends: Period[] = [];

  constructor(now: () => Millis) {
    this.#now = now;
  }

  /** Counts a call that has just begun. For most calls, that only changes two numbers. `log`: its log, if any. */
  note(
    operation: Operation,
    args: readonly unknown[],
    result: Promise<unknown>,
    timer?: PhaseTimer,
    log = "",
  ): void {
    const isAppend = this.isSharded && operation.right === "append";
    if (log !== "" && !isAppend) return;
    const periods = isAppend ? this.#appends : operation.effect === "read" ? this.#reads : this.#writes;
    const nowMs = timer?.startedMs ?? this.#now();
    if (periods.length === 0 || nowMs >= periods[0]!.startMs + samplePeriodMs || periods[0]!.isTaken) {
      periods.unshift(new Period(nowMs));
      expire(periods, nowMs);
    }
    const keys = periods[0]!.count(this.#random);
    if (keys === null) return;
    if (!isAppend) return this.#sample(keys, operation, args, result, timer);
    result.then(() => keys.push(...this.#someOf("append", log === "" ? args[0] as string[] : [log]))).catch(
      () => {},
    );
  }

  /** Estimates for the keys of the last ten minutes. */
  recent(): KeySample[] {
    return this.#live([this.#reads, this.#writes]).flatMap(estimatesOf);
  }

  /** Includes appends. `new`: only the calls since the last time that those were asked for. */
  forBalancer(which: "new" | "recent"): KeySample[] {
    const all = this.#live([this.#reads, this.#writes, this.#appends]);
    if (which === "recent") return all.flatMap(estimatesOf);
    const periods = all.filter(({ isTaken }) => !isTaken);
    for (const period of periods) period.isTaken = true;
    return periods.flatMap(estimatesOf);
  }

  #live(lists: readonly Period[][]): Period[] {
    for (const periods of lists) expire(periods, this.#now());
    return lists.flat();
  }

  /** A call that fails may lack the right to its keys, or have invalid ones, so it leaves none. */
  #sample(
    samples: KeySample[],
    operation: Operation,
    args: readonly unknown[],
    result: Promise<unknown>,
    timer: PhaseTimer | undefined,
  ): void {
    const waitedMs = timer?.conflict;
    result.then((outcome) => {
      const { needs, kind } = intentOf(operation, args, "");
      const ranges = needs.filter((need) => need.resource === "keys");
      const all = ranges.map(({ from }) => from);
      const add = (kind: KeySample["kind"], keys: readonly string[], total = keys.length): void =>
        void samples.push(...this.#someOf(kind, keys, total));
      add("read", all.filter((_, at) => ranges[at]!.right === "read"));
      add(kind === "cleanup" ? "delete" : "write", all.filter((_, at) => ranges[at]!.right === "write"));
      const refused = refusedKeys(operation, args, outcome, all);
      add("conflict", refused ?? (timer?.conflict === waitedMs ? [] : all), 1);
    }).catch(() => {});
  }

  #someOf(kind: KeySample["kind"], keys: readonly string[], total = keys.length): KeySample[] {
    const some = keys.length <= keysPerCall
      ? keys
      : Array.from({ length: keysPerCall }, () => keys[this.#random.below(keys.length)]!);
    return some.map((key) => ({ kind, key: key.slice(0, sampledKeyBytesMax), count: total / some.length }));
  }
}

function estimatesOf({ sampled, calls }: Period): KeySample[] {
  return sampled.flat().map((one) => ({ ...one, count: one.count * calls / sampled.length }));
}

function expire(periods: Period[], nowMs: Millis): void {
  while (periods.length > 0 && periods.at(-1)!.startMs < nowMs - sampleWindowMs) periods.pop();
}

/** The keys whose condition or check has failed; null if none has. */
function refusedKeys(
  { scope }: Operation,
  args: readonly unknown[],
  outcome: unknown,
  keys: readonly string[],
): readonly string[] | null {
  const { ok, failed = [] } = (outcome ?? {}) as { ok?: boolean; failed?: readonly { check: number }[] };
  if (ok !== false) return null;
  if (scope !== "steps") return keys;
  const checks = (args[0] as Step[]).filter(isCheck);
  return failed.flatMap(({ check }) => checks[check]?.kind === "done" ? [] : checks[check]?.key ?? []);
}
