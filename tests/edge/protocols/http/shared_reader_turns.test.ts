/** Shared readers on a clock that the test advances: time slices, merges in the middle of one, and their memory. */
import { expect, test } from "bun:test";
import { Readers } from "../../../../edge/access/readers.ts";
import { SharedReaders, type Source } from "../../../../edge/protocols/http/streams/shared_readers.ts";
import { TimeSlices } from "../../../../edge/protocols/http/streams/time_slices.ts";
import type { Timers } from "../../../../edge/util/timer.ts";
import { roomOf, setRoom } from "../../../../services/call/memory/stream_room.ts";
import { Feed } from "../../../../services/stream/feed.ts";
import { slow } from "../../../harness/slow.ts";

/** A log whose event `n` is the byte `n`, repeated. */
class Scene {
  end = 0;
  eventBytes = 1;
  /** The signals of the open sources. */
  readonly sources = new Map<Feed<number>, AbortSignal>();
  #due: (() => void)[] = [];
  readonly #clock = {
    mono: () => 0,
    after: (ms: number, callback: () => void) => (ms === 0 && this.#due.push(callback), () => {}),
  } as unknown as Timers;
  readonly budget = new Readers(this.#clock);
  readonly #table = new SharedReaders(this.budget, new TimeSlices(this.#clock));

  /** Returns the events that it has got. `pieces`: how many it asks for. */
  follow(from = this.end, pieces = Infinity): { readonly events: number[]; readonly close: () => void } {
    const [ending, room, events] = [new AbortController(), this.budget.open(), [] as number[]];
    setRoom(ending.signal, room);
    const stream = this.#table.follow<number, number>(
      ending.signal,
      { push: () => false },
      (signal, at = from) => this.#open(signal, at),
    );
    const read = (left: number): void =>
      void stream.next().then(({ done, value }) => {
        if (done) return;
        events.push(...new Set<number>(value));
        if (left > 1) read(left - 1);
      });
    read(pieces);
    return { events, close: () => (ending.abort(), room.close()) };
  }

  /** Appends events, and lets the rest of this tick pass. */
  async append(count: number, woken: Iterable<Feed<number>> = this.sources.keys()): Promise<void> {
    this.end += count;
    for (const feed of [...woken]) feed.wake();
    for (let step = 0; step < 5_000; step++) await null;
  }

  async tick(count = 1): Promise<void> {
    while (count-- > 0) {
      for (const callback of this.#due.splice(0)) callback();
      await this.append(0, []);
    }
  }

  #open(signal: AbortSignal, from: number): Source<number, number> {
    let [next, at] = [from, from];
    const take = (): number | null => next < this.end ? next++ : null;
    const feed: Feed<number> = new Feed({ take, stop: () => this.sources.delete(feed) }, new Set(), signal);
    this.sources.set(feed, signal);
    return {
      name: "log",
      next: () => feed.next(),
      poll: () => feed.poll(),
      encode: (event) => new Uint8Array(this.eventBytes).fill((at = event + 1) - 1),
      get at() {
        return at;
      },
      isPastAt: false,
      get place() {
        return String(at).padStart(3, "0");
      },
      isDone: false,
      stop() {},
    };
  }
}

async function crowd(scene: Scene, count: number): Promise<ReturnType<Scene["follow"]>[]> {
  const streams = Array.from({ length: count }, () => scene.follow());
  await scene.append(1);
  await scene.tick(5);
  expect(scene.sources.size).toBe(1);
  return streams;
}

slow.test("a reader serves some of its streams in each tick", async () => {
  const scene = new Scene();
  const streams = await crowd(scene, 600);
  const served = (): number => streams.filter(({ events }) => events.length === 2).length;
  await scene.append(1);
  expect(served()).toBeWithin(200, 301);
  await scene.tick(2);
  expect(served()).toBe(600);
});

test("a reader that is behind stops at the leader's place, and merges", async () => {
  const scene = new Scene();
  const [leader] = await crowd(scene, 1);
  await scene.append(2);
  await scene.append(2, []);
  const late = scene.follow(0);
  await scene.tick();
  expect([scene.sources.size, late.events]).toEqual([1, [0, 1, 2]]);
  await scene.append(0);
  expect([leader!.events, late.events]).toEqual([[0, 1, 2, 3, 4], [0, 1, 2, 3, 4]]);
});

slow.test("streams that merge before their turn get both pieces in order", async () => {
  const scene = new Scene();
  const first = await crowd(scene, 700);
  const [slower] = scene.sources.keys();
  // A second crowd forms ahead of the first.
  await scene.append(1, []);
  const second = Array.from({ length: 800 }, () => scene.follow());
  await scene.append(1, [...scene.sources.keys()].filter((feed) => feed !== slower));
  await scene.tick(6);
  expect(scene.sources.size).toBe(2);
  await scene.append(0);
  expect(scene.sources.size).toBe(1);
  await scene.append(1);
  await scene.tick(12);
  expect(new Set(first.map(({ events }) => events.join()))).toEqual(new Set(["0,1,2,3"]));
  expect(new Set(second.map(({ events }) => events.join()))).toEqual(new Set(["2,3"]));
});

test("a piece that stalled streams hold counts once, and a shared source outlives the room of its first stream", async () => {
  const scene = new Scene();
  const [opener, reading] = [scene.follow(), scene.follow()];
  const stalled = Array.from({ length: 10 }, () => scene.follow(0, 1));
  await scene.append(1);
  opener.close();
  scene.eventBytes = 100_000;
  for (let count = 0; count < 3; count++) await scene.append(1);
  expect([reading.events, scene.budget.bytes]).toEqual([[0, 1, 2, 3], 100_000]);
  for (const { close } of stalled) close();
  roomOf([...scene.sources.values()][0])!.reserve(50_000);
  expect(scene.budget.bytes).toBe(50_000);
  reading.close();
  expect([scene.sources.size, scene.budget.bytes]).toEqual([0, 0]);
});
