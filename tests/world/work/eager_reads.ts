/**
 * Readers who hunt for a stale read. Whenever a write, a read or a watch shows something new, they read it at every node at
 * once, with gets, scans, counts and log reads. Each read must show all that anybody had seen when it began, or a bound
 * earlier. The calls on registers must also be strictly serializable. tests/regions/leased uses these readers too.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { Millis, NodeId } from "../../../core/ids.ts";
import type { CallOptions, Carillon, Entry, ReadOptions, Txn } from "../../../services/api.ts";
import { demand } from "../../sim/oracle/violation.ts";
import type { Prng } from "../../sim/prng.ts";
import { demandAcyclic, type Transaction } from "../check/cycles.ts";
import { type Horizon, Levels, numberLevel } from "../check/levels.ts";
import type { Expected } from "../check/errors.ts";
import type { Loop } from "../loop.ts";

export type Api = Pick<Carillon, "kv" | "txn" | "log">;

export interface Stage {
  readonly loop: Loop;
  /** Ascending prefixes of keys and logs. Each is in one group at a time. */
  readonly areas: readonly string[];
  isClosing(): boolean;
  nodes(): readonly NodeId[];
  /** Resolves to null if the call fails. */
  ask<T>(node: NodeId, call: (api: Api) => Promise<T>, expects?: Expected): Promise<T | null>;
}

/** A brief key is written once, and is then deleted or expires. A pile is a prefix whose keys are only added. */
interface Thing {
  readonly kind: "register" | "brief" | "pile" | "log";
  readonly area: string;
  readonly name: string;
}

/** By name. Null for an absent brief key, which may be unborn or gone. */
type Shown = Map<string, string | null>;

/** A call on registers. A write's versions are filled in by whoever sees them first. */
interface Access {
  readonly who: string;
  readonly isWrite: boolean;
  readonly versions: Map<string, string>;
  readonly calledAt: Millis;
  answeredAt: Millis;
}

const [present, gone] = ["present", "vanished"];
/** A write outlasts the lease of a silent holder, so that the reads after it find that holder just too late. */
const writing: CallOptions = { timeoutMs: 4_000 };
const readMs = 1_000;

export class EagerReads {
  readonly counts = { eagerReads: 0, boundedReads: 0, staleReads: 0, expired: 0, transactions: 0 };
  readonly #stage: Stage;
  readonly #prng: Prng;
  readonly #levels = new Levels();
  readonly #things = new Map<string, Thing>();
  readonly #accesses: Access[] = [];
  /** By the value that they write. */
  readonly #writes = new Map<string, Access>();
  readonly #piled = new Map<string, number>();
  readonly #created = new Set<string>();
  /** The brief keys that have a TTL, or that somebody has tried to delete. */
  readonly #doomed = new Set<string>();
  #ids = 0;

  constructor(stage: Stage, prng: Prng) {
    this.#stage = stage;
    this.#prng = prng;
    for (const area of stage.areas) {
      for (const name of ["r0", "r1"]) this.#thing("register", area, name);
      this.#thing("pile", area, "p/");
      this.#thing("log", area, "log");
    }
  }

  /** The loop of one writer. */
  async write(thinkMs: Millis): Promise<void> {
    const [stage, prng] = [this.#stage, this.#prng];
    const acts = [
      this.#put,
      this.#put,
      this.#transact,
      this.#transact,
      this.#brief,
      this.#pile,
      this.#append,
    ];
    while (!stage.isClosing()) {
      const written = prng.pick(acts).call(this, prng.pick(stage.areas), prng.pick(stage.nodes()));
      // A writer that waited for a node that is cut off would be missing when its lease ends.
      await Promise.race([written, stage.loop.sleep(800)]);
      this.#detach(written);
      await stage.loop.sleep(prng.range(0, 2 * thinkMs));
    }
  }

  /** Resolves once the node has written and read every area. */
  async visit(node: NodeId): Promise<void> {
    for (const area of this.#stage.areas) {
      while (!await this.#put(area, node) || !await this.#read(this.#register(area), node)) {
        await this.#stage.loop.sleep(100);
      }
    }
  }

  check(): void {
    const histories = new Map<string, string[]>();
    for (const { versions } of this.#writes.values()) {
      for (const [name, version] of versions) histories.set(name, [...histories.get(name) ?? [], version]);
    }
    for (const history of histories.values()) history.sort();
    const transactions = this.#accesses.map(
      ({ who, isWrite, versions, calledAt, answeredAt }): Transaction => {
        const places = [...versions].map(([list, version]) => ({
          list,
          at: histories.get(list)?.indexOf(version) ?? -1,
        }));
        const reads = places.map(({ list, at }) => ({ list, length: at + 1 }));
        return { who, calledAt, answeredAt, appends: isWrite ? places : [], reads: isWrite ? [] : reads };
      },
    );
    demandAcyclic(transactions, "The calls on registers");
  }

  // ── Writes ───────────────────────────────────────────────────────────────────────────────────────────────

  #put(area: string, node: NodeId): Promise<boolean> {
    const register = this.#register(area);
    return this.#change([register], node, async ({ kv }, id) => {
      const result = await kv.put(register.name, id, { ...writing, ...this.#once(id) });
      return new Map([[register.name, result.ok ? result.version : ""]]);
    });
  }

  /** Usually of several groups, so that it is parked. */
  #transact(area: string, node: NodeId): Promise<boolean> {
    const registers = this.#prng.sample(this.#stage.areas, 2).map((one) => this.#register(one));
    const log = this.#things.get(`${area}log`)!;
    const appends = this.#created.has(log.name) && this.#prng.chance(0.3);
    return this.#change([...registers, ...appends ? [log] : []], node, async (api, id) => {
      const txn = registers.reduce((txn, { name }) => txn.put(name, id), api.txn() as Txn);
      const result = await (appends ? txn.append(log.name, id) : txn).commit({
        ...writing,
        ...this.#once(id),
      });
      const shown: Shown = new Map(registers.map(({ name }) => [name, result.position]));
      const last = result.ok ? result.results.at(-1) : undefined;
      if (last?.kind === "append") shown.set(log.name, numberLevel(last.offset + 1));
      this.counts.transactions++;
      return shown;
    });
  }

  async #brief(area: string, node: NodeId): Promise<boolean> {
    const prng = this.#prng;
    const brief = this.#thing("brief", area, `e/${++this.#ids}.`);
    const { name } = brief;
    const ttl = prng.chance(0.6) ? { ttlMs: prng.pick([100, 100, 400]) } : null;
    if (ttl !== null) this.#doomed.add(name);
    const isWritten = await this.#change([brief], node, async ({ kv }, id) => {
      await kv.put(name, id, { ...writing, ...ttl });
      return new Map([[name, present]]);
    });
    if (!isWritten) return false;
    // Only a watch sees an expiry at the moment when it is applied.
    if (ttl !== null) this.#detach(this.#watchEnd(name, prng.pick(this.#stage.nodes())));
    this.#doomed.add(name);
    return ttl !== null || await this.#change([brief], prng.pick(this.#stage.nodes()), async ({ kv }) => {
      await (prng.chance(0.5)
        ? kv.delete(name, writing)
        : kv.deleteRange({ prefix: name }, { ...writing, insist: true }));
      return new Map([[name, gone]]);
    });
  }

  async #watchEnd(name: string, node: NodeId): Promise<void> {
    const timeout = new AbortController();
    this.#stage.loop.queue.after(3_000, () => timeout.abort());
    await this.#stage.ask(node, async ({ kv }) => {
      for await (const change of kv.watch({ prefix: name }, { signal: timeout.signal })) {
        if (change.kind !== "delete") continue;
        this.counts.expired++;
        return this.#learn(new Map([[name, gone]]), `a watch at n${node}`);
      }
    }, ["cancelled", "patience"]);
  }

  #pile(area: string, node: NodeId): Promise<boolean> {
    const pile = this.#things.get(`${area}p/`)!;
    return this.#change([pile], node, async ({ kv }, id) => {
      await (this.#prng.chance(0.5) ? kv.add(pile.name, id, writing) : kv.put(pile.name + id, id, writing));
      this.#piled.set(pile.name, (this.#piled.get(pile.name) ?? 0) + 1);
      return new Map([[pile.name, numberLevel(this.#piled.get(pile.name)!)]]);
    });
  }

  #append(area: string, node: NodeId): Promise<boolean> {
    const log = this.#things.get(`${area}log`)!;
    return this.#change([log], node, async (api, id) => {
      if (!this.#created.has(log.name)) await api.log(log.name).create(writing);
      this.#created.add(log.name);
      return new Map([[log.name, numberLevel((await api.log(log.name).append(id, writing)).next)]]);
    });
  }

  /** Some reads race with the write, and may see it before the writer does. */
  async #change(
    things: readonly Thing[],
    node: NodeId,
    call: (api: Api, id: string) => Promise<Shown>,
  ): Promise<boolean> {
    const [{ loop: { queue } }, prng] = [this.#stage, this.#prng];
    const id = `w${++this.#ids}`;
    const who = `${id} at n${node}`;
    const write: Access = {
      who,
      isWrite: true,
      versions: new Map(),
      calledAt: queue.now,
      answeredAt: Infinity,
    };
    this.#writes.set(id, write);
    this.#accesses.push(write);
    queue.after(prng.range(0, prng.pick([10, 150])), () => {
      this.#detach(this.#read(prng.pick(things), prng.pick(this.#stage.nodes())));
    });
    const shown = await this.#stage.ask(node, (api) => call(api, id));
    if (shown === null) return false;
    write.answeredAt = queue.now;
    for (const [name, version] of this.#registersIn(shown)) write.versions.set(name, version);
    this.#learn(shown, who);
    return true;
  }

  // ── Reads ────────────────────────────────────────────────────────────────────────────────────────────────

  #learn(shown: Shown, who: string): void {
    const { now } = this.#stage.loop.queue;
    const news = [...shown].filter(([name, level]) =>
      level !== null && this.#levels.raise(name, level, who, now)
    );
    for (const node of news.length === 0 || this.#stage.isClosing() ? [] : this.#stage.nodes()) {
      this.#detach(this.#read(this.#things.get(this.#prng.pick(news)[0])!, node));
    }
  }

  async #read(thing: Thing, node: NodeId): Promise<boolean> {
    const [{ loop: { queue } }, prng] = [this.#stage, this.#prng];
    const calledAt = queue.now;
    const boundMs = prng.chance(0.15) ? prng.pick([0, 30, 200, 600]) : null;
    const [latest, horizon] = [
      this.#levels.horizon(calledAt),
      this.#levels.horizon(calledAt - (boundMs ?? 0)),
    ];
    const options = { timeoutMs: readMs, ...boundMs !== null && { maxStalenessMs: boundMs } };
    const how = prng.pick(["one", "one", "one", "one", "area", "area", "all"] as const);
    const shown = await this.#stage.ask(node, (api) => this.#look(api, thing, how, options));
    if (shown === null) return false;
    const what = how === "one" || thing.kind === "log"
      ? thing.name
      : how === "area"
      ? thing.area
      : "all keys";
    const who = `a read of ${what} at n${node}`;
    for (const name of shown.keys()) {
      const level = shown.get(name) ?? this.#absence(name, horizon);
      shown.set(name, level);
      const due = this.#levels.due(name, horizon);
      demand(
        level >= (due?.level ?? ""),
        boundMs === null ? "stale-read" : "stale-bounded-read",
        () =>
          `${who} from ${calledAt} to ${queue.now} ms, with a bound of ${
            boundMs ?? 0
          } ms, shows ${name} at ` +
          `"${level}", although ${due!.who} showed "${due!.level}" at ${due!.at} ms`,
      );
      if (level < (this.#levels.due(name, latest)?.level ?? "")) this.counts.staleReads++;
    }
    this.counts[boundMs === null ? "eagerReads" : "boundedReads"]++;
    if (boundMs === null) {
      const versions = new Map(this.#registersIn(shown));
      this.#accesses.push({ who, isWrite: false, versions, calledAt, answeredAt: queue.now });
    }
    this.#learn(shown, who);
    return true;
  }

  #absence(name: string, horizon: Horizon): string {
    return this.#doomed.has(name) && this.#levels.due(name, horizon) !== undefined ? gone : "";
  }

  async #look(api: Api, thing: Thing, how: "one" | "area" | "all", options: ReadOptions): Promise<Shown> {
    const { kind, name, area } = thing;
    if (kind === "log") return new Map([[name, numberLevel(await tailOf(api, name, options))]]);
    if (how === "one" && kind === "pile") {
      return new Map([[name, numberLevel((await api.kv.count({ prefix: name, ...options })).count)]]);
    }
    if (how === "one") return new Map([[name, this.#levelOf(thing, await api.kv.get(name, options))]]);
    const areas = how === "area" ? [area] : this.#stage.areas;
    const page = await api.kv.scan({ start: areas[0]!, end: `${areas.at(-1)}~`, limit: 1_000, ...options });
    const entries = new Map(page.entries.map((entry) => [entry.key!, entry]));
    const shown: Shown = new Map();
    for (const one of page.cursor === null ? this.#things.values() : []) {
      if (one.kind === "log" || !areas.includes(one.area)) continue;
      const level = one.kind === "pile"
        ? numberLevel(page.entries.filter(({ key }) => key!.startsWith(one.name)).length)
        : this.#levelOf(one, entries.get(one.name) ?? null);
      shown.set(one.name, level);
    }
    return shown;
  }

  #levelOf({ kind, name }: Thing, entry: Entry | null): string | null {
    if (kind === "brief") return entry && present;
    if (entry !== null) this.#writes.get(entry.text())!.versions.set(name, entry.version);
    return entry?.version ?? "";
  }

  // ─────────────────────────────────────────────────────────────────────────────────────────────────────────

  #thing(kind: Thing["kind"], area: string, suffix: string): Thing {
    const thing = { kind, area, name: area + suffix };
    this.#things.set(thing.name, thing);
    return thing;
  }

  #register(area: string): Thing {
    return this.#things.get(`${area}r${this.#prng.int(2)}`)!;
  }

  #registersIn(shown: Shown): (readonly [string, string])[] {
    return [...shown].flatMap(([name, level]) =>
      this.#things.get(name)!.kind === "register" ? [[name, level!] as const] : []
    );
  }

  #once(id: string): { readonly idempotencyKey?: string } {
    return this.#prng.chance(0.3) ? { idempotencyKey: `eager-${id}` } : {};
  }

  #detach(work: Promise<unknown>): void {
    work.catch((error) => this.#stage.loop.fail(error));
  }
}

async function tailOf(api: Api, name: string, options: ReadOptions): Promise<number> {
  try {
    return (await api.log(name).read({ ...options, limit: 1 })).tail;
  } catch (error) {
    if (error instanceof CarillonError && error.code === "not-found") return 0;
    throw error;
  }
}
