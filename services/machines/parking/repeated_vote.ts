/** A group's vote on a command whose idempotency key has been used: no, with the result of the first request. */
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import { keyReused } from "../idempotency/table.ts";
import type { Replay } from "../idempotency/tables.ts";
import type { GroupVote, Parked } from "./parked.ts";

export function repeatedVote(
  group: GroupId,
  { keyed, position }: Parked,
  reply: Replay | Promise<Replay>,
): GroupVote {
  const vote = { group, position, isYes: false };
  const withReply = (reply: Replay): GroupVote =>
    reply === null || reply instanceof CarillonError
      ? { ...vote, error: reply ?? keyReused(keyed!.key) }
      : { ...vote, reply };
  return reply instanceof Promise ? { ...vote, loaded: reply.then(withReply) } : withReply(reply);
}
