/**
 * Paces this node's multi-group transactions that read a key which others write. Each keeps the key for a round trip
 * between its groups, and cannot be taken back once it is ordered. So the excess waits here, where it has no effect.
 *
 * The entry node decides, because groups that each refused their own excess would keep different transactions.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { Millis } from "../../../core/ids.ts";
import { formatPosition } from "../../../core/position.ts";
import { blockedMs } from "../../commit/stalls.ts";
import { headerBytes, keyedBit, readKey } from "../../machines/command.ts";
import { contains } from "../../machines/keys.ts";
import type { Reply } from "../../machines/machine.ts";
import { keyClaim } from "../../machines/parking/claims.ts";
import { type Operation, readTxn } from "../../machines/txn/command.ts";
import type { Failed } from "../../machines/txn/decision.ts";
import { Reader } from "../../memory/bytes.ts";
import { timerOf, withTimer } from "../../phases.ts";
import type { Context } from "../context.ts";
import { waitingOf } from "../memory/new_keys.ts";
import type { Command } from "../order.ts";
import { congestedError, refuseBlocked } from "../reads/blocked.ts";

/** The transactions on one key with one set of groups, so that a lost group holds up no others. */
class Line {
  /** In flight. A reader counts only if it has met a writer, which may be itself. */
  writers = 0;
  readers = new Set<object>();
  /** When the latest readers completed, oldest first. */
  readonly completedMs: Millis[] = [];
  /** Each starts its transaction, or moves to the line that stops it. False if that is this one. */
  readonly waiting = new Set<() => boolean>();
  /** An extra reader has been allowed since one last completed in time. */
  isProbed = false;
  /** They check a version that the key no longer has, and will fail together. */
  isFailing = false;

  /**
   * As many may be in flight as have completed since then. Every entry node measures its own share of the key's rate, so
   * together they queue about that much work.
   */
  isFull(sinceMs: Millis): boolean {
    const { size } = this.readers;
    return size >= readersMin && !this.isFailing && (this.completedMs.at(-size - 1) ?? -Infinity) < sinceMs;
  }

  advance(): void {
    for (const start of this.waiting) if (!start()) break;
  }
}

/** Enough to keep the key busy. */
const readersMin = 2;
/** The intended wait of an ordered transaction, unless an eighth of its timeout is less. */
const queueMsMax: Millis = 1_000;
/** By then a reader may be blocked, and the next one is sent to find out. */
const probeMs: Millis = blockedMs + 250;

const linesByNode = new WeakMap<object, Map<string, Line>>();

/** Calls `send` with what is left of the timeout. After half of it, throws `overloaded` with the outcome `none`. */
export async function inLine<T>(
  context: Context,
  command: Command,
  send: (command: Command) => Promise<T>,
): Promise<T> {
  const { requests, replicas, limits, mono, after } = context;
  const { service, groups, bytes, what, options } = command;
  const [sinceMs, timeoutMs] = [mono(), options?.timeoutMs ?? limits.timeoutMs];
  const lines = linesByNode.getOrInsertComputed(requests, () => new Map());
  const lineOf = (name: string): Line => lines.getOrInsertComputed(name, () => new Line());
  const { read, written } = usesOf(command, context.upgraded.isFinished);
  const isWritten = (name: string, { group, key }: Operation): boolean =>
    written.has(name) || !!lines.get(name)?.writers ||
    replicas.kvs.get(group)?.replica.parking.firstWriter(keyClaim(key)) !== undefined;

  /** Null until it has started. */
  let counted = null as readonly Line[] | null;
  let awaited: Line | undefined;
  let [onStart, cancel] = [(): void => {}, (): void => {}];
  const start = (): boolean => {
    const own = [...read].flatMap(([name, one]) => isWritten(name, one) ? [lineOf(name)] : []);
    const before = awaited;
    awaited = own.find((line) => line.isFull(mono() - Math.min(timeoutMs / 8, queueMsMax)));
    awaited?.waiting.add(start);
    if (awaited !== before) before?.waiting.delete(start);
    if (awaited !== undefined) return awaited !== before;
    for (const name of written) lineOf(name).writers++;
    for (const line of counted = own) line.readers.add(start);
    onStart();
    return true;
  };
  const probe = (): void => {
    const stalled = counted!.filter((line) => !line.isProbed);
    for (const line of stalled) [line.isProbed, line.readers] = [true, new Set([start])];
    for (const line of stalled) line.advance();
  };

  try {
    start();
    if (counted === null) {
      if (service < keyedBit) refuseBlocked(context, groups!, service, bytes, what);
      const waiting = withTimer({ ...waitingOf(options), timeoutMs: timeoutMs / 2 }, timerOf(options));
      await requests.ask<void>({ what, options: waiting, write: false, phase: "conflict" }, (request) => {
        onStart = () => requests.settle(request, undefined);
      }).catch((error: CarillonError) => {
        throw error.code === "timeout" ? congestedError(what()) : error;
      });
      const leftMs = Math.max(1, Math.floor(sinceMs + timeoutMs - mono()));
      command = { ...command, options: { ...options, timeoutMs: leftMs } };
    }
    const sentMs = mono();
    if (counted!.length > 0) cancel = after(probeMs, probe);
    const replies = await send(command);
    for (const line of counted!) {
      line.isProbed &&= mono() - sentMs >= probeMs;
      line.completedMs.push(mono());
      while (line.completedMs[0]! < mono() - queueMsMax) line.completedMs.shift();
    }
    for (const [name, one] of read) {
      if (one.kind === "check") lineOf(name).isFailing = hasChanged(one, replies as Replies);
    }
    return replies;
  } catch (error) {
    // The others will probably fail alike. Each failure starts two more, so that all learn of the outage soon.
    const isOutage = error instanceof CarillonError && error.code === "no-quorum";
    for (const line of isOutage ? counted ?? [] : []) line.readers.clear();
    throw error;
  } finally {
    cancel();
    awaited?.waiting.delete(start);
    for (const name of counted === null ? [] : written) lineOf(name).writers--;
    for (const line of counted ?? []) line.readers.delete(start);
    for (const name of written.union(read)) {
      const line = lineOf(name);
      line.advance();
      if (line.writers + line.readers.size + line.waiting.size === 0) lines.delete(name);
    }
  }
}

/**
 * The lines of the keys that a transaction writes, and of those whose earlier writes it must await. A range goes by its
 * start. The checks of one version have a line of their own if they replace it, since they may all pass and yet not commit.
 */
function usesOf(
  { service, groups, bytes }: Command,
  prepares: boolean,
): { read: Map<string, Operation>; written: Set<string> } {
  const reader = new Reader().reset(bytes, headerBytes);
  if (service >= keyedBit) readKey(reader);
  const operations = readTxn(reader) ?? [];
  const [read, written] = [new Map<string, Operation>(), new Set<string>()];
  const writes = operations.filter(({ kind }) => writingKinds.includes(kind)).map(({ key }) => key);
  // The vote on a read of a counter is certain at once.
  const counters = new Set(operations.flatMap(({ kind, key }) => prepares && kind === "number" ? key : []));
  for (const one of operations) {
    const version = one.kind === "check" ? one.version && formatPosition(one.version) : "";
    const name = `${groups} ${version} ${one.key}`;
    const isReplaced = "to" in one
      ? writes.some((key) => contains({ from: one.key, to: one.to }, key))
      : one.kind === "check" && writes.includes(one.key);
    if (isReplaced || "to" in one || one.kind === "get" && !written.has(name) && !counters.has(one.key)) {
      read.set(name, one);
    }
    if (isReplaced || writingKinds.includes(one.kind)) written.add(name);
  }
  return { read, written };
}

const writingKinds: readonly Operation["kind"][] = ["put", "delete", "erase", "number", "update"];

type Replies = ReadonlyMap<unknown, Reply<{ readonly kind: string; readonly failed?: readonly Failed[] }>>;

/** Whether the transaction has replaced the version, or found another. */
function hasChanged({ number }: Operation, replies: Replies): boolean {
  return replies.values().some(({ result: { kind, failed } }) =>
    kind === "done" || failed?.some(({ check }) => check === number)
  );
}
