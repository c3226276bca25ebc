/** Reassembles a transaction's result. A move copies stored results, so several groups may report the same one. */
import type { GroupId } from "../../core/ids.ts";
import { comparePositions, start } from "../../core/position.ts";
import type { Operation } from "../machines/txn/command.ts";
import type { Failed } from "../machines/txn/decision.ts";
import type { Done, TxnResult } from "../machines/txn/machine.ts";
import { forgotten } from "./errors.ts";

/** The results of a replay, with each part of a range deletion once. Throws if a part is missing. */
export function distinctResults(
  replies: readonly (readonly [GroupId, readonly Done[]])[],
  operations: readonly Operation[],
): Done[] {
  const seen = new Map<number, Set<number>>();
  const done = replies.flatMap(([group, results]) =>
    results.filter((one) => {
      if (one.kind !== "erase") return true;
      const { number, part } = one;
      // In the records of releases before 0.2.0, parts have no numbers. A group that has none of the range certainly reports a copy.
      if (part === undefined) {
        return operations.some((own) => own.kind === "erase" && own.number === number && own.group === group);
      }
      const indices = seen.get(number) ?? new Set();
      if (indices.has(part.index)) return false;
      seen.set(number, indices.add(part.index));
      return true;
    })
  );
  if (done.some((one) => one.kind === "erase" && one.part && seen.get(one.number)!.size < one.part.count)) {
    throw forgotten();
  }
  return done;
}

/** See `Command.implied`. */
export function impliedResult(part: readonly Operation[], isCommitted: boolean): TxnResult | undefined {
  const operations = part.filter(({ kind }) => kind !== "check" && kind !== "unchanged" && kind !== "done");
  if (!isCommitted) return operations.length === part.length ? { kind: "repeated" } : undefined;
  const done = operations.flatMap(({ kind, number }) =>
    kind === "put" || kind === "multicast" ? { kind, number } : []
  );
  return done.length === operations.length ? { kind: "done", done } : undefined;
}

/** Each failed check once, in order. A range that fails in several groups reports its newest version. */
export function distinctFailures(failed: readonly Failed[]): Failed[] {
  const sorted = failed.toSorted((a, b) =>
    a.check - b.check || comparePositions(a.version ?? start, b.version ?? start)
  );
  return [...new Map(sorted.map((one) => [one.check, one])).values()];
}
