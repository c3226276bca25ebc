/**
 * Repeats the hand-overs of committed moves, which a survivor's copy may lack. Their targets may own the data already, and would
 * never get what the source acknowledged after the recovery.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId, Millis } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import { type Position, start } from "../../../core/position.ts";
import { groupsReaching, metaId } from "../../../core/topology.ts";
import type { CallOptions } from "../../../services/api.ts";
import type { Context } from "../../../services/call/context.ts";
import { orderAt } from "../../../services/call/ordering/order_at.ts";
import { polled } from "../../../services/call/pacing/polled.ts";
import { ready } from "../../../services/call/ready.ts";
import { catalogGroup } from "../../../services/log/catalog_calls.ts";
import { awaitsLost } from "../../../services/losses/settle.ts";
import { kvService, logMoveService, stamp } from "../../../services/machines/command.ts";
import type { KeyRange } from "../../../services/machines/keys.ts";
import * as keyCommand from "../../../services/machines/kv/moves.ts";
import * as logCommand from "../../../services/machines/log/move_command.ts";
import { textBinary } from "../../../services/memory/text.ts";
import { holdingsCall } from "../../../services/move/keys/holdings.ts";
import { nextBatch } from "../../../services/move/logs/mover.ts";
import { notArrived } from "../../../services/move/logs/verify_move.ts";
import { type ClusterDocument, isActive, type KeyMove, type LogMove, movesOf } from "../document/document.ts";

const readMs: Millis = 1_000;
const what = "repeat the hand-over of a move";

export interface HandOver {
  readonly move: Pick<KeyMove, "source" | "target">;
  readonly service: number;
  /** Repeating one does not change the owner. Empty if the moving logs cannot be listed yet. */
  readonly steps: readonly Uint8Array[];
  /** Whether this node's replica has applied it. */
  readonly isDone: () => boolean;
}

/** Keys that a target has come to own after the end of the source's surviving log. The bounds are binary strings. */
export interface Departure extends KeyRange, Pick<KeyMove, "source" | "target"> {}

export interface Sources {
  readonly document: ClusterDocument;
  /** The groups without a quorum. */
  readonly lost: readonly GroupId[];
  /** The configuration group has lost its quorum in this recovery, and with it perhaps the commit of a move. */
  readonly mayLackCommits: boolean;
  readonly departures: readonly Departure[];
  readonly options: CallOptions;
}

/** Those that the group needs. Throws if a group with a quorum does not respond. Watches cannot follow their moves any more. */
export async function handOversOf(context: Context, group: GroupId, sources: Sources): Promise<HandOver[]> {
  const { document, lost, mayLackCommits } = sources;
  const { orderer: { topology } } = context;
  const canAsk = (target: GroupId): boolean => !awaitsLost(topology, groupsReaching(topology, target), lost);
  const mayHaveLeft = (move: KeyMove | LogMove): boolean =>
    move.source === group && isActive(move) &&
    (move.stage === "committed" || move.stage === "copying" && mayLackCommits && canAsk(move.target));
  // With its configuration intact, the group serves no keys whose move has ended.
  const departures = mayLackCommits ? sources.departures.filter(({ source }) => source === group) : [];
  const open = movesOf(document).filter(isActive).map((move): KeyMove =>
    departures.some((one) => isOf(move, one)) ? { ...move, stage: "committed" } : move
  );
  const forgotten = departures.filter((one) => !open.some((move) => isOf(move, one)));
  const all = await Promise.all([
    ...open.filter(mayHaveLeft).map((move) => ofKeys(context, move, sources)),
    ...forgotten.map((one) => ofDeparture(context, one)),
    ...(document.logMoves ?? []).filter(mayHaveLeft).map((move) => ofLogs(context, move, sources)),
  ]);
  return all.filter((one) => one !== null).filter(({ isDone }) => !isDone());
}

/** What this node's replicas know of moves from the source since this position. */
export function departuresAfter({ replicas }: Context, source: GroupId, end: Position): Departure[] {
  return [...replicas.kvs].flatMap(([target, { machine }]) =>
    machine.history.arrivals.after(end, [{ from: "", to: null }])
      .filter((arrival) => arrival.source === source).map(({ from, to }) => ({ from, to, source, target }))
  );
}

/** For the journal record of the forced epoch, so that no client is served before them. */
export function commandsOf(handOvers: readonly HandOver[]): Uint8Array[] {
  return handOvers.flatMap(({ service, steps }) => steps.map((step) => stamp(step.slice(), service, 0)));
}

/** Call after the force. Orders the hand-over again unless it has taken effect. Returns false if it still has not. */
export async function complete(context: Context, handOver: HandOver, options: CallOptions): Promise<boolean> {
  const { move: { source: group }, service, steps, isDone } = handOver;
  const replica = context.replicas.replicaOf(group, service);
  if (steps.length === 0) return false;
  const { orderer } = context;
  await polled(
    context,
    () => what,
    options,
    () => orderer.coordinatorOf(group) !== 0 && orderer.outage(group) === null,
  );
  // A survivor that only votes cannot see the effect, except in the response.
  if (replica !== undefined) {
    await ready(context, replica, options, () => what);
    const last = commandsOf([handOver]).at(-1)!;
    // Later writes to its data wait behind a parked one.
    const isParked = [...replica.parking.all].some(({ bytes }) =>
      bytes.length === last.length && bytes.every((byte, at) => byte === last[at])
    );
    if (isDone() || isParked) return true;
  }
  MARK: mark?.("recovery: a hand-over is ordered after the force", true, group);
  for (const bytes of steps) {
    const { result } = await orderAt(context, { group, service, bytes: bytes.slice(), what }, true, options);
    if (result.kind === "conflict") return false;
  }
  return true;
}

function stepOf({ from, to, number }: KeyMove): keyCommand.Move {
  return { from: textBinary(from), to: to === null ? null : textBinary(to), number, attempt: 1 };
}

async function ofKeys(context: Context, move: KeyMove, { options }: Sources): Promise<HandOver | null> {
  const { source, target, isSourceLost, stage } = move;
  const keys = stepOf(move);
  if (isSourceLost) return null;
  if (stage !== "committed") {
    const question = { group: target, args: [keys] };
    const { over, arrivals } = await context.peers.call(holdingsCall, [target], question, {
      what: () => what,
      options,
    });
    // A cancel also ends a move.
    if (over.length === 0 || !arrivals.some((one) => one.from === keys.from && one.to === keys.to)) {
      return null;
    }
    MARK: mark?.("recovery: only the target knows that a move has committed", true, move.source);
  }
  const isDone = (): boolean => {
    const moves = context.replicas.kvs.get(source)?.machine.moves;
    return moves !== undefined && (moves.hasHandedOver(keys) || moves.isOver(keys));
  };
  // It names no source, so watches cannot follow it: the target may have entries that they have never seen.
  const steps = [keyCommand.encodeConcurrentStep(keyCommand.opHandOver, keys, 0)];
  return { move, service: kvService, steps, isDone };
}

function isOf({ from, to, source, target }: KeyMove, departure: Departure): boolean {
  return source === departure.source && target === departure.target && textBinary(from) === departure.from &&
    (to === null ? null : textBinary(to)) === departure.to;
}

/** The move's number is unknown, and `yield` records none. The repair decides who owns the keys. */
function ofDeparture(context: Context, departure: Departure): HandOver {
  MARK: mark?.("recovery: only the target remembers a move", true, departure.source);
  const { from, to, source } = departure;
  const isDone = (): boolean =>
    context.replicas.kvs.get(source)?.machine.moves.foreignIn(departure)
      .some((part) => part.from === from && part.to === to) ?? false;
  const steps = [keyCommand.encodeStep(keyCommand.opYield, { from, to, number: 0xffff_ffff, attempt: 1 })];
  return { move: departure, service: kvService, steps, isDone };
}

async function ofLogs(context: Context, move: LogMove, sources: Sources): Promise<HandOver | null> {
  const { number, source, target, stage } = move;
  const state = () => context.replicas.logMoves.get(source)?.machine.state;
  const isDone = (): boolean => state()?.batches.get(number)?.stage === "handed-over";
  const logs = state()?.batches.get(number)?.logs ?? await listed(context, move, sources);
  if (logs === null) {
    return stage === "committed" ? { move, service: logMoveService, steps: [], isDone } : null;
  }
  if (logs.length === 0) return null;
  if (stage !== "committed" && (await notArrived(context, target, logs)).length > 0) return null;
  const step = { number, settled: 0, epoch: 0, other: target, after: start, logs };
  const steps = [logCommand.opSelect, logCommand.opHandOver].map((op) => logCommand.encodeStep(op, step));
  return { move, service: logMoveService, steps, isDone };
}

/** Null if the catalog needs this recovery itself, and this node has no copy of it. */
async function listed(
  context: Context,
  move: LogMove,
  { lost, options }: Sources,
): Promise<readonly logCommand.MovingLog[] | null> {
  if (!lost.includes(catalogGroup(context) ?? metaId)) return await nextBatch(context, move, options);
  return await nextBatch(context, move, { consistency: "local", timeoutMs: readMs }).catch((error: unknown) =>
    error instanceof CarillonError ? null : Promise.reject(error)
  );
}
