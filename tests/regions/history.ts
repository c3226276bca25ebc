/**
 * Checks that the history of all keys, logs and messages is strictly serializable. All calls are replayed serially on
 * plain maps, in position order, and must give the results that clients received. The graph of their conflicts and
 * real-time order must then be acyclic.
 */
import { demand } from "../sim/oracle/violation.ts";
import { demandAcyclic, type Transaction } from "../world/check/cycles.ts";

/** `name`: a key, "log NAME" or "messages GROUP". A list is one `get` for each key that it could find. */
export type Step =
  | { readonly kind: "check"; readonly name: string; readonly version: string | null }
  | { readonly kind: "put" | "append"; readonly name: string; readonly value: string }
  | { readonly kind: "sum"; readonly name: string; readonly by: number }
  | { readonly kind: "delete" | "get" | "length"; readonly name: string };

export interface Call {
  /** Unique, and part of everything that the call writes. */
  readonly id: string;
  readonly steps: readonly Step[];
  readonly calledAt: number;
  answeredAt: number;
  outcome: "applied" | "refused" | "none" | "unknown";
  /** Null while it is not known. */
  position: string | null;
  /** One per step, if the client received it. */
  results?: readonly unknown[];
  /** A read is not ordered itself: it sees the state immediately after its position. */
  readonly isRead?: boolean;
}

export interface Change {
  readonly position: string;
  readonly key: string;
  /** Null for a deletion. */
  readonly value: string | null;
}

export interface Serial {
  readonly entries: ReadonlyMap<string, { readonly value: string; readonly version: string }>;
  readonly lists: ReadonlyMap<string, readonly string[]>;
  readonly changes: readonly Change[];
}

/** Calls with an unknown outcome have a position if they were applied. Returns the final state. */
export function checkHistory(calls: readonly Call[]): Serial {
  const entries = new Map<string, { value: string; version: string }>();
  const lists = new Map<string, string[]>();
  const changes: Change[] = [];
  const writes = new Map<string, number>();
  const placeOf = ({ position, isRead, outcome }: Call): string =>
    `${position} ${isRead ? 2 : outcome === "refused" ? 0 : 1}`;
  const ordered = calls.filter(({ position }) => position !== null).sort((a, b) =>
    placeOf(a) < placeOf(b) ? -1 : 1
  );
  const transactions = ordered.map((call): Transaction => {
    const { id, steps, calledAt, answeredAt, outcome } = call;
    const position = call.position!;
    demand(outcome !== "none", "outcome", () => `${id} had the outcome none, but was applied at ${position}`);
    const failed = steps.filter((step) =>
      step.kind === "check" && (entries.get(step.name)?.version ?? null) !== step.version
    );
    demand(
      failed.length > 0 === (outcome === "refused"),
      "serial",
      () =>
        `${id} at ${position} was ${outcome}, and ${failed.length} of its checks fail in serial execution`,
    );
    const read = new Set((outcome === "refused" ? failed : steps).map(({ name }) => name));
    const written = new Set<string>();
    const write = (key: string, value: string | null): void => {
      if (value !== null) entries.set(key, { value, version: position });
      else if (!entries.delete(key)) return;
      changes.push({ position, key, value });
      written.add(key);
    };
    const resultOf = (step: Step): unknown => {
      const { name } = step;
      const before = entries.get(name)?.value ?? null;
      switch (step.kind) {
        case "check":
          return undefined;
        case "put":
          return write(name, step.value);
        case "delete":
          write(name, null);
          return before !== null;
        case "sum":
          write(name, String(Number(before) + step.by));
          return Number(before) + step.by;
        case "get":
          return before;
        case "length":
          return lists.get(name)?.length ?? 0;
        case "append":
          written.add(name);
          return lists.set(name, [...lists.get(name) ?? [], step.value]).get(name)!.length - 1;
      }
    };
    for (const [index, step] of outcome === "refused" ? [] : steps.entries()) {
      const [expected, told] = [resultOf(step), call.results?.[index]];
      demand(
        told === undefined || told === expected,
        "serial",
        () =>
          `${id} at ${position} was told ${told} for ${
            JSON.stringify(step)
          }; serial execution gives ${expected}`,
      );
    }
    const reads = [...read].filter((name) => !written.has(name)).map((list) => ({
      list,
      length: writes.get(list) ?? 0,
    }));
    const appends = [...written].map((list) => ({
      list,
      at: writes.set(list, (writes.get(list) ?? 0) + 1).get(list)! - 1,
    }));
    return { who: id, appends, reads, calledAt, answeredAt };
  });
  // Messages that share no group have no real-time order, even if a chain of other messages links them. Messages conflict
  // with nothing else, so every other cycle is within one group's messages, or has no message.
  const isMessages = (name: string): boolean => name.startsWith("messages ");
  demandAcyclic(transactions.filter(({ appends }) => !appends.some(({ list }) => isMessages(list))), "Calls");
  for (const group of [...lists.keys()].filter(isMessages)) {
    const messages = transactions.map((one) => ({
      ...one,
      appends: one.appends.filter(({ list }) => list === group),
    }));
    demandAcyclic(messages.filter(({ appends }) => appends.length > 0), "Messages");
  }
  return { entries, lists, changes };
}
