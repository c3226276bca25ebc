/** Runs the steps that need a second group at a replica of that group, on this node or another. */
import type { GroupId } from "../../core/ids.ts";
import type { Position } from "../../core/position.ts";
import type { Anywhere, HomeCommand } from "../call/anywhere.ts";
import type { Context } from "../call/context.ts";
import { factsCall } from "../call/reads/facts.ts";
import { order } from "../call/order.ts";
import { orderAt } from "../call/ordering/order_at.ts";
import { peerCall } from "../call/peers/operations.ts";
import { stepwise } from "../call/pacing/stepwise.ts";
import { addAttemptIn, findingAttempt } from "../kv/added.ts";
import { readingBeforeMove, replacedIn } from "../kv/before_move.ts";
import { formerEntriesIn, readingBeforeMoves } from "../kv/moved_past.ts";
import { readCatalog } from "../log/catalog_calls.ts";
import type { BadRequest, Reply } from "../machines/machine.ts";
import { logOperations } from "../operations/log.ts";
import { Dispatcher } from "./dispatcher.ts";
import { formerParts } from "./gather/former_owners.ts";
import { hasCatalog } from "./logs/catalog.ts";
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
    log: (name) => {
      const dispatcher = new Dispatcher(context, { log: name });
      return {
        info: (options) => dispatcher.invoke(logOperations.info, [options]),
        read: (options) => dispatcher.invoke(logOperations.read, [options]),
      };
    },
    mayHaveLogs: (group, what) => mayHaveLogs(context, group, what),
  };
}

async function mayHaveLogs(context: Context, group: GroupId, what: () => string): Promise<boolean> {
  if (!hasCatalog(context)) return true;
  const catalog = (await readCatalog(context, undefined, what)).view();
  for await (const page of stepwise(context, catalog.entries("", null))) {
    if (page.some(([, { home }]) => home === group)) return true;
  }
  return false;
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
