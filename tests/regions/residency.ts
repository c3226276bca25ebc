/** Checks that no group's log holds a part of another group. All other state of a replica is derived from its log. */
import { multiGroupBatch } from "../../core/multi_group.ts";
import { binaryString } from "../../services/memory/bytes.ts";
import { demand } from "../sim/oracle/violation.ts";
import type { Regions } from "./order.ts";
import { logOf, registersOf } from "./users.ts";

export function checkResidency({ logs }: Regions, groups: readonly number[]): void {
  for (const group of groups) {
    const batches = logs.get(group)!.entries.flatMap((entry) => multiGroupBatch(entry) ?? []);
    const text = batches.map(({ bytes }) => binaryString(bytes)).join("");
    for (const other of groups.filter((other) => other !== group)) {
      const found = tracesOf(other).find((trace) => text.includes(trace));
      demand(
        found === undefined,
        "residency",
        () => `the log of g${group} has ${JSON.stringify(found)} of g${other}`,
      );
    }
  }
}

/** The group's keys and logs as commands have them, after its number and their length. Values follow their keys. */
function tracesOf(group: number): string[] {
  const named = (name: string, lengthEnd: string): string =>
    `${String.fromCharCode(group, 0, name.length)}${lengthEnd}${name}`;
  const inTransactions = [...registersOf(group), `${group}/s`, logOf(group)].map((name) => named(name, "\0"));
  return [...inTransactions, named(logOf(group), ""), `${group}/t/u`];
}
