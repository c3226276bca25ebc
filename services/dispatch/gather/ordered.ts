/**
 * Streams of deliveries and commands on any node. The core merges the groups if this node has them all (docs/design/ordering.md).
 * Otherwise each comes from its nearest replica.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import { comparePositions, formatPosition, latest, start } from "../../../core/position.ts";
import { groupName, groupsReaching } from "../../../core/topology.ts";
import type { DeliveryEvent, Stall, Version } from "../../api.ts";
import type { Context } from "../../call/context.ts";
import { gateOf } from "../../call/gate.ts";
import { parseGroups } from "../../call/group_names.ts";
import { parseAfter } from "../../call/arguments/parse.ts";
import { peerStream, type Served } from "../../call/peers/operations.ts";
import { trailOf } from "../../call/peers/trail.ts";
import { type Arrived, type Message, openMessages } from "../../multicast/deliveries.ts";
import { type CommandEvent, type CommandOptions, openCommands, Periods } from "../../stream/commands.ts";
import { Feed } from "../../stream/feed.ts";
import { gated } from "../../stream/gated.ts";
import { type Handover, type MergedFeed, type MergedOptions, startPointOf } from "../../stream/merged.ts";
import { Merger } from "../../stream/merger.ts";
import { setRoom } from "../../call/memory/stream_room.ts";
import type { StreamContext } from "../../stream/shared.ts";
import type { Notice, Positioned } from "../../stream/source.ts";
import type { Stalled } from "../../stream/stalls.ts";
import { joinSummaries } from "../../summary.ts";
import {
  type GroupItem,
  type GroupReply,
  type GroupRequest,
  isReadHere,
  type RemoteOptions,
  RemoteSource,
  repliesOf,
} from "./remote_source.ts";

/** The messages that are sent to some groups, or to groups that span them. */
export function deliveries(
  context: StreamContext,
  names: readonly string[],
  options: MergedOptions = {},
): Feed<DeliveryEvent> {
  const gate = gateOf(context);
  if (!gate.isOpen) return gated(context, gate, options.signal, () => deliveries(context, names, options));
  const wanted = parseGroups(context, names).map(({ id }) => id);
  const groups = [...new Set(wanted.flatMap((id) => groupsReaching(context.orderer.topology, id)))];
  const gathering: Gathering<Message, Addressed> = {
    what: () => "stream deliveries",
    groups,
    stream: messagesStream,
    args: { addressed: groups, takesLaterStart: true },
    // A message to several groups is in each of them.
    combine: (messages) => messages.slice(0, 1),
  };
  if (!groups.every((id) => isReadHere(context, id))) return new Gathered(context, options, gathering).feed;
  return openMessages(context, groups, groups, options, (handover) => {
    MARK: mark?.("deliveries: leave a lagging replica");
    new Gathered(context, { after: handover.after }, gathering, handover);
  });
}

/** `names`: the groups that order the commands; empty for all that this node replicates, or all if it has none. */
export function commands(
  context: StreamContext,
  names: readonly string[],
  options: CommandOptions = {},
): Feed<CommandEvent> {
  const gate = gateOf(context);
  if (!gate.isOpen) return gated(context, gate, options.signal, () => commands(context, names, options));
  const { peers, orderer: { topology } } = context;
  const own = topology.groups.filter(({ id }) => peers.has(id));
  const named = names.length > 0 ? parseGroups(context, names) : own.length > 0 ? own : topology.groups;
  const groups = named.map(({ id }) => id);
  const { everyMs } = options;
  if (everyMs !== undefined && topology.order.merge !== "ts") {
    throw new CarillonError(
      "bad-request",
      'Cannot sample commands by time: with the merge "rr", positions have no timestamps',
    );
  }
  if (groups.every((id) => isReadHere(context, id))) return openCommands(context, groups, options);
  const from = startPointOf(options.after);
  // Each group samples its own commands, so skipped ones may be counted in a later event than on a node with all groups.
  const periods = everyMs === undefined
    ? null
    : new Periods(everyMs * 1_000, from === "now" ? start : from ?? start);
  return new Gathered(context, options, {
    what: () => "stream commands",
    groups,
    stream: commandsStream,
    args: { everyMs },
    combine(commands) {
      // Each group of a multi-group command has its part.
      const distinct = Array.from(
        new Set(commands.map(({ kind }) => kind)),
        (kind) => commands.filter((one) => one.kind === kind).reduce(joinSummaries),
      );
      if (periods === null) return distinct;
      for (const { skipped = 0 } of commands) periods.skip(skipped);
      return distinct.flatMap((command) =>
        periods.begins(parseAfter(command.position)) ? [{ ...command, skipped: periods.countSkipped() }] : []
      );
    },
    ...periods && { resumeFrom: (position) => formatPosition(periods.resumeFrom(parseAfter(position))) },
  }).feed;
}

type Event = Positioned & { readonly kind: string };

interface Gathering<E, Args> extends Pick<RemoteOptions<E, Args>, "what" | "stream" | "args"> {
  readonly groups: readonly GroupId[];
  /** Turns the events that the groups have at one position into those to emit. */
  readonly combine: (events: readonly E[]) => readonly E[];
  /** See `Filter.resumeFrom`. */
  readonly resumeFrom?: (position: Version) => Version;
}

/** Like `openMerged`. Without `after`, `onBegin` is called once every group has responded. */
class Gathered<E extends Event, Args> {
  readonly feed: Feed<E | Notice>;
  readonly #context: Context;
  readonly #gathering: Gathering<E, Args>;
  readonly #merger: Merger<E>;
  readonly #sources: readonly RemoteSource<E, Args>[] = [];
  /** Null once the stream has begun. */
  #onBegin: ((position: Version) => void) | null = null;
  /** In reverse order. */
  #ready: (E | Notice)[] = [];
  #cancelStall: (() => void) | null = null;
  /** The reader has got its `caught-up` from the source that this one replaces. */
  readonly #hasCaughtUp: boolean;
  /** The stream is from the oldest event, and has emitted none. */
  #mayBeginAgain = false;

  constructor(
    context: Context,
    options: MergedOptions,
    gathering: Gathering<E, Args>,
    handover?: Handover<E>,
  ) {
    if (context.requests.closed) {
      throw new CarillonError("closed", "Cannot stream deliveries: this node is closed");
    }
    const { after, signal, onBegin = () => {} } = options;
    const { what, groups, stream, args } = gathering;
    const from = startPointOf(after);
    const first = from === "now" ? start : from ?? start;
    const merger = this.#merger = new Merger(first);
    this.#context = context;
    this.#gathering = gathering;
    const stop = (): void => {
      merger.stop();
      this.#cancelStall?.();
    };
    const source = { take: () => this.#take(), stop };
    const feed = this.feed = handover?.feed ?? new Feed(source, context.feeds, signal);
    handover?.feed.replace(source);
    this.#hasCaughtUp = handover?.hasCaughtUp ?? false;
    if (feed.hasEnded) return;
    const trail = groups.length === 1 ? trailOf(options) : undefined;
    const wake = feed.guard(() => {
      if (this.#onBegin !== null) this.#begin();
      feed.wake();
    });
    const onStalled = (stall: Stall): void => this.#stall(stall);
    const remote = {
      merger,
      after,
      stream,
      args,
      what,
      trail,
      repeatsCaughtUp: false,
      onStalled,
      room: feed.room,
    };
    this.#sources = groups.map((group, index) => {
      const fail = feed.guard((error: unknown) => this.#fail(this.#sources[index]!, error));
      return new RemoteSource(context, group, { ...remote, reader: { wake, fail } });
    });
    merger.sources.push(...this.#sources);
    if (from === "now") this.#onBegin = onBegin;
    else feed.guard(onBegin)(formatPosition(first));
    if (from === null) this.#onBegin = () => {};
    this.#mayBeginAgain = from === null;
    // The reader may be waiting, and must be told if a group does not respond.
    if (handover !== undefined) feed.wake();
  }

  /**
   * Groups begin at different positions. The stream begins after the latest, or it would have gaps. All groups must have
   * passed that first, so that it has everything that is sent from then on.
   */
  #begin(): void {
    const sources = this.#sources;
    if (sources.some(({ begun }) => begun === null)) return;
    const position = sources.map(({ begun }) => begun!).reduce(latest);
    for (const source of sources) {
      while (source.head !== null && comparePositions(source.head, position) <= 0) source.take();
    }
    const behind = sources.filter(({ passed }) => comparePositions(passed, position) < 0);
    for (const source of behind) source.ask(position);
    if (behind.length > 0) return;
    const onBegin = this.#onBegin!;
    this.#onBegin = null;
    this.#merger.catchUp(position);
    onBegin(formatPosition(position));
  }

  /** While the stream waited for another group, this one may have evicted the events with which it began. */
  #fail({ begun }: RemoteSource<E, Args>, error: unknown): void {
    const { feed } = this;
    const isOvertaken = begun !== null && error instanceof CarillonError && error.code === "compacted";
    if (!isOvertaken || !this.#mayBeginAgain || feed.hasEnded) return feed.fail(error);
    new Gathered(this.#context, { after: "start" }, this.#gathering, {
      feed,
      after: "start",
      hasCaughtUp: false,
    });
  }

  #take(): E | Notice | null {
    const merger = this.#merger;
    const { combine, resumeFrom = (position) => position } = this.#gathering;
    while (this.#ready.length === 0) {
      const event = this.#onBegin === null ? merger.take() : null;
      if (event === null) {
        this.#watchForStall();
        return null;
      }
      this.#mayBeginAgain = false;
      if (event.kind === "caught-up" && this.#hasCaughtUp) continue;
      if (event.kind === "caught-up") return { kind: "caught-up", position: resumeFrom(event.position) };
      const events = [event as E];
      while (merger.continues) events.push(merger.take() as E);
      this.#ready = combine(events).toReversed();
    }
    return this.#ready.pop()!;
  }

  /** The group that the merger waits for; undefined if there is merely nothing to emit. */
  get #awaited(): RemoteSource<E, Args> | undefined {
    const next = this.#merger.next ?? start;
    return this.#sources.find(({ passed }) => comparePositions(passed, next) < 0) ??
      this.#sources.find(({ isConnected, head }) => !isConnected && head === null);
  }

  #watchForStall(waitedMs = 0): void {
    const source = this.#cancelStall === null ? this.#awaited : undefined;
    if (source === undefined) return;
    const { after, limits: { stalledMs }, orderer } = this.#context;
    const { passed } = source;
    this.#cancelStall = after(stalledMs, () => {
      this.#cancelStall = null;
      if (!this.feed.hasPendingRead) return;
      if (this.#awaited !== source || source.passed !== passed) return this.#watchForStall();
      const forMs = waitedMs + stalledMs;
      this.#watchForStall(forMs);
      if (!source.isStalled) this.#stall({ group: groupName(orderer.topology, source.group), forMs });
    });
  }

  #stall({ group, forMs }: Stall): void {
    if (!this.feed.hasPendingRead) return;
    this.#ready.push({ kind: "stalled", group, forMs });
    this.feed.wake();
  }
}

interface Addressed {
  readonly addressed: readonly GroupId[];
  /** Without it, 0.5.0 refuses `"start"` if it has evicted messages. */
  readonly takesLaterStart: true;
}

const messagesStream = peerStream(
  "messages",
  (context, request: GroupRequest & Addressed, signal) => {
    const { group, addressed } = request;
    setRoom(signal, context.keySpace.streamRoom?.(signal));
    return served(
      request,
      (options) =>
        openMessages(context as StreamContext, [group], addressed, { ...options, signal }, sendAway),
      (message) => (message as Arrived).byteLength,
    );
  },
);

/** The reader's node resumes at another replica. */
function sendAway({ feed }: Handover<Message>): void {
  feed.fail(
    new CarillonError("joining", "Cannot continue this stream: its replica lags", { retryable: true }),
  );
}

const commandsStream = peerStream(
  "commands",
  (context, { everyMs, ...request }: GroupRequest & { everyMs: number | undefined }, signal) =>
    served(
      request,
      (options) =>
        openCommands(context as StreamContext, [request.group], {
          ...options,
          signal,
          ...everyMs !== undefined && { everyMs },
        }),
      () => 0,
    ),
);

/** Serves the local stream of one group. */
function served<E extends Event>(
  request: GroupRequest,
  open: (options: MergedOptions) => MergedFeed<E>,
  sizeOf: (event: E) => number,
): Served<GroupReply<E>, Version> {
  const { after, takesStalls } = request;
  const begun = Promise.withResolvers<Version>();
  const feed = open(after === undefined ? { onBegin: begun.resolve } : { after });
  async function* items(): AsyncGenerator<GroupReply<E>> {
    if (after === undefined && !feed.hasEnded) yield { kind: "begun", position: await begun.promise };
    let mayBeginLater = after === "start";
    const listOf = (items: GroupItem<E>[]): GroupItem<E>[] => {
      if (!mayBeginLater || items.every(({ kind }) => kind === "stalled")) return items;
      mayBeginLater = false;
      const position = feed.begunAfter();
      return position === start ? items : [{ kind: "begun", position: formatPosition(position) }, ...items];
    };
    yield* repliesOf<E | Notice, E>(feed, (event) => {
      if (event.kind === "stalled") return takesStalls ? event as Stalled : null;
      const { position } = event as Positioned;
      if (event.kind === "caught-up") return { kind: "caught-up", position };
      return { kind: "events", position, events: [event as E], bytes: sizeOf(event as E) };
    }, listOf);
  }
  return { items: items(), receive: (position) => feed.advance(parseAfter(position)) };
}
