/**
 * The logs that a queue's command writes, and the running leases that it may end.
 *
 * A command claims the whole log. A claim for each job would let takes overtake parked commands, but which jobs a take touches
 * depends on the state.
 */
import type { Reader } from "../../memory/bytes.ts";
import { type Claim, leaseKeepingClaim, logUpdateClaim } from "../parking/claims.ts";
import * as command from "./command.ts";

const settlements: readonly number[] = [command.opSettle, command.opSettleV2, command.opSettleV3];
const leaseKeeping: readonly number[] = [
  command.opTakeV2,
  command.opTakeBy,
  command.opTakeFlagged,
  command.opAppendJobs,
  command.opCancel,
];

export function queueClaims(reader: Reader): readonly Claim[] {
  const [op, log] = [reader.u8(), reader.binary(reader.u8())];
  if (leaseKeeping.includes(op)) return [leaseKeepingClaim(log)];
  if (!settlements.includes(op)) return [logUpdateClaim(log)];
  reader.skip(reader.u8());
  const deadLetters = reader.binary(reader.u8());
  const settles: number[] = [];
  for (let left = reader.u16(); left > 0 && reader.ok; left--) {
    const disposition = command.readDisposition(reader, op);
    if (disposition !== null) settles.push(disposition.offset);
  }
  const own = { ...logUpdateClaim(log), settles };
  return deadLetters === "" || deadLetters === log ? [own] : [own, leaseKeepingClaim(deadLetters)];
}
