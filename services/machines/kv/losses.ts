/**
 * The stretches of a group's history that are lost (docs/design/recovery.md). Unlike the history, this is replicated state, so all
 * replicas refuse the same readers. The command that announces a loss:
 *
 *   op u8 · 0 u8 · cause u8 · epoch u32 · since 10 bytes · until 10 bytes, or zeros · revision u53
 */
import type { CarillonError } from "../../../core/errors.ts";
import { comparePositions, formatPosition, latest, type Position, start } from "../../../core/position.ts";
import { errorFrom } from "../../../core/reasons.ts";
import type { LostGroup } from "../../../core/topology.ts";
import { positionBytes, Reader, Writer } from "../../memory/bytes.ts";
import { headerBytes } from "../command.ts";
import { corrupt } from "../restore.ts";

export const opAnnounce = 20;

const causes = ["recovery", "give-up", "restore"] as const;

/** What happened between `since` and `until` is unknown. The state at both of them is known. */
export interface Loss {
  readonly cause: (typeof causes)[number];
  /** The epoch that a recovery has forced; otherwise 0. */
  readonly epoch: number;
  readonly since: Position;
  /** In a command, `start` stands for the command's own position. */
  readonly until: Position;
  /** etcd's revisions must continue from here or above. 0 if they were not affected. */
  readonly revision: number;
}

export type LossId = Pick<Loss, "cause" | "epoch">;

const lossBytes = 12 + 2 * positionBytes;
/** Beyond this, the two oldest recoveries count as one. */
const lossesMax = 64;

export class Losses {
  /** In ascending order of `until`. */
  #all: readonly Loss[] = [];
  /** From the configuration, so it is not part of the replicated state. */
  #givenUp: Loss | undefined;
  readonly #listeners = new Set<() => void>();

  get all(): readonly Loss[] {
    return this.#all;
  }

  /** The revision from which etcd's must continue, or 0. */
  get revision(): number {
    return this.#all.reduce((highest, { revision }) => Math.max(highest, revision), 0);
  }

  /** A group that replaces a lost one serves readers before it can order the announcement. */
  succeed(lost: LostGroup | undefined): void {
    if (lost?.until === undefined) return;
    const until = { ...start, major: lost.until };
    this.#givenUp = { cause: "give-up", epoch: 0, since: start, until, revision: 0 };
  }

  /** Whether its announcement would add nothing. */
  has(loss: Loss): boolean {
    if (loss.cause !== "restore") return isAnnounced(this.#all, loss);
    return this.#all.some(({ cause, until }) =>
      cause === "restore" && comparePositions(until, loss.until) >= 0
    );
  }

  add(loss: Loss): void {
    let all = [...this.#all.filter(({ cause }) => cause === "recovery" || cause !== loss.cause), loss];
    if (all.length > lossesMax) {
      const [a, b] = all.filter(({ cause }) => cause === "recovery") as [Loss, Loss];
      const since = comparePositions(a.since, b.since) < 0 ? a.since : b.since;
      const joined = { ...b, since, revision: Math.max(a.revision, b.revision) };
      all = [joined, ...all.filter((one) => one !== a && one !== b)];
    }
    this.#replace(all.sort((a, b) => comparePositions(a.until, b.until)));
  }

  /** The last loss that a reader of the history from `from` to `to` would meet. */
  between(from: Position, to: Position = from): Loss | undefined {
    const known = this.#givenUp === undefined ? this.#all : [this.#givenUp, ...this.#all];
    return known.findLast(({ since, until }) =>
      comparePositions(from, until) < 0 && comparePositions(since, to) < 0
    );
  }

  /** The last loss that a stream from this position would cross. */
  after(position: Position): Loss | undefined {
    const last = this.#all.at(-1) ?? this.#givenUp;
    return last !== undefined && comparePositions(position, last.until) < 0 ? last : undefined;
  }

  /** Returns the function that removes the listener. */
  listen(changed: () => void): () => void {
    this.#listeners.add(changed);
    return () => void this.#listeners.delete(changed);
  }

  /** For a checkpoint: each loss as in its command. Null if there are none. */
  write(): Uint8Array | null {
    if (this.#all.length === 0) return null;
    return this.#all.reduce(writeLoss, new Writer(this.#all.length * lossBytes)).out;
  }

  restore(all: readonly Loss[]): void {
    if (all.length + this.#all.length > 0) this.#replace(all);
  }

  #replace(all: readonly Loss[]): void {
    this.#all = all;
    for (const changed of [...this.#listeners]) changed();
  }
}

/** The announcement of a recovery also covers the earlier ones. */
export function isAnnounced(losses: readonly Loss[], { cause, epoch }: LossId): boolean {
  return losses.some((one) => one.cause === cause && one.epoch >= epoch);
}

export function encodeAnnounce(loss: Loss): Uint8Array {
  const writer = new Writer(headerBytes + 2 + lossBytes);
  writer.at = headerBytes;
  return writeLoss(writer.u8(opAnnounce).u8(0), loss).out;
}

/** The reader is after the op. Null if the command is malformed. */
export function readAnnounce(position: Position, reader: Reader): Loss | null {
  reader.skip(1);
  const loss = readLoss(reader);
  if (loss === null || !reader.done || loss.cause !== "recovery" && loss.epoch !== 0) return null;
  const isEarlier = comparePositions(loss.until, start) > 0 && comparePositions(loss.until, position) < 0;
  return isEarlier ? loss : { ...loss, until: position };
}

/** The inverse of `Losses.write`. Throws `corrupt`. */
export function readLosses(bytes: Uint8Array): readonly Loss[] {
  const all: Loss[] = [];
  for (const reader = new Reader().reset(bytes); !reader.done;) {
    const loss = readLoss(reader);
    if (loss === null) throw corrupt("its lost history is invalid");
    all.push(loss);
  }
  return all;
}

/** `retained`: the replica has evicted the history up to here. */
export function lostError(what: string, { cause, until }: Loss, retained: Position = start): CarillonError {
  const how = {
    "recovery": "may have been lost in a recovery",
    "give-up": "was lost when the group was given up",
    "restore": "is not part of the backup that this cluster was restored from",
  }[cause];
  const text = `history before ${formatPosition(until)} ${how}; start again from the current state`;
  const kind = cause === "restore" ? undefined : "history-lost";
  return errorFrom("compacted", { kind, action: what, text }, {
    facts: { oldest: formatPosition(latest(until, retained)), lost: cause },
  });
}

function writeLoss(writer: Writer, { cause, epoch, since, until, revision }: Loss): Writer {
  return writer.u8(causes.indexOf(cause)).u32(epoch).position(since).position(until).u53(revision);
}

function readLoss(reader: Reader): Loss | null {
  const [cause, epoch] = [causes[reader.u8()], reader.u32()];
  const rest = { epoch, since: reader.position(), until: reader.position(), revision: reader.u53() };
  return reader.ok && cause !== undefined ? { cause, ...rest } : null;
}
