/** Which keys a KV command writes or locks, for its conflicts with parked commands. */
import { formatPosition, type Position } from "../../../core/position.ts";
import { positionBytes, type Reader } from "../../memory/bytes.ts";
import { type Claim, keyClaim, rangeClaim } from "../parking/claims.ts";
import {
  ifAtVersion,
  type KvOp,
  opAdd,
  opDelete,
  opErase,
  opExpire,
  opPurge,
  opPurgeEntries,
  opPurgeThrough,
  opPut,
  opPutFor,
  opReadLock,
  opRenew,
  readRanges,
} from "./command.ts";
import { opAnnounce } from "./losses.ts";
import { type MoveOp, Moves, opAdopt, opCancel, opRemember, opRememberScoped } from "./moves.ts";

export function claimsOf(position: Position, reader: Reader): readonly Claim[] {
  const op = reader.u8() as KvOp | MoveOp | typeof opAnnounce;
  const condition = reader.u8();
  // Expiry skips the keys of parked commands instead, so that it never waits.
  if (op === opExpire || op === opRemember || op === opRememberScoped || op === opCancel) return [];
  // The loss may be the reason why commands are parked.
  if (op === opAnnounce) return [];
  if (op === opPurgeThrough || op === opPurgeEntries) reader.skip(positionBytes);
  if (op === opErase || op === opPurge || op === opPurgeThrough || op === opPurgeEntries) {
    return readRanges(reader)?.map((range) => rangeClaim(range, true)) ?? [];
  }
  if (op === opReadLock) return readRanges(reader)?.map((range) => rangeClaim(range)) ?? [];
  if (condition === ifAtVersion) reader.skip(positionBytes);
  const key = reader.binary(reader.u16());
  switch (op) {
    case opPut:
    case opPutFor:
    case opDelete:
    case opRenew:
    case opAdopt:
      return [keyClaim(key, true)];
    case opAdd:
      return [keyClaim(key + formatPosition(position), true)];
    default: {
      op satisfies MoveOp;
      const move = Moves.read(key, reader);
      return move === null ? [] : [rangeClaim(move, true)];
    }
  }
}
