/** A conditional put that keeps the entry's TTL. Only the put of a transaction can, so it becomes one where that matters. */
import type { GroupId, Micros } from "../../core/ids.ts";
import { comparePositions, type Position } from "../../core/position.ts";
import type { IdempotentOptions } from "../api.ts";
import { parseScopedKey } from "../call/idempotency/idempotency.ts";
import type { Command } from "../call/order.ts";
import { txnService } from "../machines/command.ts";
import type { KvMachine } from "../machines/kv/machine.ts";
import { encodeTxn, type Operation } from "../machines/txn/command.ts";
import type { Content } from "../memory/content.ts";

/** No entry is later, so a range is unchanged since then if it has the expected number of entries. */
const endOfTime: Position = { major: Number.MAX_SAFE_INTEGER, group: 0, minor: 0 };

export function keepingPut(
  group: GroupId,
  key: string,
  content: Content,
  wanted: Position | "present",
  options: IdempotentOptions | undefined,
): Omit<Command, "what"> {
  const encode = (group: GroupId): Uint8Array => {
    const common = { number: 0, group, key };
    const check: Operation = wanted === "present"
      ? { ...common, kind: "unchanged", to: `${key}\0`, since: endOfTime, count: 1 }
      : { ...common, kind: "check", version: wanted };
    return encodeTxn([check, { ...common, kind: "put", micros: 0, content, keepTtl: true }]);
  };
  const command = { service: txnService, group, bytes: encode(group), options };
  // A repeat must be recognized in the group to which the key has moved.
  return options?.idempotencyKey === undefined ? command : { ...command, identity: encode(0) };
}

/** Whether a move has brought the record of an attempt with this idempotency key, other than the one at this position. */
export function wasTriedElsewhere(
  machine: KvMachine,
  position: Position,
  options: IdempotentOptions | undefined,
): boolean {
  if (options?.idempotencyKey === undefined) return false;
  const first = machine.adopted.positionOf(parseScopedKey(options.idempotencyKey));
  return first !== undefined && comparePositions(first, position) !== 0;
}

/** Whether the put is certain to replace no TTL, even if this replica lags: an entry gets one only with a new version. */
export function lacksTtl(machine: KvMachine, key: string, wanted: Position | "present"): boolean {
  const version = machine.versionOf(key);
  if (wanted === "present" || version === null) return false;
  const order = comparePositions(version, wanted);
  return order > 0 || order === 0 && machine.deadlines.of(key) === null;
}

/** The deadline of the entry that was written at this position, which may have been replaced already. */
export function deadlineOf(machine: KvMachine, key: string, position: Position): Micros | null {
  const next = machine.history.changes.find(key, position);
  return next === null ? machine.deadlines.of(key) : next.run.previousDeadline(next.record);
}
