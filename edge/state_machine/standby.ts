/**
 * Waits until an interrupted replica can continue. The replica needs a state that already includes the commands that it
 * cannot apply, and no replica of a higher version may be running. The timeouts here only decide which replica acts. A
 * wrong guess is safe, because the first recorded result of each command is final.
 */
import { mark } from "../../core/mark.ts";
import { sleep } from "../../services/call/activities.ts";
import { appendNote, type Context, persistently, postNotice } from "./context.ts";
import { lacksRules, type Obstacle, unreadableState } from "./failures.ts";
import { isNatural } from "./notes.ts";
import { type Completed, lastCompleted } from "./outcomes.ts";
import { type Notice, parseObject } from "./records.ts";
import { type Latest, readLatest } from "./snapshots.ts";
import type { Cursor, Origin } from "./start.ts";
import { hasRules } from "./versions.ts";

const [pollMsMin, pollMsMax] = [20, 1_000];
/**
 * If records have waited for `takeoverMs` without progress, the other replicas are presumed dead. `blockedTakeoverMs`
 * applies instead if one has reported that it waits for an exchange.
 */
const [takeoverMs, blockedTakeoverMs] = [3_000, 30_000];
/** A replica that has diverged waits this much longer for a snapshot before it stops. */
const disagreementMs = 10_000;
const [askEveryMsMin, askEveryMsMax] = [1_000, 60_000];
/** How long old replicas that still make progress get to act on a handover request, before the wait is reported. */
const handoverMsMax = 30_000;
const reportEveryMs = 60_000;

/** The ends of a partition's logs. */
interface View {
  readonly latest: Latest;
  /** The offset of the first record without a result. */
  readonly open: number;
  readonly hasBacklog: boolean;
  /** How long the other replicas may show no progress before they are presumed dead. */
  readonly waitMs: number;
}

export class Standby {
  readonly #context: Context;
  readonly #own: Cursor | null;
  #obstacle: Obstacle;
  /** The last completed command before `#scanned`. */
  #last: Completed | null = null;
  #scanned = 0;
  /** When another replica last showed any activity, and when one last appended to the snapshot log. */
  #activeAtMs: number;
  #writtenAtMs: number;
  #seen = { snapshots: -1, notices: -1, hasBacklog: false };
  #asked = { offset: -1, nextAtMs: 0, everyMs: askEveryMsMin };
  #reportAtMs = 0;

  /**
   * `own` is the cursor of the machine's state, if no command is half applied and the state agrees with the recorded
   * results.
   */
  constructor(context: Context, obstacle: Obstacle, own: Cursor | null) {
    this.#context = context;
    this.#obstacle = obstacle;
    this.#own = own;
    this.#activeAtMs = this.#writtenAtMs = context.platform.clock.mono();
  }

  /**
   * Resolves to where the replica should load its state from. Throws the obstacle's error if no other replica resolves
   * it in time.
   */
  async wait(): Promise<Origin> {
    const { platform: { clock }, signal } = this.#context;
    for (let pollMs = pollMsMin;; pollMs = Math.min(1.5 * pollMs, pollMsMax)) {
      const origin = await this.#decide(await this.#poll());
      if (origin !== null) return origin;
      await sleep(clock.after, pollMs, signal);
    }
  }

  async #poll(): Promise<View> {
    const context = this.#context;
    const { logs, version } = context;
    const [latest, { next: open }, commands, notices] = await Promise.all([
      readLatest(context),
      persistently(context, (options) => logs.results.info(options)),
      persistently(context, (options) => logs.commands.info(options)),
      persistently(context, (options) => logs.notices.read({ ...options, from: "tail-5" })),
    ]);
    // The result log is shorter than before, so it was rolled back. That removes the obstacle. It may also have lost
    // commands that this state includes, which the next `start` checks.
    if (open < Math.max(this.#scanned, this.#obstacle.at)) {
      [this.#obstacle, this.#last, this.#scanned] = [{ at: -1, version }, null, 0];
    }
    const signs = notices.records.map((record) => ({
      ...parseObject(record.text()) as Partial<Notice>,
      at: record.offset,
    }));
    const isRestoring = signs.some((sign) =>
      sign.at >= this.#seen.notices && sign.reason === "restoring" && (sign.version ?? 0) > version
    );
    const hasBacklog = commands.next > open;
    const isWritten = latest.next !== this.#seen.snapshots;
    const now = context.platform.clock.mono();
    if (isWritten) this.#writtenAtMs = now;
    if (isWritten || isRestoring || open > this.#scanned || !this.#seen.hasBacklog) this.#activeAtMs = now;
    this.#seen = { snapshots: latest.next, notices: notices.next, hasBacklog };
    this.#last = await lastCompleted(context, this.#scanned, open) ?? this.#last;
    this.#scanned = open;
    // The command whose exchanges this replica could not repeat now has a result, which tells a replay the version to
    // use.
    if (this.#obstacle.isOpen && open > this.#obstacle.at) this.#obstacle = { at: -1, version };
    const isBlocked =
      signs.findLast(({ reason, offset }) => offset === open && reason !== "version")?.reason === "exchange";
    const { offset: completed = -1, version: rules } = this.#last ?? {};
    const graces = signs.filter(({ offset = -1 }) => offset > completed && (rules ?? 0) <= version).map((
      { graceMs },
    ) => graceMs).filter(isNatural);
    return {
      latest,
      open,
      hasBacklog,
      waitMs: Math.max(isBlocked ? blockedTakeoverMs : takeoverMs, ...graces),
    };
  }

  async #decide(view: View): Promise<Origin | null> {
    const { version, platform: { clock } } = this.#context;
    const { at, error, isPassive = false } = this.#obstacle;
    const { complete, accepted } = view.latest;
    const [own, last] = [this.#own, this.#last];
    const isReadable = (complete?.progress.readableFrom ?? 0) <= version;
    const isAccepted = accepted?.version === version && (at >= 0 || !isReadable) &&
      at < accepted.until + Number(accepted.force);
    if (isAccepted && (own ?? complete) !== null) return { own, hasWaited: true, takesOver: true };

    const current = (last !== null && last.offset > at ? last.version : null) ?? this.#obstacle.version;
    const canReplay = !isPassive && hasRules(this.#context, current);
    const suffices = (next: number): boolean => next > at && (canReplay || next > (last?.offset ?? -1));
    const hasState = own !== null && suffices(own.next);
    const defers = isPassive || current > version;
    const { waitMs } = view;
    if (defers && !(view.hasBacklog && clock.mono() - this.#activeAtMs >= waitMs)) {
      if (isPassive) await this.#report(view, current);
      return null;
    }
    if (hasState || complete !== null && isReadable && suffices(complete.progress.next)) {
      MARK: mark?.("state machine: a lower version takes over", current > version);
      return { own: hasState ? own : null, hasWaited: true, takesOver: current > version };
    }

    await this.#ask(view, current);
    const waitedMs = clock.mono() - (defers ? this.#activeAtMs : this.#writtenAtMs);
    if (error !== undefined && waitedMs >= waitMs + disagreementMs) throw error;
    const isOverdue = clock.mono() - this.#activeAtMs >= waitMs || waitedMs >= handoverMsMax;
    if (error === undefined && isOverdue) await this.#report(view, current);
    return null;
  }

  /**
   * Requests a handover or a snapshot. It asks again only after a replica has passed the last request, so that the log
   * of a stopped partition does not grow.
   */
  async #ask({ open }: View, current: number): Promise<void> {
    const { version, platform: { clock } } = this.#context;
    const { offset, nextAtMs, everyMs } = this.#asked;
    if (open <= offset || clock.mono() < nextAtMs) return;
    const note = current < version && !hasRules(this.#context, current)
      ? { note: "handover", version } as const
      : { note: "snapshot", next: Math.max(this.#obstacle.at + 1, open) } as const;
    this.#asked = {
      offset: await appendNote(this.#context, note),
      nextAtMs: clock.mono() + everyMs,
      everyMs: Math.min(2 * everyMs, askEveryMsMax),
    };
  }

  async #report({ open, latest }: View, current: number): Promise<void> {
    const context = this.#context;
    const now = context.platform.clock.mono();
    if (now < this.#reportAtMs) return;
    this.#reportAtMs = now + reportEveryMs;
    const { version: writer = 0, progress } = latest.complete ?? {};
    // The snapshot has every completed command, and only its `readableFrom` excludes this version. Accepting it would
    // replay nothing, so the error gives different advice.
    const lacksOnlyConsent = (progress?.readableFrom ?? 0) > context.version &&
      progress!.next > (this.#last?.offset ?? -1);
    const needs = lacksOnlyConsent ? writer : hasRules(context, current) ? this.#obstacle.version : current;
    const error = this.#obstacle.error ?? (lacksOnlyConsent ? unreadableState : lacksRules)(context, needs);
    const cause = this.#obstacle.error === undefined
      ? { reason: "version", needs } as const
      : { reason: "diverged" } as const;
    context.report(error);
    await postNotice(context, { offset: open, message: error.message, ...cause });
  }
}
