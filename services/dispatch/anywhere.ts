/** Runs the steps that need a second group at a replica of that group, on this node or another. */
import type { Position } from "../../core/position.ts";
import type { Anywhere, HomeCommand } from "../call/anywhere.ts";
import type { Context } from "../call/context.ts";
import { factsCall } from "../call/facts.ts";
import { order } from "../call/order.ts";
import { orderAt } from "../call/order_at.ts";
import { peerCall } from "../call/peers/operations.ts";
import { addAttemptIn, findingAttempt } from "../kv/added.ts";
import { readingBeforeMove, replacedIn } from "../kv/before_move.ts";
import { formerEntriesIn, readingBeforeMoves } from "../kv/moved_past.ts";
import type { BadRequest, Reply } from "../machines/machine.ts";
import { formerParts } from "./gather/former_owners.ts";
import { checked, relocated } from "./logs/relocation.ts";
import { deadLetter } from "./txn/dead_letter.ts";

export function anywhereFor(context: Context): Anywhere {
  return {
    replaced: (span, options) =>
      context.peers.call(replacedCall, [span.group], span, {
        what: readingBeforeMove,
        options,
        avoidsLag: true,
      }),
    formerParts: (arrivals, after, options) => formerParts(context, arrivals, after, options),
    formerEntries: (read, options) =>
      context.peers.call(formerEntriesCall, [read.group], read, {
        what: readingBeforeMoves,
        options,
        avoidsLag: true,
      }),
    addAttempt: (attempt, options) =>
      context.peers.call(addAttemptCall, [attempt.group], attempt, {
        what: findingAttempt,
        options,
        avoidsLag: true,
      }),
    orderForLog: (command) => orderForLog(context, command),
    relocated: (log, options) => relocated(context, log, options),
    checked: (log, options) => checked(context, log, options),
    deadLetter: (failure, options) => deadLetter(context, failure, options),
    lossAt: (group, position, what, options) =>
      context.peers.call(lossAtCall, [group], { group, args: position }, { what, options }),
  };
}

const replacedCall = peerCall("replaced", replacedIn);

const formerEntriesCall = peerCall("former.entries", formerEntriesIn);

const addAttemptCall = peerCall("add.attempt", addAttemptIn);

const lossAtCall = factsCall(
  "losses.at",
  ({ replicas }, group, position: Position) => replicas.kv(group).machine.losses.between(position) ?? null,
);

function orderForLog<R extends { readonly kind: string }>(
  context: Context,
  command: HomeCommand,
): Promise<Reply<Exclude<R, BadRequest>>> {
  const { peers, replicas } = context;
  const { service, group, bytes, identity, what, options } = command;
  if (peers.isNeeded && !peers.has(group) && peers.isReady) {
    const step = { service, group, bytes, what: what(), ...identity !== bytes && { identity } };
    return orderAt<R>(context, command.isAdmitted ? { ...step, isAdmitted: true } : step, true, options);
  }
  replicas.log(group);
  return order<R>(context, command);
}
