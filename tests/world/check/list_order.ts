/**
 * Checks transactions that append to several lists atomically. An element is in all of its lists or in none, and the
 * history is strictly serializable.
 */
import { demand } from "../../sim/oracle/violation.ts";
import { demandAcyclic, type Transaction } from "./cycles.ts";

type Call = Pick<Transaction, "who" | "calledAt" | "answeredAt">;

export class ListOrder {
  readonly #appends: (Call & { readonly element: string; readonly keys: readonly string[] })[] = [];
  readonly #reads: Transaction[] = [];
  readonly #longest = new Map<string, readonly string[]>();

  /** The length of the longest list that any client has seen. */
  get length(): number {
    return Math.max(0, ...Array.from(this.#longest.values(), ({ length }) => length));
  }

  /** Records an append. `answeredAt` is Infinity if its outcome is unknown. */
  appended(call: Call, element: string, keys: readonly string[]): void {
    this.#appends.push({ ...call, element, keys });
  }

  /** `texts`: for each key its elements with commas between them, or nothing. */
  saw(call: Call, keys: readonly string[], texts: readonly (string | undefined)[]): void {
    const reads = keys.map((list, index) => {
      const found = texts[index]?.split(",") ?? [];
      const known = this.#longest.get(list) ?? [];
      const [long, short] = found.length > known.length ? [found, known] : [known, found];
      demand(
        short.every((element, at) => long[at] === element),
        "transfers",
        () => `${call.who} saw ${list} as ${found}, and another client as ${known}`,
      );
      this.#longest.set(list, long);
      return { list, length: found.length };
    });
    this.#reads.push({ ...call, appends: [], reads });
  }

  /** May be called while appends are in flight. Those that no read has shown yet count as the next of their lists. */
  checkSoFar(): void {
    const appends = this.#appends.flatMap(({ element, keys, ...call }): Transaction[] => {
      const places = keys.map((list) => ({ list, at: this.#longest.get(list)?.indexOf(element) ?? -1 }));
      if (call.answeredAt === Infinity && places.every(({ at }) => at < 0)) return [];
      const appends = places.map(({ list, at }) => ({
        list,
        at: at < 0 ? this.#longest.get(list)?.length ?? 0 : at,
      }));
      return [{ ...call, reads: [], appends }];
    });
    demandAcyclic([...appends, ...this.#reads], "transactions over several groups");
  }

  /** To be called when all lists have been read after the last append. */
  check(): void {
    const appends = this.#appends.flatMap(({ element, keys, ...call }): Transaction[] => {
      const there = keys.map((list) => ({ list, at: this.#longest.get(list)!.indexOf(element) })).filter((
        { at },
      ) => at >= 0);
      demand(
        there.length === keys.length || there.length === 0 && call.answeredAt === Infinity,
        "transfers",
        () => `${call.who} appended ${element} to ${keys}, and it is in ${there.map(({ list }) => list)}`,
      );
      return there.length === 0 ? [] : [{ ...call, reads: [], appends: there }];
    });
    const possible = new Set(this.#appends.map(({ element }) => element));
    for (const [list, elements] of this.#longest) {
      const refused = elements.find((element) => !possible.has(element));
      demand(
        refused === undefined,
        "outcome",
        () => `${list} has ${refused}, whose write was reported as not applied`,
      );
    }
    demandAcyclic([...appends, ...this.#reads], "transactions over several groups");
  }
}
