/** Streams of deliveries and commands whose groups are on other nodes: the reading side, and the serving side. */
import { CarillonError } from "../../core/errors.ts";
import type { GroupId } from "../../core/ids.ts";
import { formatPosition, start } from "../../core/position.ts";
import type { Version } from "../api.ts";
import type { Context } from "../call/context.ts";
import { parseAfter } from "../call/parse.ts";
import type { Served } from "../call/peers/operations.ts";
import { Feed } from "./feed.ts";
import { type After, Gathering, type GatheringOptions, type GroupItem } from "./gathering.ts";
import { type MergedFeed, type MergedOptions, startPointOf } from "./merged.ts";
import type { Notice, Positioned } from "./source.ts";

/** Whether a stream of these groups needs other nodes. */
export function needsGathering({ peers }: Context, groups: readonly GroupId[]): boolean {
  return peers.isNeeded && !groups.every((group) => peers.has(group));
}

export interface GatheredOptions<E> extends Pick<GatheringOptions<E>, "groups" | "open" | "combine"> {
  /** See `Filter.resumeFrom`. */
  readonly resumeFrom?: (position: Version) => Version;
}

/** Like `openMerged`. Without `after`, `onBegin` is called once every group has responded. */
export function openGathered<E extends Positioned & { readonly kind: string }>(
  context: Context,
  { resumeFrom, ...source }: GatheredOptions<E>,
  { after, signal, onBegin = () => {} }: MergedOptions = {},
): Feed<E | Notice> {
  if (context.requests.closed) {
    throw new CarillonError("closed", "Cannot stream deliveries: this node is closed");
  }
  const from = startPointOf(after);
  let gathering: Gathering<E> | null = null;
  const take = (): E | Notice | null => {
    const event = gathering!.take();
    return event?.kind === "caught-up" && resumeFrom !== undefined
      ? { kind: "caught-up", position: resumeFrom((event as Positioned).position) }
      : event;
  };
  const feed = new Feed({ take, stop: () => gathering?.stop() }, context.feeds, signal);
  if (signal?.aborted) return feed;
  gathering = new Gathering(context, feed, { ...source, isWatch: false, onBegin: feed.guard(onBegin) });
  gathering.start(after);
  if (from !== "now") feed.guard(onBegin)(formatPosition(from ?? start));
  return feed;
}

/** Serves the local stream of one group. */
export function servedGroup<E extends Positioned & { readonly kind: string }>(
  after: After,
  signal: AbortSignal,
  open: (options: MergedOptions) => MergedFeed<E>,
  sizeOf: (event: E) => number,
): Served<GroupItem<E>, Version> {
  let begun: Version | null = null;
  const feed = open(
    after === undefined ? { signal, onBegin: (position) => begun = position } : { signal, after },
  );
  async function* items(): AsyncGenerator<GroupItem<E>> {
    if (begun !== null) yield { kind: "begun", position: begun };
    for await (const event of feed) {
      // The reader detects stalls itself.
      if (event.kind === "stalled") continue;
      const { position } = event as Positioned;
      if (event.kind === "caught-up") yield { kind: "caught-up", position };
      else yield { kind: "events", position, events: [event as E], bytes: sizeOf(event as E) };
    }
  }
  return { items: items(), receive: (position) => feed.advance(parseAfter(position)) };
}
