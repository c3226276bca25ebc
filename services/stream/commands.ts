/**
 * Streams a summary of every command of some groups, in merged order. Commands are reported as delivered,
 * before they execute, so failed conditional writes and idempotent retries are included. This is for
 * monitoring, and carries no values; watches, tails and deliveries do.
 */
import type { Delivery } from "../../core/effects.ts";
import type { GroupId } from "../../core/ids.ts";
import { comparePositions, formatPosition, type Position, start } from "../../core/position.ts";
import type { Version } from "../api.ts";
import { type MergedFeed, type MergedOptions, openMerged, startPointOf } from "./merged.ts";
import { eachDelivered } from "../machines/command.ts";
import { joinSummaries, summarize, type Summary } from "../summary.ts";
import type { Filter, Notice, StartPoint } from "./source.ts";
import type { StreamContext } from "./shared.ts";

export type CommandEvent = CommandInfo | Notice;

/** The event for one command. */
export type CommandInfo = Summary & {
  readonly position: Version;
  /** The group that ordered it. */
  readonly group: string;
  /** With `everyMs`: the number of commands skipped since the previous event. */
  readonly skipped?: number;
};

export interface CommandOptions extends MergedOptions {
  /**
   * Samples the stream: emits only the first command of each period of this length. Periods are measured by
   * the commands' timestamps rather than a local clock, so all nodes emit the same commands.
   */
  readonly everyMs?: number;
}

export function openCommands(
  context: StreamContext,
  groups: readonly GroupId[],
  options: CommandOptions,
): MergedFeed<CommandInfo> {
  const { everyMs } = options;
  const after = startPointOf(options.after);
  const filter = () => {
    if (everyMs === undefined) return new Commands(context, null);
    return new Commands(context, new Periods(everyMs * 1_000, lastBefore(context, groups, after)));
  };
  // Which command is the first of a period, and how many were skipped, depends on where the stream began.
  const joinable = everyMs === undefined ? context.sources.commands : null;
  return openMerged(context, { groups, after, filter, joinable }, options);
}

/** The last command before the stream begins, as far as this node knows. */
function lastBefore({ replicas }: StreamContext, groups: readonly GroupId[], after: StartPoint): Position {
  if (after !== "now") return after ?? start;
  const positions = groups.map((id) => replicas.messages(id).replica.applied);
  return positions.reduce((last, position) => comparePositions(position, last) > 0 ? position : last);
}

class Commands implements Filter<CommandInfo> {
  readonly #context: StreamContext;
  /** Null if every command is emitted. */
  readonly #periods: Periods | null;
  readonly #queue: CommandInfo[] = [];

  constructor(context: StreamContext, periods: Periods | null) {
    this.#context = context;
    this.#periods = periods;
  }

  /** Requests commands in large batches, because each request is a step of the core. */
  room(asked: number): number {
    const { summaries } = this.#context.limits;
    const room = summaries - this.#queue.length - asked;
    return room * 4 >= summaries ? room : 0;
  }

  get isEmpty(): boolean {
    return this.#queue.length === 0;
  }

  take(): CommandInfo | null {
    return this.#queue.shift() ?? null;
  }

  /** Summaries are small, so they are limited by count only. */
  sizeOf(): number {
    return 0;
  }

  pass(delivery: Delivery): void {
    const periods = this.#periods;
    if (periods?.skips(delivery) === true) return;
    const { order, groups } = this.#context.orderer.topology;
    const nameOf = (id: GroupId): string => groups.find((group) => group.id === id)?.name ?? String(id);
    const group = nameOf(delivery.group);
    const otherParts = delivery.siblings && new Map<number, Summary[]>();
    for (const { entry } of delivery.siblings ?? []) {
      eachDelivered({ ...delivery, entry }, order, ({ major }, bytes, at, end) => {
        const part = summarize(bytes, at, end, nameOf);
        if (part !== null) otherParts!.set(major, [...otherParts!.get(major) ?? [], part]);
      });
    }
    eachDelivered(delivery, order, (position, bytes, at, end) => {
      if (periods?.omits(position) === true) return;
      const own = summarize(bytes, at, end, nameOf);
      // A command that is never shown must not use up the period, or groups sampled separately would disagree.
      if (own === null) return;
      periods?.begins(position);
      const summary = otherParts?.get(position.major)?.reduce(joinSummaries, own) ?? own;
      const { kind, ...facts } = summary;
      const skipped = periods === null ? {} : { skipped: periods.countSkipped() };
      this.#queue.push(
        { kind, position: formatPosition(position), group, ...facts, ...skipped } as CommandInfo,
      );
    });
  }

  resumeFrom(position: Position): Position {
    return this.#periods?.resumeFrom(position) ?? position;
  }
}

/** Chooses the first command of each period, and counts the others. */
export class Periods {
  readonly #micros: number;
  /** The period whose first command has been emitted, or preceded the stream. */
  #emitted: number;
  #skipped = 0;

  constructor(micros: number, last: Position) {
    this.#micros = micros;
    this.#emitted = last.major === 0 ? -1 : this.#of(last.major);
  }

  #of(stamp: number): number {
    return Math.floor(stamp / this.#micros);
  }

  /** Whether the whole delivery can be skipped. It parses no command, so it is cheap on a busy node. */
  skips({ entry, from, to, repeated }: Delivery): boolean {
    if (repeated !== null || this.#of(entry.stamp + to - 1) !== this.#emitted) return false;
    this.#skipped += to - from;
    return true;
  }

  /** Whether the command's period has had its sample. If so, the command is counted as skipped. */
  omits({ major }: Position): boolean {
    if (this.#of(major) !== this.#emitted) return false;
    this.#skipped++;
    return true;
  }

  /** Whether this is the first command of its period. */
  begins(position: Position): boolean {
    if (this.omits(position)) return false;
    this.#emitted = this.#of(position.major);
    return true;
  }

  skip(commands: number): void {
    this.#skipped += commands;
  }

  /** How many commands were skipped since the last call. */
  countSkipped(): number {
    const skipped = this.#skipped;
    this.#skipped = 0;
    return skipped;
  }

  /**
   * A resumed stream assumes that the first command of its starting period was emitted. If the period has had
   * none yet, the reader must resume from the previous one.
   */
  resumeFrom(position: Position): Position {
    const period = this.#of(position.major);
    if (period === this.#emitted) return position;
    return period === 0 ? start : { major: period * this.#micros - 1, group: 65_535, minor: 255 };
  }
}
