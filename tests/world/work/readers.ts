/**
 * Several tails of one log, watchers of one prefix and listeners of one group. They read at the same node through the real
 * client, so that its streams share their work. They fall behind, resume and change the node together. Each must get every
 * item once and in order, and reach the last one.
 */
import type { NodeId } from "../../../core/ids.ts";
import type { Change, DeliveryEvent, LogRecord } from "../../../services/api.ts";
import { defaultServiceLimits } from "../../../services/limits.ts";
import { parseRange } from "../../../services/machines/keys.ts";
import { demand } from "../../sim/oracle/violation.ts";
import { judgeCompacted } from "../check/message_retention.ts";
import type { Destination } from "../check/residency.ts";
import type { Client } from "../client.ts";
import type { Api } from "../fronts.ts";
import { follow, type Kit, newValue, type Users } from "./kit.ts";

/** Moves select both by their first letters. */
const log = "first-for-readers";
const range = { prefix: "a-for-readers-" };
const subjects = ["tail", "watcher", "listener"] as const;
type Subject = typeof subjects[number];
/** A burst is more than a connection holds, so that the node meets a reader that has stopped. */
const burst = { writes: 12, valueBytes: 14 << 10, perRun: 3 };

/** What one reader has received. A place is a position, or an offset that sorts like one. */
interface Reading {
  readonly who: string;
  readonly subject: Subject;
  /** It began after this place; null until that is known. */
  from: string | null;
  upTo: string;
  readonly places: Set<string>;
}

export class Readers implements Users {
  readonly counts = { readerItems: 0, readersResumed: 0, readersStopped: 0, readersCompacted: 0 };
  readonly #kit: Kit;
  readonly #group: string;
  /** By subject and place: the marks of the items, from acknowledgements and from all readers. */
  readonly #items = {
    tail: new Map<string, string>(),
    watcher: new Map<string, string>(),
    listener: new Map<string, string>(),
  };
  readonly #readings: Reading[] = [];
  /** The readings that have not been given up. */
  readonly #current = new Set<Reading>();
  #node!: NodeId;
  #hasLog = false;

  constructor(kit: Kit) {
    this.#kit = kit;
    this.#group = kit.world.plan.topology.groups.find(({ spans }) => spans.length === 0)!.name;
  }

  /** The readers run until the final checks have ended, so nothing waits for their loops. */
  begin(count: number): Promise<void>[] {
    const guide = this.#kit.client("guide of readers");
    const fail = (error: unknown): void => this.#kit.world.loop.fail(error);
    this.#node = guide.node;
    this.#guide(guide).catch(fail);
    for (const subject of subjects) {
      for (let index = 0; index < count; index++) {
        // The first stays connected, since a new connection would hide a stream that has stalled.
        this.#read(this.#kit.client(`${subject} ${index + 1}`), subject, index === 0).catch(fail);
      }
    }
    return subjects.map((subject) => this.#write(this.#kit.client(`writer for each ${subject}`), subject));
  }

  async finish(client: Client): Promise<void> {
    for (const subject of subjects) {
      while (!await this.#send(client, subject, 0)) await client.pause(20);
      const last = [...this.#items[subject].keys()].sort().at(-1)!;
      const isBehind = (reading: Reading): boolean =>
        reading.subject === subject && (reading.from === null || reading.upTo < last);
      while ([...this.#current].some(isBehind)) await client.pause(20);
    }
  }

  checkSoFar(): void {
    this.check();
  }

  check(): void {
    for (const { who, subject, from, upTo, places } of this.#readings) {
      for (const place of this.#items[subject].keys()) {
        demand(
          from === null || place <= from || place > upTo || places.has(place),
          "readers",
          () => `${who} has read from ${from} to ${upTo}, and missed the item at ${place}`,
        );
      }
    }
  }

  async #guide(client: Client): Promise<void> {
    const { world } = this.#kit;
    while (!world.work.finished) {
      await world.loop.sleep(500);
      const isGone = !world.reachable().includes(this.#node) || world.members?.isAbsent(this.#node);
      if (!isGone && (client.closing || client.prng.chance(0.85))) continue;
      client.moveOn();
      this.#node = client.node;
    }
  }

  async #write(client: Client, subject: Subject): Promise<void> {
    for (let bursts = 0; !client.closing;) {
      await client.pause(this.#kit.thinkMs);
      const isBurst = bursts < burst.perRun && client.prng.chance(0.1);
      if (isBurst) bursts++;
      for (let left = isBurst ? burst.writes : 1; left > 0 && !client.closing; left--) {
        if (!await this.#send(client, subject, isBurst ? burst.valueBytes : 0)) break;
      }
    }
  }

  async #send(client: Client, subject: Subject, bytes: number): Promise<boolean> {
    const options = { timeoutMs: client.timeoutMs };
    const groups = [this.#group];
    const valueFor = (destination: Destination): string =>
      newValue(this.#kit.world, destination).padEnd(bytes, ".");
    if (subject === "tail" && !this.#hasLog) {
      const { ok } = await client.ask((api) => api.log(log).create({ group: this.#group, ...options }));
      if (!ok) return false;
      this.#hasLog = true;
    }
    const keys = client.prng.sample([0, 1, 2, 3], 2).map((slot) => range.prefix + slot);
    const write = async (api: Api): Promise<(readonly [place: string, marks: string])[]> => {
      if (subject === "tail") {
        const values = keys.map(() => valueFor({ logs: [log], groups }));
        const result = await api.log(log).appendAll(values, options);
        return result.ok ? values.map((value, index) => [placeOf(result.first + index), markOf(value)]) : [];
      }
      const value = valueFor(subject === "watcher" ? { keys } : { groups });
      if (subject === "listener") {
        return [[(await api.multicast(groups, value, options)).position, markOf(value)]];
      }
      const { position } = await api.txn().put(keys[0]!, value).put(keys[1]!, value).commit(options);
      return [[position, keys.map((key) => `${key}=${markOf(value)}`).sort().join()]];
    };
    const reply = await client.ask(write);
    for (const [place, marks] of reply.ok ? reply.value : []) this.#agree(client.name, subject, place, marks);
    return reply.ok;
  }

  async #read(client: Client, subject: Subject, stays: boolean): Promise<void> {
    const { world } = this.#kit;
    const { prng } = client;
    const isOver = (): boolean => world.work.finished || world.losses.any;
    let reading = this.#newReading(client.name, subject);
    while (!isOver()) {
      await client.pause(20);
      if (subject === "tail" && !this.#hasLog) continue;
      const node = this.#node;
      const stop = new AbortController();
      const leavesAt = stays ? Infinity : client.now + prng.range(200, 6_000);
      const poll = (): void => {
        if (isOver() || node !== this.#node || client.now > leavesAt && !client.closing) stop.abort();
        if (!stop.signal.aborted) world.loop.queue.after(100, poll);
      };
      poll();
      if (reading.upTo !== "") reading.from ??= reading.upTo;
      if (reading.from !== null) this.counts.readersResumed++;
      const who = `${client.name} at n${node}`;
      const { signal } = stop;
      const options = subject === "tail" || reading.from === null
        ? { signal }
        : { signal, after: reading.upTo };
      const onBegin = (position: string): void => this.#pass(reading, position);
      const open = (api: Api): AsyncIterable<LogRecord | Change | DeliveryEvent> =>
        subject === "tail"
          ? api.log(log).tail({ signal, from: reading.places.size })
          : subject === "watcher"
          ? api.kv.watch(range, options)
          : api.deliveries([this.#group], { ...options, onBegin });
      const part: string[] = [];
      const error = await follow(
        world,
        { api: world.fronts.client(node), incarnation: null },
        { who, open, options, expects: subject === "tail" ? [] : ["compacted"] },
        async (item) => {
          this.#take(who, reading, item, part);
          if (!stays && !client.closing && prng.chance(0.03)) {
            this.counts.readersStopped++;
            await world.loop.sleep(prng.range(0, 3_000));
          }
          return true;
        },
      );
      stop.abort();
      if (error?.code !== "compacted" || subject === "tail") continue;
      if (subject === "watcher") {
        const lookback = { who, position: reading.upTo, range: parseRange(range, defaultServiceLimits) };
        world.retention.compacted(lookback, error);
      } else judgeCompacted(world, { ...reading, who, groups: [this.#group] }, error);
      this.counts.readersCompacted++;
      this.#current.delete(reading);
      reading = this.#newReading(client.name, subject);
    }
  }

  #newReading(who: string, subject: Subject): Reading {
    const reading = {
      who,
      subject,
      from: subject === "tail" ? "" : null,
      upTo: "",
      places: new Set<string>(),
    };
    this.#readings.push(reading);
    this.#current.add(reading);
    return reading;
  }

  /** `part` has the changes of a position that is not complete yet. */
  #take(who: string, reading: Reading, item: LogRecord | Change | DeliveryEvent, part: string[]): void {
    if (!("kind" in item)) {
      const due = reading.places.size;
      demand(item.offset === due, "readers", () => `${who} gets offset ${item.offset} instead of ${due}`);
      return this.#add(who, reading, placeOf(item.offset), markOf(item.text()));
    }
    if (item.kind === "caught-up") return this.#pass(reading, item.position);
    if (item.kind === "message") return this.#add(who, reading, item.position, markOf(item.text()));
    // The existing entries are not changes.
    if (item.kind === "stalled" || reading.from === null) return;
    part.push(item.kind === "put" ? `${item.entry.key}=${markOf(item.entry.text())}` : item.key);
    if (item.more) return;
    this.#add(
      who,
      reading,
      item.kind === "put" ? item.entry.version : item.position,
      part.splice(0).sort().join(),
    );
  }

  #add(who: string, reading: Reading, place: string, marks: string): void {
    demand(place > reading.upTo, "readers", () => `${who} gets the item at ${place} after ${reading.upTo}`);
    this.#agree(who, reading.subject, place, marks);
    this.#pass(reading, place);
    reading.places.add(place);
    this.counts.readerItems++;
  }

  #pass(reading: Reading, place: string): void {
    reading.from ??= place;
    if (place > reading.upTo) reading.upTo = place;
  }

  #agree(who: string, subject: Subject, place: string, marks: string): void {
    const known = this.#items[subject].get(place) ?? marks;
    demand(
      known === marks,
      "readers",
      () => `${who} has ${marks} at ${place}, where another client has ${known}`,
    );
    this.#items[subject].set(place, marks);
  }
}

function placeOf(offset: number): string {
  return String(offset).padStart(20, "0");
}

function markOf(value: string): string {
  return value.slice(0, 11);
}
