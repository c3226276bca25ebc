/**
 * Lists to which transactions append, each to several at once. An element is in all of its lists or in none, and one order
 * explains what everybody saw and when.
 */
import { demand } from "../../sim/oracle/violation.ts";
import { demandAcyclic, type Transaction } from "./cycles.ts";

type Call = Pick<Transaction, "who" | "calledAt" | "answeredAt">;

export class ListOrder {
  readonly #appends: (Call & { readonly element: string; readonly keys: readonly string[] })[] = [];
  readonly #reads: Transaction[] = [];
  readonly #longest = new Map<string, readonly string[]>();

  /** The length of the longest list that anybody has seen. */
  get length(): number {
    return Math.max(0, ...Array.from(this.#longest.values(), ({ length }) => length));
  }

  /** An append that has happened, or may have: then `answeredAt` is Infinity. */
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
        () => `${call.who} saw ${list} as ${found}, and somebody else as ${known}`,
      );
      this.#longest.set(list, long);
      return { list, length: found.length };
    });
    this.#reads.push({ ...call, appends: [], reads });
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
        () => `${list} has ${refused}, whose writer was told that nothing happened`,
      );
    }
    demandAcyclic([...appends, ...this.#reads], "transactions over several groups");
  }
}
