/**
 * Merges the streams of several groups by position, each from the nearest replica of its group. An event is emitted once
 * every other group has passed its position. A group that has nothing to send is asked to report that, so idle streams cause
 * no traffic. A stream that breaks is resumed at another replica, after the last position that it has passed.
 */
import { CarillonError } from "../../core/errors.ts";
import type { GroupId } from "../../core/ids.ts";
import { groupName, hasGroup } from "../../core/topology.ts";
import type { Version } from "../api.ts";
import { sleep } from "../call/activities.ts";
import type { Context } from "../call/context.ts";
import { isTransient, type PeerConnection } from "../call/peers/peers.ts";
import { boundary, latestOf } from "../call/peers/positions.ts";
import type { Feed } from "./feed.ts";
import type { Notice } from "./source.ts";

/** What one group's stream consists of. Its reader sends positions, and gets `caught-up` once the group has passed them. */
export type GroupItem<E> =
  /** All events of one position, and their approximate size. */
  | {
    readonly kind: "events";
    readonly position: Version;
    readonly events: readonly E[];
    readonly bytes: number;
  }
  /** The first item of a stream that begins now. */
  | { readonly kind: "begun"; readonly position: Version }
  | { readonly kind: "caught-up"; readonly position: Version };

type Batch<E> = Extract<GroupItem<E>, { kind: "events" }>;

/** Where a stream begins: after a position, with the oldest event, or now. */
export type After = Version | "start" | undefined;

export interface GatheringOptions<E> {
  readonly groups: readonly GroupId[];
  readonly open: (
    group: GroupId,
    after: After,
    signal: AbortSignal,
  ) => Promise<PeerConnection<GroupItem<E>, Version>>;
  /** Turns the events that the groups have at one position into those to emit. */
  readonly combine: (events: readonly E[]) => readonly E[];
  /** Watches repeat `caught-up`. The other streams emit it once, and report stalls. */
  readonly isWatch: boolean;
  /** Called with a position to resume from, once a stream that begins now has begun in all groups. */
  readonly onBegin?: (position: Version) => void;
}

/** While the merge waits for one group, this much is read ahead from each of the others. */
const bufferedBatchesMax = 4_096;
const bufferedBytesMax = 1 << 20;
const retryMsMax = 500;

class Member<E> {
  readonly group: GroupId;
  readonly queue: Batch<E>[] = [];
  bytes = 0;
  /** All events up to here have arrived; "" if that is not known of any position. */
  passed: Version = "";
  /** Null until the current connection has caught up. */
  connection: PeerConnection<GroupItem<E>, Version> | null = null;
  /** The position that the connection has been asked to pass, and has not yet. */
  asked: Version | null = null;
  hasCaughtUp = false;
  /** Resumes reading from the connection. */
  resume: () => void = () => {};

  constructor(group: GroupId) {
    this.group = group;
  }
}

export class Gathering<E> {
  readonly #context: Context;
  readonly #feed: Pick<Feed<unknown>, "wake" | "fail" | "hasPendingRead">;
  readonly #options: GatheringOptions<E>;
  readonly #members: readonly Member<E>[];
  readonly #stop = new AbortController();
  /** In reverse order. */
  #ready: (E | Notice)[] = [];
  #emitted: Version = "";
  /** The position of the next `caught-up`. Later requests collect in `#wanted`, so that they cannot postpone it. */
  #due: Version | null = null;
  #wanted: Version | null = null;
  /** Where the groups have begun, until the stream has. */
  #begun: Version[] | null = null;
  /** The reader waits for an event. */
  #isWaiting = false;
  #cancelStall: (() => void) | null = null;

  constructor(
    context: Context,
    feed: Pick<Feed<unknown>, "wake" | "fail" | "hasPendingRead">,
    options: GatheringOptions<E>,
  ) {
    this.#context = context;
    this.#feed = feed;
    this.#options = options;
    this.#members = options.groups.map((group) => new Member(group));
  }

  start(after: After): void {
    if (after === undefined) this.#begun = [];
    for (const member of this.#members) {
      if (after !== undefined && after !== "start") member.passed = after;
      this.#follow(member, after).catch((error: unknown) => this.#feed.fail(error));
    }
  }

  stop(): void {
    this.#stop.abort();
    this.#cancelStall?.();
    for (const { resume } of this.#members) resume();
  }

  /** The latest position that a group is known to have passed; "" if there is none. */
  get furthest(): Version {
    return latestOf(this.#members.map(({ passed }) => passed));
  }

  /** Schedules a `caught-up` at this position or later. */
  catchUp(position: Version): void {
    this.#wanted = latestOf([this.#wanted ?? "", position]);
  }

  take(): E | Notice | null {
    while (this.#ready.length === 0 && this.#begun === null && this.#merge());
    this.#isWaiting = this.#ready.length === 0;
    for (const member of this.#members) if (this.#hasRoom(member)) member.resume();
    if (this.#isWaiting) this.#watchForStall();
    return this.#ready.pop() ?? null;
  }

  /** Handles the next position. Returns false if there is none, or a group has not passed it. */
  #merge(): boolean {
    if (this.#due === null && this.#members.every(({ hasCaughtUp }) => hasCaughtUp)) {
      [this.#due, this.#wanted] = [this.#wanted, null];
    }
    const position = this.#next;
    if (position === null) return false;
    const behind = this.#members.filter(({ passed }) => passed < position);
    if (behind.length > 0) {
      for (const member of behind) this.#ask(member);
      return false;
    }
    const batches = this.#members.flatMap((member) => {
      if (member.queue[0]?.position !== position) return [];
      member.bytes -= member.queue[0].bytes;
      return member.queue.shift()!;
    });
    this.#emitted = latestOf([this.#emitted, position]);
    if (batches.length > 0) {
      this.#ready = this.#options.combine(batches.flatMap(({ events }) => events)).toReversed();
    } else [this.#ready, this.#due] = [[{ kind: "caught-up", position: this.#emitted }], null];
    return true;
  }

  /** The position of the next event or `caught-up`. */
  get #next(): Version | null {
    let next = this.#due;
    for (const { queue: [head] } of this.#members) {
      if (head !== undefined && (next === null || head.position < next)) next = head.position;
    }
    return next;
  }

  /** One request covers everything that is buffered, so a busy group costs an idle one a request for each round trip. */
  #ask(member: Member<E>, least: Version = this.#due ?? ""): void {
    if (member.connection === null || member.asked !== null) return;
    const positions = this.#members.map(({ queue }) => queue.at(-1)?.position ?? "");
    member.asked = boundary(this.#context, latestOf([...positions, least]));
    member.connection.send(member.asked);
  }

  #hasRoom({ queue, bytes }: Member<E>): boolean {
    return queue.length === 0 ||
      this.#isWaiting && queue.length < bufferedBatchesMax && bytes < bufferedBytesMax;
  }

  async #follow(member: Member<E>, first: After): Promise<void> {
    const { after, requests, orderer, peers } = this.#context;
    const { signal } = this.#stop;
    for (let retryMs = 0; !signal.aborted; retryMs = Math.min(2 * retryMs + 10, retryMsMax)) {
      const from = member.passed === "" ? first : member.passed;
      const attempt = new AbortController();
      const abort = (): void => attempt.abort();
      signal.addEventListener("abort", abort);
      try {
        const connection = await this.#options.open(member.group, from, attempt.signal);
        for await (const item of connection) {
          if (signal.aborted) return;
          this.#accept(member, connection, item);
          if (member.connection !== null) retryMs = 0;
          this.#feed.wake();
          while (!this.#hasRoom(member) && !signal.aborted) {
            await new Promise<void>((resolve) => member.resume = resolve);
          }
        }
      } catch (error) {
        if (signal.aborted) return;
        // Only a replica can tell where "now" is. After that, the stream waits for the group.
        const hasBegun = member.passed !== "" || first !== undefined;
        if (!isTransient(error) || !hasBegun || requests.closed) throw error;
        // Other errors leave open whether all nodes are upgraded.
        if (error.code === "unreachable" && !peers.isReady) throw error;
      } finally {
        signal.removeEventListener("abort", abort);
        abort();
      }
      if (!hasGroup(orderer.topology, member.group)) {
        throw new CarillonError(
          "not-found",
          "Cannot continue this stream: one of its groups has been removed",
        );
      }
      [member.connection, member.asked] = [null, null];
      this.#feed.wake();
      await sleep(after, retryMs, signal);
    }
  }

  #accept(member: Member<E>, connection: Member<E>["connection"], item: GroupItem<E>): void {
    const { position } = item;
    if (item.kind === "events") {
      member.queue.push(item);
      member.bytes += item.bytes;
    } else if (item.kind === "caught-up") {
      // A watch reports a position unasked when older ones are about to become too old to resume from.
      if (!member.hasCaughtUp || this.#options.isWatch && position !== member.asked) this.catchUp(position);
      [member.connection, member.hasCaughtUp] = [connection, true];
      if (member.asked !== null && position >= member.asked) member.asked = null;
    } else this.#begun?.push(position);
    if (position > member.passed) member.passed = position;
    if (this.#begun?.length === this.#members.length) this.#begin(latestOf(this.#begun));
  }

  /**
   * Groups begin at different positions. The stream begins after the latest, or it would have gaps. All groups must have
   * passed that first, so that it has everything that is sent from then on.
   */
  #begin(position: Version): void {
    for (const member of this.#members) {
      while (member.queue.length > 0 && member.queue[0]!.position <= position) {
        member.bytes -= member.queue.shift()!.bytes;
      }
      if (this.#hasRoom(member)) member.resume();
      if (member.passed < position) this.#ask(member, position);
    }
    if (this.#members.some(({ passed }) => passed < position)) return;
    this.#begun = null;
    this.#emitted = position;
    this.#options.onBegin?.(position);
  }

  /** The group that the merge waits for; undefined if there is merely nothing to emit. */
  get #awaited(): Member<E> | undefined {
    const next = this.#next ?? "";
    return this.#members.find(({ passed }) => passed < next) ??
      this.#members.find(({ connection, queue }) => connection === null && queue.length === 0);
  }

  #watchForStall(waitedMs = 0): void {
    if (this.#options.isWatch || this.#cancelStall !== null || this.#stop.signal.aborted) return;
    const member = this.#awaited;
    if (member === undefined) return;
    const { after, limits: { stalledMs }, orderer } = this.#context;
    const { passed } = member;
    this.#cancelStall = after(stalledMs, () => {
      this.#cancelStall = null;
      if (!this.#feed.hasPendingRead) return;
      if (this.#awaited !== member || member.passed !== passed) return this.#watchForStall();
      const forMs = waitedMs + stalledMs;
      this.#watchForStall(forMs);
      this.#ready.push({ kind: "stalled", group: groupName(orderer.topology, member.group), forMs });
      this.#feed.wake();
    });
  }
}
