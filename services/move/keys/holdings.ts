/** What a group knows about the keys that it holds, and the steps that correct it after a loss of history. */
import type { GroupId } from "../../../core/ids.ts";
import { comparePositions, type Position, start } from "../../../core/position.ts";
import type { Context } from "../../call/context.ts";
import { factsCall } from "../../call/reads/facts.ts";
import { IdempotencyCopier } from "../steps/idempotency_copier.ts";
import { orderStep, overtaken } from "../../call/ordering/move_steps.ts";
import { kvService } from "../../machines/command.ts";
import { amongKeys } from "../../machines/idempotency/scope.ts";
import type { KeyRange } from "../../machines/keys.ts";
import type { Arrival } from "../../machines/kv/arrivals.ts";
import { counterKey } from "../../machines/kv/etcd_layout.ts";
import {
  encodeAdoptPage,
  encodeConcurrentStep,
  encodeStep,
  type Move,
  type MoveResult,
  type MovingKeys,
  opBegin,
  opCancel,
  opClear,
  opDiscard,
  opHandOver,
  opOpen,
  opOwn,
  opRememberScoped,
} from "../../machines/kv/moves.ts";
import { Copies } from "./copies.ts";
import { orderAfter } from "./step_order.ts";
import { beginSync, withOldAcceptors } from "../../call/ordering/synced.ts";

const what = "repair the owner of keys";
const page = { reverse: false, keysOnly: false, limit: 500, bytes: 1 << 20 };
const keysPage = { ...page, keysOnly: true, limit: 10_000 };
/** A step for this range changes only the record of moves. */
const noKeys: KeyRange = { from: "", to: "" };

export interface KeyHoldings {
  readonly moving: readonly MovingKeys[];
  /** The highest number of a move that the group has seen. */
  readonly lastMove: number;
  /** The numbers of the given moves that are over in the group. */
  readonly over: readonly number[];
  /** When moves have brought keys here, oldest first. The replica's history may lack some. */
  readonly arrivals: readonly Arrival[];
}

export const holdingsCall = factsCall(
  "check.key-moves",
  ({ replicas }, group, given: readonly Omit<Move, "attempt">[]): KeyHoldings => {
    const { moves, history } = replicas.kv(group).machine;
    return {
      moving: moves.moving.filter(({ from, to }) => from !== to),
      lastMove: moves.last,
      over: given.filter((move) => moves.isOver({ ...move, attempt: 0 })).map(({ number }) => number),
      arrivals: history.arrivals.after(start, [{ from: "", to: null }]),
    };
  },
);

/** Each range runs from one bound to the next. Returns the indices of those that have entries, and visits one of each. */
export const occupiedCall = factsCall(
  "check.keys",
  ({ replicas }, group, bounds: readonly string[]): number[] => {
    const { machine } = replicas.kv(group);
    return bounds.flatMap((from, at) => machine.sizes({ from, to: bounds[at + 1] ?? null }, 1).map(() => at));
  },
);

/** A group whose entries with a version after this position are to be merged. */
export interface KeySource {
  readonly group: GroupId;
  readonly after: Position;
}

/** Returns where the next page begins, unless this one decides it. */
const laterCall = factsCall(
  "repair.later",
  async (
    { replicas },
    group,
    { after, ...range }: KeyRange & Pick<KeySource, "after">,
  ): Promise<string | boolean> => {
    const { entries, more } = await replicas.kv(group).machine.scan({ ...range, ...keysPage });
    // The announcement of a loss writes etcd's counter.
    const written = entries.filter(({ key }) => key !== counterKey || comparePositions(after, start) === 0);
    return written.some(({ version }) => comparePositions(version, after) > 0) ||
      more && `${entries.at(-1)!.key}\0`;
  },
);

export async function hasKeysToMerge(
  context: Context,
  { group, after }: KeySource,
  { from, to }: KeyRange,
): Promise<boolean> {
  for (;;) {
    const next = await context.peers.call(laterCall, [group], { group, args: { from, to, after } }, {
      what: () => what,
    });
    if (typeof next === "boolean") return next;
    from = next;
  }
}

/** Runs at the group that has the entries, so that they reach no third node. Returns where the next page begins. */
const copyCall = factsCall(
  "repair.keys",
  async (
    context,
    group,
    { target, after, ...move }: Move & { readonly target: GroupId; readonly after: Position },
  ): Promise<string | null> => {
    const { entries, more } = await context.replicas.kv(group).machine.scan({ ...move, ...page });
    const copies = new Copies(context, async (page) => {
      await step(context, target, encodeAdoptPage(move, page));
    });
    for (const entry of entries.filter(({ version }) => comparePositions(version, after) > 0)) {
      await copies.add({
        key: entry.key,
        version: entry.version,
        content: entry,
        deadline: entry.deadline ?? null,
      });
    }
    await copies.settle();
    return more ? `${entries.at(-1)!.key}\0` : null;
  },
);

const rememberCall = factsCall(
  "repair.records",
  async (context, group, move: Move & { readonly target: GroupId }) => {
    const bytes = encodeStep(opRememberScoped, move);
    const remember = { group: move.target, service: kvService, bytes, what };
    await new IdempotencyCopier(context, group, remember, amongKeys(move)).copy();
  },
);

/**
 * Begins a move that deletes nothing: the group keeps its entries, and adds those of `sources` that it lacks or that are
 * newer. Here and below, `move` has a new number, which fences off late duplicates like that of any move.
 */
export async function mergeKeys(
  context: Context,
  target: GroupId,
  move: Move,
  sources: readonly KeySource[],
): Promise<void> {
  const sync = await beginSync(context, withOldAcceptors(context, [target]));
  await step(context, target, encodeConcurrentStep(opOpen, move, 0));
  const calling = { what: () => what, effect: "write", isBulk: true } as const;
  for (const { group, after } of sources) {
    await context.peers.call(rememberCall, [group], { group, args: { ...move, target } }, calling);
    for (let from: string | null = move.from; from !== null;) {
      from = await context.peers.call(
        copyCall,
        [group],
        { group, args: { ...move, from, target, after } },
        calling,
      );
    }
  }
  await sync();
}

/** Follows `mergeKeys`. Reads and watches from before it get `compacted`. */
export async function ownKeys(context: Context, group: GroupId, move: Move): Promise<void> {
  await step(context, group, encodeStep(opOwn, move));
}

/** The group deletes its entries, and refuses writes from now on. */
export async function disownKeys(
  context: Context,
  group: GroupId,
  move: Move,
  owner: GroupId,
): Promise<void> {
  await orderAfter(context, owner, group);
  await step(context, group, encodeConcurrentStep(opHandOver, move, 0));
  while (await step(context, group, encodeStep(opClear, move)));
}

/** Ends an incoming move that nothing drives any more, and keeps its entries. */
export async function forgetIncoming(
  context: Context,
  group: GroupId,
  { number }: MovingKeys,
): Promise<void> {
  const move = { ...noKeys, number: number ?? 0xffff_ffff, attempt: 0 };
  await step(
    context,
    group,
    number === undefined ? encodeStep(opBegin, move) : encodeConcurrentStep(opDiscard, move, 0),
  );
}

/** Tells the group that the moves up to `settled` are over, so that its local reads wait for none of them. */
export async function settleMoves(context: Context, group: GroupId, settled: number): Promise<void> {
  await step(context, group, encodeConcurrentStep(opCancel, { ...noKeys, number: 0, attempt: 0 }, settled));
}

/** Returns whether the step has more to do. */
async function step(context: Context, group: GroupId, bytes: Uint8Array): Promise<boolean> {
  const { result } = await orderStep<MoveResult>(context, { service: kvService, group, bytes, what }, false);
  if (result.kind !== "moving") throw overtaken(what);
  return result.more;
}
