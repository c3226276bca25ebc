/** What a transaction reads before or between its attempts, from this node's replica or from another node's. */
import type { GroupId } from "../../../core/ids.ts";
import type { CallOptions } from "../../api.ts";
import type { Context } from "../../call/context.ts";
import type { Partitions } from "../../call/partitions.ts";
import { peerCall } from "../../call/peers/operations.ts";
import { ready } from "../../call/ready.ts";
import { remapped } from "../../kv/remapped.ts";
import { withoutConsistency } from "../../log/find.ts";
import type { KeyRange } from "../../machines/keys.ts";
import type { Operation } from "../../machines/txn/command.ts";
import { isMessage, isOnLog } from "../../machines/txn/kinds.ts";
import { addedRange, movedKey } from "../../machines/txn/ranges.ts";
import { what as committing } from "../../txn/steps.ts";
import { loadCurrent, type Loaded, type Placed, type Wanted } from "../../txn/load.ts";

/** How often another node is asked whether keys have returned to its group. */
const pollMs = 100;

/** Like `loadCurrent`, for a group that may have no replica here. */
export function loadAnywhere(
  context: Context,
  wanted: Wanted,
  what: () => string,
  options: CallOptions | undefined,
): Promise<Loaded> {
  const rest = withoutConsistency(options);
  return context.peers.serves(wanted.group)
    ? loadCurrent(context, wanted, what, rest)
    : context.peers.call(loadCall, [wanted.group], wanted, { what, options: rest, avoidsLag: true });
}

const loadCall = peerCall(
  "txn.load",
  (context, wanted: Wanted, options) => loadCurrent(context, wanted, committing, options),
);

/** The first key of these operations that its group has handed over; null if there is none. */
export async function firstMoved(
  context: Context,
  operations: readonly Operation[],
  what: () => string,
  options: CallOptions | undefined,
): Promise<Placed | null> {
  const remote = new Map<GroupId, KeyRange[]>();
  for (const operation of operations) {
    const { group } = operation;
    if (isOnLog(operation) || isMessage(operation)) continue;
    if (context.peers.serves(group)) {
      const key = movedKey(context.replicas.kv(group).machine, operation);
      if (key !== null) return { group, key };
    } else if (!remote.get(group)?.push(keysOf(operation))) remote.set(group, [keysOf(operation)]);
  }
  const found = await Promise.all(Array.from(remote, async ([group, ranges]) => {
    const key = await askMoved(context, { group, ranges }, what, options);
    return key === null ? null : { group, key };
  }));
  return found.find((one) => one !== null) ?? null;
}

/** Like `remapped`, for a group that may have no replica here. */
export async function awaitMove(
  context: Context,
  partitions: Partitions,
  move: Parameters<typeof remapped>[2],
): Promise<void> {
  const { group, key, what, options, isDone = false } = move;
  if (context.peers.serves(group)) return await remapped(context, partitions, move);
  const { requests, after } = context;
  const ranges = [{ from: key, to: `${key}\0` }];
  await requests.ask<void>({ what, options, write: isDone, phase: "conflict" }, (request) => {
    const poll = async (): Promise<void> => {
      const isAway = requests.has(request) && partitions.groupOf(key) === group &&
        await askMoved(context, { group, ranges }, what, options) !== null;
      if (isAway) after(pollMs, start);
      else requests.settle(request, undefined);
    };
    const start = (): void => void poll().catch((error) => requests.fail(request, error));
    start();
  });
}

interface Ranges {
  readonly group: GroupId;
  readonly ranges: readonly KeyRange[];
}

function askMoved(
  context: Context,
  asked: Ranges,
  what: () => string,
  options: CallOptions | undefined,
): Promise<string | null> {
  return context.peers.call(movedCall, [asked.group], asked, {
    what,
    options: withoutConsistency(options),
    avoidsLag: true,
  });
}

const movedCall = peerCall("txn.moved", async (context, { group, ranges }: Ranges, options) => {
  const { replica, machine: { moves } } = context.replicas.kv(group);
  // Another replica may have voted.
  await ready(context, replica, options, committing);
  return ranges.map((range) => moves.leftOf(range)).find((key) => key !== null) ?? null;
});

function keysOf(operation: Operation): KeyRange {
  const { key } = operation;
  if ("suffix" in operation) return operation.bounds ?? addedRange(key);
  return { from: key, to: "to" in operation ? operation.to : `${key}\0` };
}
