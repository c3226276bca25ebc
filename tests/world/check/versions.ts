/**
 * Checks all responses about keys by position. A version is the position of a write, so the responses about a key must
 * fit one sequence of versions: each version has one value, a read returns the newest version at its position, and no
 * call returns less than was known before it started. This is cheap enough for any number of calls. It trusts
 * positions; the linearizability search in registers.ts does not.
 */
import type { Millis } from "../../../core/ids.ts";
import { excused } from "../../search/excusing.ts";
import { demand } from "../../sim/oracle/violation.ts";
import type { World } from "../world.ts";

export interface Told {
  readonly key: string;
  /** null if the key does not exist. */
  readonly value: string | null;
  /** Version of the write; "" if the key does not exist. */
  readonly version: string;
  /** The position at which this was true. */
  readonly position: string;
  readonly calledAt: Millis;
  readonly answeredAt: Millis;
  /** Whether the read must see everything acknowledged before the call. */
  readonly linearizable: boolean;
  readonly who: string;
}

interface Written {
  readonly value: string | null;
  readonly who: string;
}

export class Versions {
  readonly #written = new Map<string, Map<string, Written>>();
  readonly #told = new Map<string, Told[]>();
  /** By key, when the first deletion with an unknown outcome was requested. Unlike values, deletions carry no mark. */
  readonly #unknownDeletions = new Map<string, Millis>();
  readonly #unreported: string[] = [];
  /** Values of writes with the outcome `none`. */
  readonly #refused = new Map<string, string>();
  /** The keys of the deletions that await their responses. */
  readonly #deleting: string[] = [];
  readonly #alone: string[] = [];
  readonly #world: Pick<World, "losses" | "coverage">;

  constructor(world: Pick<World, "losses" | "coverage">) {
    this.#world = world;
  }

  get keys(): Iterable<string> {
    return this.#written.keys();
  }

  /** Records a write that a response, a read or a watch has revealed. `value` is null for a deletion. */
  write(key: string, version: string, value: string | null, who: string): void {
    if (this.#isExcused(key)) return;
    const versions = this.#written.get(key) ?? new Map<string, Written>();
    this.#written.set(key, versions);
    const before = versions.get(version);
    if (before === undefined) versions.set(version, { value, who });
    else {
      demand(
        before.value === value,
        "versions",
        () =>
          `${JSON.stringify(key)} at ${version} is ${tell(value)} says ${who}, and ${
            tell(before.value)
          } said ${before.who}`,
      );
    }
  }

  tell(told: Told): void {
    if (this.#isExcused(told.key)) return;
    const { losses, coverage } = this.#world;
    if (losses.any) coverage.add("checked despite a loss: later responses about keys");
    if (told.value !== null) this.write(told.key, told.version, told.value, told.who);
    const all = this.#told.get(told.key);
    if (all === undefined) this.#told.set(told.key, [told]);
    else all.push(told);
  }

  refused(value: string, why: string): void {
    this.#refused.set(value, why);
  }

  /** No command writes a key with one of these prefixes together with another key. */
  writtenAlone(prefixes: readonly string[]): void {
    this.#alone.push(...prefixes);
  }

  /** Call before a deletion is sent, and dispose of the result when its outcome has been recorded. */
  deleting(key: string, calledAt: Millis): Disposable {
    this.#deleting.push(key);
    return {
      [Symbol.dispose]: () => {
        this.#deleting.splice(this.#deleting.indexOf(key), 1);
        // It may have been read before the loss, but its response no longer counts.
        if (this.#world.losses.strikes(key)) this.unknownDeletion(key, calledAt);
      },
    };
  }

  /** Records a deletion with an unknown outcome. */
  unknownDeletion(key: string, calledAt: Millis): void {
    this.#unknownDeletions.set(key, Math.min(this.#unknownDeletions.get(key) ?? Infinity, calledAt));
  }

  /** The clients of the keys with these prefixes check their deletions themselves, and report none here. */
  unreportedDeletions(prefixes: readonly string[]): void {
    this.#unreported.push(...prefixes);
  }

  /** Whether a deletion with an unknown outcome may explain that the key is gone by then. */
  mayBeDeleted(key: string, by: Millis): boolean {
    return (this.#unknownDeletions.get(key) ?? Infinity) < by || this.#deleting.includes(key) ||
      this.#unreported.some((prefix) => key.startsWith(prefix));
  }

  /** Known writes to keys of a range, ascending. */
  writes(
    inRange: (key: string) => boolean,
  ): { readonly key: string; readonly version: string; readonly value: string | null }[] {
    const all = [...this.#written].filter(([key]) => inRange(key))
      .flatMap(([key, versions]) => [...versions].map(([version, { value }]) => ({ key, version, value })));
    return all.sort((a, b) => a.version < b.version ? -1 : 1);
  }

  check(): void {
    for (const [key, told] of this.#told) this.#checkKey(key, told);
    for (const [key, versions] of this.#written) {
      for (const { value, who } of versions.values()) {
        const why = value === null ? undefined : this.#refused.get(value);
        demand(
          why === undefined,
          "outcome",
          () =>
            `${who} has seen ${tell(value)} in ${
              JSON.stringify(key)
            }, whose write certainly had no effect (${why})`,
        );
      }
    }
  }

  /** Responses are not recorded once a loss may have changed the key's past. */
  #isExcused(key: string): boolean {
    const { losses } = this.#world;
    if (!losses.any) return false;
    if (losses.strikes(key)) return excused("struck-data");
    return !this.#alone.some((prefix) => key.startsWith(prefix)) &&
      losses.groupsOf(key).some((group) => losses.reaches(group)) && excused("split-commands");
  }

  #checkKey(key: string, told: readonly Told[]): void {
    const versions = [...(this.#written.get(key) ?? new Map<string, Written>())].sort(([a], [b]) =>
      a < b ? -1 : 1
    );
    for (const one of told) {
      const [version, newest] = newestUpTo(versions, one.position);
      demand(
        version === one.version ||
          one.value === null && (newest?.value === null || this.mayBeDeleted(key, one.answeredAt)),
        "stale",
        () =>
          `${one.who} was told ${tell(one.value)} (${one.version || "nothing"}) at ${one.position} for ${
            JSON.stringify(key)
          }, where ${tell(newest?.value ?? null)} was written at ${version} (${newest?.who})`,
      );
    }
    // Responses from before a call started are a lower bound for its result.
    const byEnd = [...told].sort((a, b) => a.answeredAt - b.answeredAt);
    const byCall = told.filter(({ linearizable }) => linearizable).sort((a, b) => a.calledAt - b.calledAt);
    let least: Told | null = null;
    let next = 0;
    for (const one of byCall) {
      for (; next < byEnd.length && byEnd[next]!.answeredAt < one.calledAt; next++) {
        const shown = shownBy(byEnd[next]!);
        if (least === null || shown > shownBy(least)) least = byEnd[next]!;
      }
      const bound = least;
      demand(
        bound === null || one.position >= shownBy(bound),
        "stale",
        () =>
          `${one.who} asked for ${JSON.stringify(key)} at ${
            one.calledAt.toFixed(2)
          } and was told of ${one.position}, after ${bound!.who} had been told of ${shownBy(bound!)} at ${
            bound!.answeredAt.toFixed(2)
          }`,
      );
    }
  }
}

/** The position that a response proves to have been reached: that of the write it returns. */
function shownBy(told: Told): string {
  return told.version;
}

function newestUpTo(
  versions: readonly (readonly [string, Written])[],
  position: string,
): readonly [string, Written | null] {
  let low = 0;
  let high = versions.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (versions[middle]![0] <= position) low = middle + 1;
    else high = middle;
  }
  return low === 0 ? ["", null] : versions[low - 1]!;
}

function tell(value: string | null): string {
  return value === null ? "nothing" : JSON.stringify(value.length > 30 ? `${value.slice(0, 30)}…` : value);
}
