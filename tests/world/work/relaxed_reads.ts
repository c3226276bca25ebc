/**
 * Users who take their session from node to node, read with a maximum staleness, and run transaction functions. Each thing
 * that they read has a level that only rises: the version of a key, or the length of a log or tally. A read must show at
 * least the level that its session has seen, and the one that was acknowledged a bound ago.
 */
import type { Millis } from "../../../core/ids.ts";
import type { CallOptions, Entry, ReadOptions, Session, Transaction } from "../../../services/api.ts";
import { excused } from "../../search/excusing.ts";
import { demand } from "../../sim/oracle/violation.ts";
import type { Client, Reply } from "../client.ts";
import type { Kit, Users } from "./kit.ts";

/** They are in different groups, and in the ranges that plans move. */
const registers: readonly string[] = ["a", "n", "z"].map((letter) => `${letter}-relaxed`);
/** One client counts in them in turn, through different nodes. So the first equals the second, or is one ahead. */
const steps = ["z-step", "a-step"] as const;
const log = "relaxed";
const boundsMs: readonly Millis[] = [0, 30, 100, 250, 600];

/** By name. They compare as text. Null for an absent register. */
type Levels = ReadonlyMap<string, string | null>;

interface User {
  readonly client: Client;
  token: string | undefined;
  readonly seen: Map<string, string>;
}

export class RelaxedReads implements Users {
  readonly counts = {
    boundedReads: 0,
    staleReads: 0,
    sessionReads: 0,
    transacted: 0,
    transactReruns: 0,
    readOnlyFunctions: 0,
    readOnlyReruns: 0,
  };
  readonly #kit: Kit;
  /** Each transaction function adds its id to both. */
  readonly #tallies: readonly string[];
  /** The length of the tallies. */
  readonly #total = "a-total";
  readonly #acknowledged: { readonly name: string; readonly level: string; readonly at: Millis }[] = [];
  /** `position` is absent without a response. */
  readonly #deletions: { readonly name: string; position?: string }[] = [];
  /** For each of `steps`, the highest count that has been acknowledged. */
  readonly #counted: number[] = [0, 0];
  readonly #outcomes = new Map<string, "applied" | "none" | "unknown">();

  constructor(kit: Kit) {
    this.#kit = kit;
    kit.versions.unreportedDeletions(registers);
    this.#tallies = ["a-tally", this.#spansGroups ? "z-tally" : "a-tally-2"];
  }

  get #spansGroups(): boolean {
    return this.#kit.world.plan.topology.order.merge === "ts";
  }

  begin(count: number): Promise<void>[] {
    const users = Array.from(
      { length: count },
      (_, index) =>
        this.#act({ client: this.#kit.client(`user ${index + 1}`), token: undefined, seen: new Map() }),
    );
    if (!this.#spansGroups) return users;
    return [...users, this.#count(this.#kit.client("counter")), this.#compare(this.#kit.client("comparer"))];
  }

  async finish(client: Client): Promise<void> {
    const user: User = { client, token: undefined, seen: new Map() };
    while (!await this.#audit(user)) await client.pause(20);
  }

  check(): void {}

  async #act(user: User): Promise<void> {
    const { client, client: { prng } } = user;
    while (!client.closing) {
      await client.pause(this.#kit.thinkMs);
      const name = prng.pick([...registers, ...registers, log, this.#tallies[1]!]);
      if (prng.chance(0.4)) await this.#write(user, name);
      // Without a pause, so that the next node has had no time to catch up.
      for (let reads = prng.between(1, 2); reads > 0; reads--) {
        client.moveOn();
        await this.#read(user, name);
      }
      if (prng.chance(0.05)) await this.#audit(user);
    }
  }

  /** The levels that `call` returns become part of the session. */
  async #ask(
    user: User,
    call: (session: Session, options: CallOptions) => Promise<Levels>,
  ): Promise<Reply<Levels>> {
    const { client } = user;
    let session: Session | undefined;
    const reply = await client.ask((api) =>
      call(session = api.session(user.token), { timeoutMs: client.timeoutMs })
    );
    if (!reply.ok) return reply;
    user.token = session!.sessionToken();
    for (const [name, level] of reply.value) {
      if (level !== null && level > (user.seen.get(name) ?? "")) user.seen.set(name, level);
    }
    return reply;
  }

  async #write(user: User, name: string): Promise<void> {
    const reply =
      await (name === log
        ? this.#append(user)
        : registers.includes(name)
        ? this.#change(user, name)
        : this.#tally(user));
    for (const [name, level] of reply.ok ? reply.value : []) {
      this.#acknowledged.push({ name, level: level!, at: reply.answeredAt });
    }
  }

  #append(user: User): Promise<Reply<Levels>> {
    return this.#ask(user, async (session, options) => {
      if (Number(user.seen.get(log) ?? 0) === 0) await session.log(log).create(options);
      return new Map([[log, lengthLevel((await session.log(log).append("record", options)).next)]]);
    });
  }

  #change(user: User, name: string): Promise<Reply<Levels>> {
    const { prng } = user.client;
    const deletes = prng.chance(0.2);
    const names = !deletes && this.#spansGroups && prng.chance(0.5) ? registers : [name];
    return this.#ask(user, async (session, options) => {
      const deletion: { readonly name: string; position?: string } = { name };
      if (deletes) this.#deletions.push(deletion);
      const result = deletes
        ? await session.kv.delete(name, options)
        : names.length === 1
        ? await session.kv.put(name, "value", options)
        : await names.reduce((txn, name) => txn.put(name, "value"), session.txn()).commit(options);
      const position = deletion.position = "version" in result ? result.version : result.position;
      return new Map(names.map((name) => [name, position]));
    });
  }

  async #tally(user: User): Promise<Reply<Levels>> {
    const id = String(this.#outcomes.size);
    this.#outcomes.set(id, "unknown");
    let runs = 0;
    const reply = await this.#ask(user, (session, options) =>
      session.transact(async (tx) => {
        if (runs++ > 0) this.counts.transactReruns++;
        const ids = [...await this.#idsIn(tx), id];
        for (const name of this.#tallies) {
          tx.delete(name);
          tx.increment(name, 2);
          tx.increment(name, 3);
          const own = (await tx.get(name))?.text();
          demand(own === "5", "transact", () => `a function reads ${own} after adding 2 and 3`);
          tx.put(name, { json: ids });
        }
        // Blind, so that their total shows whether each function's increments were applied once.
        tx.increment(this.#total, 3);
        tx.increment(this.#total, -2);
        const [own] = await tx.scan({ prefix: this.#tallies[0]!, limit: 1 });
        demand(
          `${idsOf(own ?? null)}` === `${ids}`,
          "transact",
          () => `a scan misses its own write of ${id}`,
        );
        return new Map(this.#tallies.map((name) => [name, lengthLevel(ids.length)]));
      }, options));
    this.#outcomes.set(id, reply.ok ? "applied" : reply.outcome);
    if (reply.ok) this.counts.transacted++;
    return reply;
  }

  /** Throws a violation on a torn view, which `transact` must not pass on. */
  async #idsIn(tx: Transaction): Promise<string[]> {
    const [first, second] = [idsOf(await tx.get(this.#tallies[0]!)), idsOf(await tx.get(this.#tallies[1]!))];
    this.#demand(
      this.#tallies,
      `${first}` === `${second}`,
      "transact",
      () => `the tallies differ: ${first} and ${second}`,
    );
    return first;
  }

  /** Resolves to whether it could read the tallies. */
  async #audit({ client }: User): Promise<boolean> {
    const before = new Map(this.#outcomes);
    const reply = await client.ask((api) =>
      api.transact(async (tx) => {
        const [ids, total] = [await this.#idsIn(tx), countOf(await tx.get(this.#total))];
        this.#demand([...this.#tallies, this.#total], total === ids.length, "transact", () =>
          `${ids.length} functions have counted ${total}`);
        return ids;
      }, { timeoutMs: client.timeoutMs })
    );
    for (const [id, outcome] of reply.ok ? before : []) {
      const times = reply.ok ? reply.value.filter((one) => one === id).length : 0;
      this.#demand(
        this.#tallies,
        outcome === "unknown" ? times <= 1 : times === (outcome === "applied" ? 1 : 0),
        "transact",
        () => `function ${id} had the outcome ${outcome}, and was applied ${times} times`,
      );
    }
    return reply.ok;
  }

  /** `max` makes a write harmless that is repeated, or applied late. */
  async #count(client: Client): Promise<void> {
    for (let turn = 0; !client.closing;) {
      const [index, count] = [turn % 2, Math.floor(turn / 2) + 1];
      await client.pause(this.#kit.thinkMs);
      client.moveOn();
      const reply = await client.ask((api) =>
        api.txn().max(steps[index]!, count).commit({ timeoutMs: client.timeoutMs })
      );
      if (!reply.ok) continue;
      this.#counted[index] = count;
      turn++;
    }
  }

  /** No transaction writes both steps, so only real time orders their writes. */
  async #compare(client: Client): Promise<void> {
    while (!client.closing) {
      await client.pause(this.#kit.thinkMs);
      client.moveOn();
      const [least, order] = [[...this.#counted], client.prng.shuffle([0, 1])];
      let runs = 0;
      const reply = await client.ask((api) =>
        api.transact(async (tx) => {
          if (runs++ > 0) this.counts.readOnlyReruns++;
          const counts = [0, 0];
          for (const index of order) {
            counts[index] = countOf(await tx.get(steps[index]!));
            await client.pause(this.#kit.thinkMs);
          }
          return counts;
        }, { timeoutMs: client.timeoutMs })
      );
      if (!reply.ok) continue;
      this.counts.readOnlyFunctions++;
      const lead = reply.value[0]! - reply.value[1]!;
      this.#demand(
        steps,
        (lead === 0 || lead === 1) && reply.value.every((count, index) => count >= least[index]!),
        "transact",
        () => `a function reads the steps ${reply.value} in run ${runs}, after ${least} were acknowledged`,
      );
    }
  }

  async #read(user: User, name: string): Promise<void> {
    const { client, client: { prng } } = user;
    const boundMs = prng.chance(0.5) ? prng.pick(boundsMs) : undefined;
    const isInSession = boundMs === undefined || prng.chance(0.3);
    const reader = isInSession ? user : { client, token: undefined, seen: new Map<string, string>() };
    const seen = new Map(reader.seen);
    const scans = prng.chance(0.25);
    const reply = await this.#ask(
      reader,
      (session, options) =>
        this.#levels(session, name, scans, {
          ...options,
          ...boundMs !== undefined && { maxStalenessMs: boundMs },
        }),
    );
    if (!reply.ok) return;
    this.counts[isInSession ? "sessionReads" : "boundedReads"]++;
    const { calledAt, node } = reply;
    for (const [name, level] of reply.value) {
      const read = `${client.name} at n${node} reads ${name} at ${level} from ${calledAt} ms`;
      const own = seen.get(name) ?? "";
      const related = name === log ? null : registers.includes(name) ? registers : this.#tallies;
      this.#demand(
        related,
        this.#shows(name, level, own),
        "session",
        () => `${read}, although it has seen ${own}`,
      );
      if (boundMs === undefined) continue;
      const due = this.#levelAt(name, calledAt - boundMs);
      this.#demand(
        related,
        this.#shows(name, level, due),
        "staleness",
        () => `${read}, although ${due} was acknowledged more than ${boundMs} ms earlier`,
      );
      if (!this.#shows(name, level, this.#levelAt(name, calledAt))) this.counts.staleReads++;
    }
  }

  async #levels(session: Session, name: string, scans: boolean, options: ReadOptions): Promise<Levels> {
    if (name === log) {
      const tail = await session.log(log).read({ ...options, limit: 1 }).then(({ tail }) => tail, (error) => {
        if (error.code === "not-found") return 0;
        throw error;
      });
      return new Map([[log, lengthLevel(tail)]]);
    }
    const levelOf = (name: string, entry: Entry | null): string | null =>
      registers.includes(name) ? entry?.version ?? null : lengthLevel(idsOf(entry).length);
    if (!scans) return new Map([[name, levelOf(name, await session.kv.get(name, options))]]);
    const entries = await Array.fromAsync(
      session.kv.list({ ...options, start: "a-r", end: "z-u", limit: 100 }),
    );
    const names = [...registers, ...this.#tallies];
    return new Map(
      names.map((name) => [name, levelOf(name, entries.find(({ key }) => key === name) ?? null)]),
    );
  }

  #levelAt(name: string, at: Millis): string {
    return this.#acknowledged.reduce(
      (most, one) => one.name === name && one.at < at && one.level > most ? one.level : most,
      "",
    );
  }

  #shows(name: string, level: string | null, least: string): boolean {
    if (level !== null) return level >= least;
    return least === "" ||
      this.#deletions.some((one) => one.name === name && (one.position ?? least) >= least);
  }

  /** `keys`: those that are written together. Null for the log, which may be in any group. */
  #demand(keys: readonly string[] | null, holds: boolean, oracle: string, message: () => string): void {
    const { losses } = this.#kit.world;
    const isStruck = keys?.some((key) => losses.strikes(key)) ?? losses.any;
    demand(holds || isStruck && excused("struck-data"), oracle, message);
  }
}

function idsOf(entry: Entry | null): string[] {
  return entry?.json<string[]>() ?? [];
}

function countOf(entry: Entry | null): number {
  return entry?.json<number>() ?? 0;
}

function lengthLevel(length: number): string {
  return String(length).padStart(6, "0");
}
