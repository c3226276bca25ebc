/**
 * The one reader of a node that follows all of etcd's keys, while there are watchers (docs/design/adapters.md). It hands each event to
 * the watchers that are in step, and never waits for a client.
 */
import { hasCode } from "../../../util/errors.ts";
import { sleep } from "../../../util/timer.ts";
import { whenAvailable } from "../waiting.ts";
import { Call, type Facade } from "./call.ts";
import { linearizable, Snapshot } from "./snapshot.ts";
import { type Indexed, WatcherIndex } from "./watch_index.ts";
import { type Batch, covers, type Event, EventReader, type Mark, nextTick } from "./watch_reader.ts";

export interface Follower<W> {
  /** The watcher's events of the next revision. `WatchFeed.reached` is still before them. */
  offer(watcher: W, batch: Batch, events: readonly Event[]): void;
  /** The feed skips from `reached` to this mark, so the watcher has to read what lies between by itself. */
  skip(watcher: W, to: Mark): void;
  /** The revisions before this one are void. */
  jump(watcher: W, revision: number): void;
  fail(error: unknown): void;
}

export interface Fed extends Indexed {
  readonly stream: Follower<Fed>;
}

interface Run {
  readonly stop: AbortController;
  reader: EventReader;
  reached: Mark;
  /** It ends all streams, after which the next watcher starts another run. */
  failure?: { readonly error: unknown };
}

/** After this many watchers, the node's other work gets a turn. */
const offersPerTick = 8_192;
const restartMs = 50;

const feeds = new WeakMap<Facade, WatchFeed>();

export class WatchFeed {
  readonly #facade: Facade;
  readonly #watchers = new WatcherIndex<Fed>();
  /** Null while there are no watchers. */
  #run: Run | null = null;
  #waiting: { readonly mark: Mark; readonly resolve: () => void }[] = [];

  static of(facade: Facade): WatchFeed {
    if (!feeds.has(facade)) feeds.set(facade, new WatchFeed(facade));
    return feeds.get(facade)!;
  }

  private constructor(facade: Facade) {
    this.#facade = facade;
  }

  /** All events up to here have been offered. Null while there are no watchers. */
  get reached(): Mark | null {
    return this.#run?.reached ?? null;
  }

  /** A watcher that is added now is offered all its events after this, which may be ahead of `reached`. */
  get seen(): Mark | null {
    return this.#run?.reader.seen ?? null;
  }

  /** The first watcher starts the feed at `now`. */
  add(watcher: Fed, now: Mark): void {
    this.#watchers.add(watcher);
    if (this.#run?.failure) watcher.stream.fail(this.#run.failure.error);
    if (this.#run !== null) return;
    const run: Run = this.#run = {
      stop: new AbortController(),
      reader: this.#readerAfter(now),
      reached: now,
    };
    this.#follow(run).catch((error: unknown) => {
      run.failure = { error };
      if (!run.stop.signal.aborted) { for (const { stream } of this.#watchers) stream.fail(error); }
    });
  }

  remove(watcher: Fed): void {
    this.#watchers.remove(watcher);
    if (!this.#watchers.isEmpty) return;
    this.#run!.stop.abort();
    this.#run!.reader.stop();
    this.#run = null;
    this.#release();
  }

  /** Resolves once the feed covers a mark that a read has returned, or has stopped. */
  async reach(mark: Mark): Promise<void> {
    if (this.#run === null || covers(this.#run.reached, mark)) return;
    this.#run.reader.requestProgress();
    await new Promise<void>((resolve) => this.#waiting.push({ mark, resolve }));
  }

  #readerAfter(mark: Mark): EventReader {
    return new EventReader(this.#facade, null, this.#watchers, mark);
  }

  async #follow(run: Run): Promise<void> {
    const facade = this.#facade, { signal } = run.stop;
    for (;;) {
      try {
        let offers = 0;
        for (const batch of await run.reader.take()) {
          if (offers > offersPerTick) offers = await nextTick(facade).then(() => 0);
          this.#reportJump(run, batch);
          if (signal.aborted) return;
          for (const [watchers, events] of this.#watchers.match(batch.events)) {
            offers += watchers.size;
            for (const watcher of watchers) watcher.stream.offer(watcher, batch, events);
          }
          // Watchers keep this, and must not keep the events.
          run.reached = { position: batch.position, revision: batch.revision };
        }
      } catch (error) {
        if (!hasCode(error, "compacted")) throw error;
        await sleep(facade.clock, restartMs);
        const now = await whenAvailable(facade.options.access, signal, async () => {
          await facade.revisions.prepare(new Call(facade, facade.own));
          return await markOf(linearizableSnapshot(facade));
        });
        this.#reportJump(run, now);
        if (signal.aborted) return;
        for (const watcher of this.#watchers) watcher.stream.skip(watcher, now);
        [run.reader, run.reached] = [this.#readerAfter(now), now];
      }
      this.#release();
    }
  }

  #reportJump({ stop, reached }: Run, next: Mark): void {
    const { jumpedTo } = this.#facade.revisions;
    if (stop.signal.aborted || reached.revision >= jumpedTo || jumpedTo > next.revision) return;
    for (const watcher of [...this.#watchers]) watcher.stream.jump(watcher, jumpedTo);
  }

  #release(): void {
    if (this.#waiting.length === 0) return;
    const { reached } = this;
    this.#waiting = this.#waiting.filter(({ mark, resolve }) => {
      const waits = reached !== null && !covers(reached, mark);
      if (!waits) resolve();
      return waits;
    });
  }
}

/** Throws `config` if the keys have been split over groups. */
export function linearizableSnapshot(facade: Facade): Snapshot {
  return new Snapshot(new Call(facade, facade.own), linearizable);
}

export async function markOf(snapshot: Snapshot): Promise<Mark> {
  const { revision } = await snapshot.header();
  return { position: snapshot.position, revision };
}
