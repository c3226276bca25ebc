/** Derives the scope of a command's idempotency record. It must cover all data by which a retry could be routed to this group. */
import type { GroupId } from "../../core/ids.ts";
import { formatPosition, type Position } from "../../core/position.ts";
import { kvService, txnService } from "../machines/command.ts";
import { encodeScope, type ScopePart, withFewChecks } from "../machines/idempotency/scope.ts";
import { opAdd } from "../machines/kv/command.ts";
import { etcdKeys } from "../machines/kv/etcd_layout.ts";
import type { Machine } from "../machines/machine.ts";
import { type Claim, keyClaim, logClaim, messagesClaim, rangeClaim } from "../machines/parking/claims.ts";
import { type Operation, readTxn } from "../machines/txn/command.ts";
import { settled } from "../machines/txn/jobs.ts";
import { isOnLog } from "../machines/txn/kinds.ts";
import { addedRange } from "../machines/txn/ranges.ts";
import type { Reader } from "../memory/bytes.ts";

/** `machine`: the replica's machine for the service. */
export function scopeOf(
  home: GroupId,
  service: number,
  machine: Machine | null,
  position: Position,
  body: Reader,
): string {
  if (machine === null) return "";
  if (service === txnService) {
    return encodeScope(withFewChecks(readTxn(body)?.filter(({ group }) => group === home).map(partOf) ?? []));
  }
  const isAdd = service === kvService && body.bytes[body.at] === opAdd;
  const claims = machine.claims?.(position, body, false) ?? [];
  // A retry would add another key.
  return encodeScope(
    isAdd ? [rangeClaim(addedRange(claims[0]!.from.slice(1, -formatPosition(position).length)))] : claims,
  );
}

function partOf(operation: Operation): ScopePart {
  const { kind, number } = operation;
  const { from, to } = claimOf(operation);
  if (kind === "done") return { from, to, result: settled.number };
  return kind === "check" || kind === "unchanged" ? { from, to } : { from, to, result: number };
}

function claimOf(operation: Operation): Claim {
  const { kind, key } = operation;
  if (isOnLog(operation)) return logClaim(key);
  if (kind === "multicast") return messagesClaim;
  if (kind === "etcd") return rangeClaim(etcdKeys);
  if ("suffix" in operation) return rangeClaim(addedRange(key));
  return "to" in operation ? rangeClaim({ from: key, to: operation.to }) : keyClaim(key);
}
