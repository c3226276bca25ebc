/**
 * Clients that append to one or several logs, and read them. Offsets are dense, records never change, and acknowledged
 * records are readable at every node. An append to several logs is applied once, in all of them or in none.
 */
import type { GroupId, Millis } from "../../../core/ids.ts";
import { spanningGroup } from "../../../core/topology.ts";
import { excused } from "../../search/excusing.ts";
import { demand } from "../../sim/oracle/violation.ts";
import { demandAcyclic, type Transaction } from "../check/cycles.ts";
import type { Expected } from "../check/errors.ts";
import type { Client } from "../client.ts";
import { follow, type Kit, newValue, type Users } from "./kit.ts";
import { Once, sendWith } from "./once.ts";

const triesMax = 4;

interface Append {
  readonly who: string;
  readonly logs: readonly string[];
  readonly values: readonly string[];
  readonly calledAt: Millis;
  readonly answeredAt: Millis;
  /** Its first offset in each log; null if the outcome is unknown. */
  readonly firsts: readonly number[] | null;
}

interface Read {
  readonly who: string;
  readonly log: string;
  readonly from: number;
  readonly values: readonly string[];
  /** Positions of the records, and of the replica that returned them. */
  readonly positions: readonly string[];
  readonly position: string;
  readonly tail: number;
  readonly calledAt: Millis;
  readonly answeredAt: Millis;
}

/** A log as a node has it at the end, and the position of that node's replica. */
interface Final {
  readonly who: string;
  readonly first: number;
  readonly values: readonly string[];
  readonly positions: readonly string[];
  readonly position: string;
}

export class Logs implements Users {
  readonly counts = { records: 0 };
  readonly finishesFirst = true;
  readonly #kit: Kit;
  readonly #created = new Set<string>();
  readonly #names: readonly { readonly name: string; readonly group: string; readonly id: GroupId }[];
  readonly #appends: Append[] = [];
  readonly #reads: Read[] = [];
  readonly #refused = new Map<string, string>();
  /** By log: the first offset that is kept and all records from there, as the nodes have them at the end. */
  readonly #finals = new Map<string, Final>();
  /** What tails have delivered. */
  readonly #tailed: Pick<Read, "who" | "log" | "from" | "values">[] = [];
  #trimmedTo = 0;

  constructor(kit: Kit) {
    this.#kit = kit;
    const homes = kit.world.plan.topology.groups.filter(({ spans }) => spans.length === 0);
    this.#names = homes.flatMap(({ name, id }) =>
      [`first-${name}`, `second-${name}`].map((log) => ({ name: log, group: name, id }))
    );
  }

  begin(count: number): Promise<void>[] {
    const appenders = Array.from(
      { length: count },
      (_, index) => this.#use(this.#kit.client(`appender ${index + 1}`)),
    );
    return [...appenders, this.#follow(this.#kit.client("follower"))];
  }

  async finish(client: Client): Promise<void> {
    for (const { name, group } of this.#checked()) {
      await this.#create(client, name, group);
      await this.#append(client, [name], false);
      const values: string[] = [];
      const positions: string[] = [];
      let position = "";
      let first: number | null = null;
      for (let from = 0;;) {
        const page = await this.#read(client, name, from, true);
        if (page === null) {
          await client.pause(20);
          continue;
        }
        first ??= page.from;
        values.push(...page.values);
        positions.push(...page.positions);
        position = page.position;
        from = page.from + page.values.length;
        if (from === page.tail) break;
      }
      this.#conclude(name, { who: `n${client.node}`, first: first!, values, positions, position });
    }
  }

  /** Without the final logs, the responses must agree on each offset, and fit one order in time. */
  checkSoFar(): void {
    const acknowledged = this.#appends.flatMap(({ who, logs, values, firsts }) =>
      (firsts ?? []).map((from, index) => ({ who, log: logs[index]!, from, values }))
    );
    const places = new Map(this.#names.map(({ name }) => [name, new Map<string, number>()]));
    const records = new Map<string, string>();
    for (const { who, log, from, values } of [...acknowledged, ...this.#reads, ...this.#tailed]) {
      for (const [behind, value] of values.entries()) {
        const offset = from + behind;
        const [other, place] = [
          records.get(`${log} ${offset}`) ?? value,
          places.get(log)!.get(value) ?? offset,
        ];
        const say = (what: string) => () =>
          `${who} has ${value.slice(0, 11)} at ${offset} of ${log}, ${what}`;
        demand(other === value, "log", say(`where another client has ${other.slice(0, 11)}`));
        demand(place === offset, "append-once", say(`which is also at ${place}`));
        demand(!this.#refused.has(value), "outcome", say("whose append certainly had no effect"));
        records.set(`${log} ${offset}`, value);
        places.get(log)!.set(value, offset);
      }
    }
    demandAcyclic(this.#transactions(places), "appends and reads of logs");
  }

  check(): void {
    const { losses, coverage } = this.#kit.world;
    const names = this.#checked().map(({ name }) => name);
    for (const name of names) {
      this.#checkLog(name);
      if (losses.any) coverage.add("checked despite a loss: logs to the end");
    }
    for (const append of this.#appends) {
      if (append.logs.length > 1 && append.logs.every((log) => names.includes(log))) {
        this.#checkAtomic(append);
      }
    }
    // The old content of the log that is trimmed is no longer known.
    const places = names.filter((name) => name !== this.#names.at(-1)!.name).map((log) =>
      [log, new Map(this.#finals.get(log)!.values.map((value, index) => [value, index]))] as const
    );
    demandAcyclic(this.#transactions(new Map(places)), "appends and reads of logs");
  }

  /** The logs that no loss has struck, and that share no append with a struck one. */
  #checked(): readonly { readonly name: string; readonly group: string }[] {
    const { losses } = this.#kit.world;
    const struck = this.#names.filter(({ name, id }) => losses.strikesLog(name, id)).map(({ name }) => name);
    const split = this.#appends.flatMap(({ logs }) => logs.some((log) => struck.includes(log)) ? logs : []);
    return this.#names.filter(({ name }) =>
      !(struck.includes(name) ? excused("struck-data") : split.includes(name) && excused("split-commands"))
    );
  }

  async #use(client: Client): Promise<void> {
    const { prng } = client;
    const { thinkMs } = this.#kit;
    for (const { name, group } of this.#names) if (!client.closing) await this.#create(client, name, group);
    while (!client.closing) {
      await client.pause(thinkMs);
      const { name } = prng.pick(this.#names);
      const chance = prng.unit();
      if (chance < 0.5) await this.#append(client, [name], prng.chance(0.2));
      else if (chance < 0.7) await this.#append(client, this.#several(client), false);
      else if (chance < 0.95) await this.#read(client, name, prng.chance(0.5) ? 0 : prng.int(50), false);
      else await this.#trim(client);
    }
  }

  /** Tails the first log, for a second at a time. */
  async #follow(client: Client): Promise<void> {
    const { name: log } = this.#names[0]!;
    const { world } = this.#kit;
    for (let from = 0; !client.closing; client.moveOn()) {
      const [stop, values, who] = [
        new AbortController(),
        [] as string[],
        `${client.name} at n${client.node}`,
      ];
      const [source, options] = [client.source(), { from, signal: stop.signal }];
      const begin = (): void =>
        void follow(world, source!, {
          who,
          open: (api) => api.log(log).tail(options),
          options,
          expects: this.#absence(log),
        }, (record) => {
          const due = from + values.length;
          demand(
            record.offset === due,
            "log",
            () => `${who} tailed ${log} and got ${record.offset} instead of ${due}`,
          );
          values.push(record.text());
          return true;
        }).catch((error) => world.loop.fail(error));
      if (source?.incarnation === null) begin();
      else source?.incarnation.now(begin);
      for (let ms = 0; ms < 1_000 && !client.closing; ms += 100) await world.loop.sleep(100);
      stop.abort();
      this.#tailed.push({ who, log, from, values });
      from += values.length;
    }
  }

  /** Some logs that one append can reach. */
  #several(client: Client): string[] {
    const { loss, wipe } = this.#kit.world.plan;
    // So that each group which survives a recovery has a log that the loss cannot reach.
    const shared = this.#names.filter(({ name }) =>
      (loss ?? wipe) === undefined || name.startsWith("second-")
    );
    const chosen = client.prng.sample(shared, client.prng.between(2, 3));
    const reachable = this.#kit.world.plan.topology.order.merge === "ts" ||
      spanningGroup(this.#kit.world.plan.topology, [...new Set(chosen.map(({ id }) => id))]) !== null;
    return (reachable ? chosen : chosen.filter(({ id }) => id === chosen[0]!.id)).map(({ name }) => name);
  }

  async #create(client: Client, name: string, group: string): Promise<void> {
    for (;;) {
      const reply = await client.ask((api) => api.log(name).create({ group, timeoutMs: client.timeoutMs }));
      if (reply.ok) this.#created.add(name);
      if (reply.ok || client.closing && !client.pinned) return;
      await client.pause(20);
    }
  }

  async #append(client: Client, logs: readonly string[], expecting: boolean): Promise<void> {
    const { prng } = client;
    const { world } = this.#kit;
    const groups = this.#names.filter(({ name }) => logs.includes(name)).map(({ group }) => group);
    const values = Array.from(
      { length: prng.pick([1, 1, 1, 2, 4]) },
      () => newValue(world, { logs, groups }),
    );
    const key = prng.chance(0.4) || client.pinned ? new Once(client) : null;
    const options = {
      timeoutMs: client.timeoutMs,
      ...(key !== null ? { idempotencyKey: `a${values[0]!.slice(0, 11)}` } : {}),
      ...(expecting ? { expect: this.#guess(logs[0]!) } : {}),
    };
    const ids = [...new Set(this.#names.filter(({ name }) => logs.includes(name)).map(({ id }) => id))];
    const carrier = spanningGroup(world.plan.topology, ids);
    const carriers = carrier === null ? ids : [carrier.id];
    const append = { who: client.name, logs, values, calledAt: client.now };
    let unknown = false;
    for (let tries = 1;; tries++) {
      const reply = await client.ask(async (api): Promise<readonly number[] | null> => {
        const firsts: number[] = [];
        if (logs.length === 1) {
          const result = await sendWith(
            key,
            options,
            (options) => api.log(logs[0]!).appendAll(values, options),
          );
          if (!result.ok) return null;
          firsts.push(result.first);
        } else {
          const appended = await sendWith(key, options, (options) => api.append(logs, values, options));
          for (const { first } of appended) firsts.push(first);
        }
        for (const id of carriers) {
          for (const value of values) world.acknowledged.acknowledge(value, id, client);
        }
        return firsts;
      });
      if (reply.ok) {
        if (reply.value === null) return this.#refuse(values, "unexpected offset");
        this.counts.records += values.length;
        this.#appends.push({ ...append, answeredAt: reply.answeredAt, firsts: reply.value });
        return;
      }
      if (reply.outcome === "unknown" || reply.code === "in-progress") unknown = true;
      const mayRepeat = key !== null && unknown && tries < triesMax && !client.closing;
      if ((client.pinned || mayRepeat) && reply.code !== "compacted") {
        await client.pause(20);
        continue;
      }
      if (unknown) this.#appends.push({ ...append, answeredAt: Infinity, firsts: null });
      else this.#refuse(values, `${reply.code} at n${reply.node}`);
      return;
    }
  }

  #absence(log: string): Expected {
    return this.#created.has(log) ? [] : ["not-found"];
  }

  #guess(log: string): number {
    for (let index = this.#appends.length - 1; index >= 0; index--) {
      const { logs, firsts, values } = this.#appends[index]!;
      const at = logs.indexOf(log);
      if (at >= 0 && firsts !== null) return firsts[at]! + values.length;
    }
    return 0;
  }

  #refuse(values: readonly string[], why: string): void {
    for (const value of values) this.#refused.set(value, why);
  }

  async #read(client: Client, log: string, from: number, clamp: boolean): Promise<Read | null> {
    const reply = await client.ask(
      (api) => api.log(log).read({ from, clamp, limit: 200, timeoutMs: client.timeoutMs }),
      ["past-tail", "trimmed", ...this.#absence(log)],
    );
    if (!reply.ok) return null;
    const { records, next, tail } = reply.value;
    records.forEach(({ offset }, index) => {
      demand(
        offset === next - records.length + index,
        "log",
        () => `${client.name} read ${log} and got offsets with a gap at ${offset}`,
      );
    });
    const values = records.map((record) => record.text());
    const read: Read = {
      who: `${client.name} at n${reply.node}`,
      log,
      from: next - records.length,
      values,
      positions: records.map((record) => record.position),
      position: reply.value.position,
      tail,
      calledAt: reply.calledAt,
      answeredAt: reply.answeredAt,
    };
    this.#reads.push(read);
    return read;
  }

  /** Trims only the last log, so that the others keep everything. */
  async #trim(client: Client): Promise<void> {
    const { name } = this.#names.at(-1)!;
    const upTo = client.prng.int(this.#guess(name) + 1);
    const before = this.#trimmedTo;
    this.#trimmedTo = Math.max(before, upTo);
    const reply = await client.ask((api) => api.log(name).trim(upTo, { timeoutMs: client.timeoutMs }));
    if (reply.ok) {
      demand(
        reply.value.first >= upTo,
        "log",
        () => `${client.name} trimmed ${name} to ${upTo} and it begins at ${reply.value.first}`,
      );
    }
  }

  #conclude(log: string, found: Final): void {
    const before = this.#finals.get(log);
    if (before === undefined) return void this.#finals.set(log, found);
    // Some nodes were read later, and have more records, or fewer if the log was trimmed meanwhile.
    const from = Math.max(before.first, found.first);
    const to = Math.min(before.first + before.values.length, found.first + found.values.length);
    for (let offset = from; offset < to; offset++) {
      const [there, here] = [before.values[offset - before.first], found.values[offset - found.first]];
      demand(
        there === here,
        "log",
        () => `${log} has ${there} at ${offset} at ${before.who} and ${here} at ${found.who}`,
      );
    }
    if (found.first + found.values.length > before.first + before.values.length) this.#finals.set(log, found);
  }

  #checkLog(log: string): void {
    const { first, values, who } = this.#finals.get(log)!;
    const places = new Map<string, number>();
    values.forEach((value, index) => {
      demand(
        !places.has(value),
        "append-once",
        () => `${value.slice(0, 11)} is in ${log} twice, at ${places.get(value)} and ${first + index}`,
      );
      places.set(value, first + index);
      const why = this.#refused.get(value);
      demand(
        why === undefined,
        "outcome",
        () => `${log} has ${value.slice(0, 11)}, whose append certainly had no effect (${why})`,
      );
    });
    demand(
      first <= this.#trimmedTo,
      "log",
      () => `${log} begins at ${first} at ${who} and was trimmed to ${this.#trimmedTo} at most`,
    );
    const at = (offset: number): string | undefined => values[offset - first];
    for (const append of this.#appends) {
      const index = append.logs.indexOf(log);
      if (index < 0 || append.firsts === null) continue;
      append.values.forEach((value, behind) => {
        const offset = append.firsts![index]! + behind;
        demand(
          offset < first || at(offset) === value,
          "log",
          () =>
            `${append.who} was told that ${log} has ${value.slice(0, 11)} at ${offset}, and ${who} has ${
              at(offset)?.slice(0, 11) ?? "nothing"
            } there`,
        );
      });
    }
    for (const read of [...this.#reads, ...this.#tailed]) {
      if (read.log !== log) continue;
      read.values.forEach((value, behind) => {
        const offset = read.from + behind;
        demand(
          offset < first || at(offset) === value,
          "log",
          () =>
            `${read.who} read ${value.slice(0, 11)} at ${offset} of ${log}, and ${who} has ${
              at(offset)?.slice(0, 11) ?? "nothing"
            } there`,
        );
      });
    }
  }

  #checkAtomic({ who, logs, values }: Append): void {
    const places = logs.map((log) => values.map((value) => this.#placeOf(log, value)));
    // The append's position. A log that was read before that position proves nothing.
    const at = logs.flatMap((log, index) => {
      const { first, positions } = this.#finals.get(log)!;
      return places[index]!.filter((place) => place >= 0).map((place) => positions[place - first]!);
    })[0];
    if (at === undefined) return;
    const kept = places.filter((_, index) => {
      const { first, position } = this.#finals.get(logs[index]!)!;
      return first === 0 && position >= at;
    });
    demand(
      kept.flat().every((place) => place >= 0),
      "atomic",
      () =>
        `${who}'s append of ${values.length} records to ${logs.join(", ")} was applied partially: ${
          JSON.stringify(places)
        }`,
    );
    for (const inLog of kept) {
      const together = inLog.every((place, index) => index === 0 || place === inLog[index - 1]! + 1);
      demand(
        together,
        "atomic",
        () => `${who}'s append of ${values.length} records is not contiguous: ${JSON.stringify(places)}`,
      );
    }
  }

  #placeOf(log: string, value: string): number {
    const { first, values } = this.#finals.get(log)!;
    const index = values.indexOf(value);
    return index < 0 ? -1 : first + index;
  }

  /** `places`: by log, the offset of each value. */
  #transactions(places: ReadonlyMap<string, ReadonlyMap<string, number>>): Transaction[] {
    const appends = this.#appends.flatMap(({ who, logs, values, calledAt, answeredAt }): Transaction[] => {
      const found = logs.filter((log) => places.has(log)).flatMap((log) =>
        values.map((value) => ({ list: log, at: places.get(log)!.get(value) ?? -1 })).filter(({ at }) =>
          at >= 0
        )
      );
      return found.length === 0 ? [] : [{ who, appends: found, reads: [], calledAt, answeredAt }];
    });
    const reads = this.#reads.filter(({ log }) => places.has(log)).map((
      { who, log, tail, calledAt, answeredAt },
    ): Transaction => ({
      who,
      appends: [],
      reads: [{ list: log, length: tail }],
      calledAt,
      answeredAt,
    }));
    return [...appends, ...reads];
  }
}
