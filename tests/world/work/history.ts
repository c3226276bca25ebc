/**
 * Clients of the past. Writers change a few keys in every way. One watcher follows them throughout, and readers watch or read
 * from positions far back, at any node. Their responses must fit one timeline, and may be `compacted` only with a reason.
 */
import type { Millis } from "../../../core/ids.ts";
import type { Change, Entry } from "../../../services/api.ts";
import { contains, type KeyRange } from "../../../services/machines/keys.ts";
import { excused } from "../../search/excusing.ts";
import { demand } from "../../sim/oracle/violation.ts";
import type { Lookback } from "../check/retention.ts";
import { type Event, type Span, Timeline } from "../check/timeline.ts";
import type { Client } from "../client.ts";
import type { Api } from "../fronts.ts";
import { follow, type Kit, newValue, type Users } from "./kit.ts";

/** The plans split keys at "m" or later. */
const keys = ["a", "z"].flatMap((side) => [0, 1, 2, 3].map((index) => `${side}-h${index}`));
const all = { from: "a-h", to: "z-i" };
/** No other client has keys in these. */
const sides = [{ from: "a-h", to: "a-i" }, { from: "z-h", to: "z-i" }];
const ranges = [all, ...sides, { from: "a-h2", to: "z-h2" }, ...keys.slice(2, 4).map(only)];
/** More than a change takes in the history, besides its value. */
const overheadBytes = 150;

interface Moment {
  readonly position: string;
  readonly answeredAt: Millis;
}

export class History implements Users {
  readonly #kit: Kit;
  readonly #timeline = new Timeline();
  /** The positions of acknowledged writes. */
  readonly #moments: Moment[] = [];
  /** Writes that are in flight or have failed, and those that change keys without naming them. */
  #unknown = 0;
  /** Checks that need the whole run. */
  readonly #checks: (() => void)[] = [];

  constructor(kit: Kit) {
    this.#kit = kit;
  }

  begin(count: number): Promise<void>[] {
    const { thinkMs, versions } = this.#kit;
    versions.unreportedDeletions(keys);
    const loop = async (name: string, pauseMs: Millis, act: (client: Client) => Promise<unknown>) => {
      const client = this.#kit.client(name);
      while (!client.closing) {
        await client.pause(pauseMs);
        client.moveOn();
        if (name.startsWith("history writer") || this.#moments.length > 0) await act(client);
      }
    };
    let followed: string | null = null;
    return [
      loop("history follower", 10, async (client) => {
        const moment = { position: followed ?? this.#moments.at(-1)!.position, answeredAt: client.now };
        followed = await this.#watch(client, all, moment, client.prng.range(500, 3_000), null);
      }),
      ...Array.from({ length: count }, (_, index) => [
        loop(`history writer ${index + 1}`, thinkMs, (client) => this.#write(client)),
        loop(`history reader ${index + 1}`, 2 * thinkMs, (client) => this.#lookBack(client)),
      ]).flat(),
    ];
  }

  /** Every node must have the whole history that was promised. */
  async finish(client: Client): Promise<void> {
    let [moment, last] = [this.#moments[0], this.#moments.map(({ position }) => position).sort().at(-1)];
    if (moment === undefined) return;
    await this.#read(client, all, moment);
    while (moment.position < last!) {
      const position = await this.#watch(client, all, moment, client.timeoutMs, last!);
      if (position === null) return;
      moment = { ...moment, position };
      await client.pause(20);
    }
  }

  checkSoFar(): void {
    this.#timeline.check();
  }

  check(): void {
    this.#timeline.check();
    for (const check of this.#checks) check();
  }

  async #write(client: Client): Promise<void> {
    const { prng, timeoutMs, name } = client;
    const [key, other] = prng.sample(keys, 2) as [string, string];
    const [value, second] = [0, 1].map(() => newValue(this.#kit.world, { keys: [key, other] })) as [
      string,
      string,
    ];
    const kind = prng.pick(["put", "put", "put", "ttl", "delete", "two keys", "range"] as const);
    const side = prng.pick(sides);
    const write = async (api: Api): Promise<[string, written: [string, string | null][]]> => {
      if (kind === "put" || kind === "ttl") {
        const ttl = kind === "ttl" && { ttlMs: prng.between(100, 400) };
        const { version } = await api.kv.put(key, value, { timeoutMs, ...ttl }) as { version: string };
        if (ttl && prng.chance(0.3)) await api.kv.renew(key, version, 500, { timeoutMs });
        return [version, [[key, value]]];
      }
      if (kind === "delete") {
        const result = await api.kv.delete(key, { timeoutMs });
        return [result.position, result.ok && result.existed ? [[key, null]] : []];
      }
      const txn = api.txn();
      if (kind === "range") txn.deleteRange(boundsOf(side));
      else txn.put(other, second);
      txn.put(key, value);
      const { position } = await txn.commit({ timeoutMs });
      return [position, kind === "two keys" ? [[key, value], [other, second]] : [[key, value]]];
    };
    const unknown = kind === "range" ? 5 : 2;
    this.#unknown += unknown;
    const reply = await client.ask(write);
    if (!reply.ok) return;
    this.#unknown -= unknown;
    const [position, written] = reply.value;
    for (const [key, value] of written) this.#timeline.changed(name, { key, position, value });
    const cleared = kind === "range" ? keys.filter((one) => contains(side, one) && one !== key) : [];
    for (const one of kind === "delete" ? [key] : cleared) this.#timeline.read(name, one, position, null);
    this.#moments.push({ position, answeredAt: client.now });
  }

  #lookBack(client: Client): Promise<unknown> {
    const { prng } = client;
    const recent = prng.pick(this.#moments.slice(-prng.pick([3, 20])));
    const moment = prng.pick([this.#moments[0]!, prng.pick(this.#moments), recent, recent]);
    const range = prng.pick(ranges);
    if (prng.chance(0.7)) return this.#read(client, range, moment);
    return this.#watch(client, range, moment, prng.range(100, 600), this.#moments.at(-1)!.position);
  }

  /** Returns the position from which to resume; null after `compacted`. */
  async #watch(
    client: Client,
    range: KeyRange,
    moment: Moment,
    forMs: Millis,
    upTo: string | null,
  ): Promise<string | null> {
    const { world } = this.#kit;
    const source = client.source();
    if (source === null) return moment.position;
    const span = this.#timeline.begin(`${client.name} at n${client.node}`, range, moment.position);
    const ordeals = world.retention.ordealsOf(client.node, moment.position, moment.answeredAt);
    const aborter = new AbortController();
    const alarm = world.loop.queue.after(forMs, () => aborter.abort());
    const options = { after: moment.position, signal: aborter.signal };
    const open = ({ kv }: Api) => kv.watch(boundsOf(range), options);
    const stream = { who: span.who, open, options, expects: ["compacted"] } as const;
    const part: Event[] = [];
    const isSlow = upTo !== null && !client.pinned && client.prng.chance(0.2);
    const error = await follow(world, source, stream, async (change) => {
      this.#take(span, part, change);
      if (isSlow) await client.pause(5);
      return upTo === null ? !client.closing : span.upTo < upTo;
    });
    world.loop.queue.cancel(alarm);
    if (span.events.length > 0) {
      const moves = world.retention.haveMoved(range, span.after, span.upTo) ? ["a move"] : [];
      const kind = upTo === null ? "followers" : "watches";
      for (const what of [...ordeals, ...moves]) world.coverage.add(`history: ${kind} across ${what}`);
    }
    if (error?.code !== "compacted") return span.upTo;
    world.retention.compacted(this.#lookback(span.who, span.upTo, range), error);
    return null;
  }

  /** `part` collects the events of one position. */
  #take(span: Span, part: Event[], change: Change): void {
    if (change.kind === "caught-up") {
      demand(
        change.position >= span.upTo && part.length === 0,
        "history",
        () => `${span.who} is told to be at ${change.position} after ${part[0]?.position ?? span.upTo}`,
      );
      span.upTo = change.position;
      return;
    }
    const event = change.kind === "put"
      ? eventOf(change.entry)
      : { key: change.key, position: change.position, value: null };
    if (keys.includes(event.key)) part.push(event);
    if (!change.more) this.#timeline.extend(span, part.splice(0));
  }

  async #read(client: Client, wanted: KeyRange, { position: at, answeredAt }: Moment): Promise<void> {
    const { retention, coverage } = this.#kit.world;
    const { prng, timeoutMs } = client;
    const kind = prng.pick(["get", "get", "scan", "count", "revert"]);
    const key = prng.pick(keys.filter((key) => contains(wanted, key)));
    const range = kind === "get" ? only(key) : kind === "scan" ? wanted : prng.pick(sides);
    const who = `${client.name} at n${client.node}`;
    const ordeals = retention.ordealsOf(client.node, at, answeredAt);
    const options = { ...boundsOf(range), at, timeoutMs };
    if (kind === "revert") return await this.#planRevert(client, range, at);
    const reply = await client.ask(async ({ kv }) => {
      if (kind === "count") return (await kv.count(options)).count;
      if (kind === "get") return [await kv.get(key, { at, timeoutMs }) ?? []].flat();
      return await Array.fromAsync(kv.list({ ...options, reverse: prng.chance(0.3) }));
    }, ["compacted"]);
    if (!reply.ok) {
      if (reply.code !== "compacted") return;
      return retention.compacted(this.#lookback(who, at, range), reply.error!);
    }
    const moves = retention.haveMoved(range, at) ? ["a move"] : [];
    for (const what of [...ordeals, ...moves]) coverage.add(`history: reads across ${what}`);
    if (moves.length > 0 && kind !== "get") coverage.add("history: ranges across a move");
    const [found, covered] = [reply.value, keys.filter((key) => contains(range, key))];
    if (typeof found === "number") {
      return void this.#checks.push(() => this.#checkCount(who, covered, at, found));
    }
    for (const key of covered) {
      const entry = found.find((entry) => entry.key === key);
      this.#timeline.read(who, key, at, entry === undefined ? null : eventOf(entry));
    }
  }

  /** A dry run must say of each key that it lists whether it existed at the position. */
  async #planRevert(client: Client, range: KeyRange, at: string): Promise<void> {
    const options = { dryRun: true, timeoutMs: client.timeoutMs };
    const reply = await client.ask(({ kv }) => kv.revert(boundsOf(range), at, options), ["compacted"]);
    if (!reply.ok) {
      if (reply.code !== "compacted") return;
      const { retention } = this.#kit.world;
      const lookback = this.#lookback(`${client.name} at n${reply.node}`, at, range);
      // A revert to a time before a group's first write is refused, since it would delete everything.
      retention.noteFirstWrites();
      return void this.#checks.push(() => {
        if (!(retention.isFirstWrite(reply.error!.facts["oldest"]) && excused("before-first-write"))) {
          retention.compacted(lookback, reply.error!);
        }
      });
    }
    const { changes, from } = reply.value;
    this.#checks.push(() => {
      for (const key of keys.filter((key) => contains(range, key))) {
        const [then, now] = [at, from].map((position) => this.#timeline.existed(key, position));
        const action = changes.find((change) => change.key === key)?.action;
        // An entry that has expired since is skipped or deleted.
        const isWrong = then === false
          ? now === true && action !== "deleted" || action === "restored" || action === "recreated"
          : then === true && now === false && action === undefined;
        demand(!isWrong, "history", () => `${client.name} would have ${key} ${action} by a revert to ${at}`);
      }
    });
  }

  #checkCount(who: string, covered: readonly string[], at: string, count: number): void {
    const existed = covered.map((key) => this.#timeline.existed(key, at));
    demand(
      count >= existed.filter((is) => is === true).length &&
        count <= existed.filter((is) => is !== false).length,
      "history",
      () => `${who} has counted ${count} of ${covered} at ${at}, which existed as follows: ${existed}`,
    );
  }

  #lookback(who: string, position: string, range: KeyRange): Lookback {
    const { work } = this.#kit.world.plan;
    if (Object.keys(work.clients).length > 1) return { who, position, range };
    // Each known change may stand for two writes, and an expiry or a renewal. Any entry may have expired.
    const changes = 3 * this.#timeline.countAfter(position) + this.#unknown + keys.length;
    return { who, position, range, bytes: changes * (work.valueBytes + overheadBytes) };
  }
}

function only(key: string): KeyRange {
  return { from: key, to: `${key}\0` };
}

function boundsOf({ from, to }: KeyRange): { readonly start: string; readonly end: string } {
  return { start: from, end: to! };
}

function eventOf(entry: Entry): Event {
  return { key: entry.key, position: entry.version, value: entry.text() };
}
