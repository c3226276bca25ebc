/**
 * Clients that get, put, compare-and-set, delete and scan a few keys through any node. Each key's history must be
 * linearizable, and all responses must pass the checks in check/versions.ts.
 */
import type { Millis } from "../../../core/ids.ts";
import type { Entry, IdempotentOptions, Kv, ReadOptions, WriteResult } from "../../../services/api.ts";
import type { RegisterAnswer, RegisterOperation, RegisterRequest } from "../../harness/register.ts";
import { demandLinearizable, Turns } from "../check/linearizable.ts";
import { demandStrict, type Timed } from "../check/strict.ts";
import type { Versions } from "../check/versions.ts";
import { excused } from "../../search/excusing.ts";
import type { Client, Reply } from "../client.ts";
import { groupOfKey, type Kit, newValue, type Users } from "./kit.ts";
import { Once, sendWith } from "./once.ts";

/** With more operations or clients on one key, the search takes too long. */
const operationsMax = 700;
const clientsPerKey = 6;
/** Maximum number of attempts for a write with an idempotency key. */
const triesMax = 4;

export class Registers implements Users {
  readonly #kit: Kit;
  readonly #versions: Versions;
  readonly #histories = new Map<string, RegisterOperation[]>();
  readonly #turns = new Turns();
  readonly #writes: Timed[] = [];
  /** `#keys` are never deleted, so that their histories can be searched. `#deletable` are also deleted. */
  readonly #keys: readonly string[];
  readonly #deletable: readonly string[];
  #generation = 0;

  constructor(kit: Kit) {
    this.#kit = kit;
    this.#versions = kit.versions;
    const { keys, clients } = kit.world.plan.work;
    const count = Math.max(keys, Math.ceil(clients.registers! / clientsPerKey));
    const names = (prefix: string): string[] =>
      Array.from({ length: count }, (_, index) => `${index % 2 === 0 ? "a" : "z"}-${prefix}${index}`);
    this.#keys = names("r");
    this.#deletable = names("d");
    kit.versions.writtenAlone([...this.#keys, ...this.#deletable]);
  }

  begin(count: number): Promise<void>[] {
    const roamers = Math.floor(count / 3);
    return [
      ...Array.from(
        { length: count - roamers },
        (_, at) => this.#use(this.#kit.client(`register ${at + 1}`)),
      ),
      ...Array.from({ length: roamers }, (_, at) => this.#roam(this.#kit.client(`roamer ${at + 1}`))),
    ];
  }

  async finish(client: Client): Promise<void> {
    await Promise.all([...this.#keys, ...this.#deletable].map(async (name) => {
      const key = this.#current(name);
      await this.#mustRead(client, key, "linearizable");
      await this.#mustRead(client, key, "local");
    }));
  }

  checkSoFar(): void {
    this.#check(this.#turns.completeUntil);
  }

  check(): void {
    this.#check(Infinity);
  }

  #check(until: Millis): void {
    if (this.#kit.world.plan.topology.order.merge === "ts") demandStrict(this.#writes);
    for (const [key, history] of this.#histories) {
      demandLinearizable(this.#kit.world, key, history.slice(0, operationsMax), until);
    }
  }

  async #use(client: Client): Promise<void> {
    const { prng } = client;
    const { thinkMs } = this.#kit;
    while (!client.closing) {
      await client.pause(thinkMs);
      using _ = this.#turns.begin(client.now);
      const key = this.#current(prng.pick(this.#keys));
      const chance = prng.unit();
      if (chance < 0.3) await this.#get(client, key);
      else if (chance < 0.55) await this.#put(client, key);
      else if (chance < 0.75) await this.#compareAndSet(client, key);
      else if (chance < 0.86) await this.#writeOrDelete(client, this.#current(prng.pick(this.#deletable)));
      else if (chance < 0.93) await this.#scan(client, prng.pick(["a-", "z-"]));
      else await this.#scan(client, "");
    }
  }

  async #roam(client: Client): Promise<void> {
    while (!client.closing) {
      await client.pause(this.#kit.thinkMs);
      client.moveOn();
      if (client.prng.chance(0.2)) await this.#scan(client, "");
      const key = this.#current(client.prng.pick(this.#keys));
      await this.#read(client, key, await this.#anyConsistency(client, key));
    }
  }

  /** The key's present name. It changes now and then, so that no history becomes too long to search. */
  #current(key: string): string {
    return `${key}-${this.#generation}`;
  }

  async #get(client: Client, key: string): Promise<string | null | undefined> {
    const reply = await this.#read(client, key, {});
    if (!reply.ok) return undefined;
    this.#record(client, key, { kind: "get" }, reply, {
      kind: "value",
      value: reply.value.entry?.text() ?? null,
    });
    return reply.value.entry?.text() ?? null;
  }

  async #put(client: Client, key: string): Promise<void> {
    const value = newValue(this.#kit.world, { keys: [key] });
    const reply = await this.#write(client, key, value, (kv, options) => kv.put(key, value, options));
    if (reply === null) return;
    this.#record(client, key, { kind: "put", value }, reply, reply.ok ? { kind: "written" } : null);
  }

  /**
   * Compares by version. For the search this counts as a comparison by value, because no two writes have the
   * same value.
   */
  async #compareAndSet(client: Client, key: string): Promise<void> {
    const before = await this.#read(client, key, {});
    if (!before.ok) return;
    const { entry } = before.value;
    const expected = entry?.text() ?? null;
    this.#record(client, key, { kind: "get" }, before, { kind: "value", value: expected });
    if (client.prng.chance(0.5)) await client.pause(5);
    const value = newValue(this.#kit.world, { keys: [key] });
    const reply = await this.#write(
      client,
      key,
      value,
      (kv, options) => kv.put(key, value, { ...options, ifVersion: entry?.version ?? null }),
    );
    if (reply === null) return;
    const answer: RegisterAnswer | null = !reply.ok
      ? null
      : reply.value.ok
      ? { kind: "written" }
      : { kind: "refused" };
    this.#record(client, key, { kind: "cas", expected, value }, reply, answer);
  }

  async #writeOrDelete(client: Client, key: string): Promise<void> {
    const { prng } = client;
    const value = newValue(this.#kit.world, { keys: [key] });
    if (prng.chance(0.3)) return void await this.#read(client, key, await this.#anyConsistency(client, key));
    if (prng.chance(0.6)) {
      const verb = prng.pick(["put", "insert", "update"] as const);
      return void await this.#write(client, key, value, (kv, options) => kv[verb](key, value, options));
    }
    using _ = this.#versions.deleting(key, client.now);
    const reply = await client.ask(({ kv }) => kv.delete(key, { timeoutMs: client.timeoutMs }));
    if (!reply.ok && reply.outcome === "unknown") this.#versions.unknownDeletion(key, reply.calledAt);
    if (!reply.ok || !reply.value.ok) return;
    const { existed, position } = reply.value;
    if (existed) this.#versions.write(key, position, null, client.name);
    this.#versions.tell({
      ...reply,
      key,
      value: null,
      version: existed ? position : "",
      position,
      linearizable: true,
      who: client.name,
    });
  }

  async #anyConsistency(client: Client, key: string): Promise<ReadOptions> {
    const chance = client.prng.unit();
    if (chance < 0.3) return { consistency: "local" };
    if (chance < 0.5) return {};
    const before = await this.#read(client, key, {});
    if (!before.ok) return {};
    client.moveOn();
    return { consistency: "session", after: before.value.position };
  }

  async #read(
    client: Client,
    key: string,
    options: ReadOptions,
  ): Promise<Reply<{ readonly entry: Entry | null; readonly position: string }>> {
    const reply = await client.ask(({ kv }) => kv.read(key, { ...options, timeoutMs: client.timeoutMs }));
    if (!reply.ok) return reply;
    const { entry, position } = reply.value;
    // A session's position may lie between commands. The response is then valid up to there, although the replica
    // reports an earlier position.
    const upTo = options.after !== undefined && options.after > position ? options.after : position;
    this.#tell(client, key, entry, upTo, reply, (options.consistency ?? "linearizable") === "linearizable");
    return reply;
  }

  /**
   * Returns null if the write certainly had no effect. With an idempotency key, the client retries an unknown outcome.
   */
  async #write(
    client: Client,
    key: string,
    value: string,
    call: (kv: Kv, options: IdempotentOptions) => Promise<WriteResult>,
  ): Promise<Reply<WriteResult> | null> {
    const { world } = this.#kit;
    const once = client.prng.chance(0.4) ? new Once(client) : null;
    const isStrict = client.prng.chance(0.2);
    const options = {
      timeoutMs: client.timeoutMs,
      ...(once !== null ? { idempotencyKey: `w${value.slice(0, 11)}` } : {}),
      ...(isStrict ? { strict: true } : {}),
    };
    const calledAt = client.now;
    let unknown = false;
    for (let tries = 1;; tries++) {
      const reply = await client.ask(async ({ kv }) => {
        const result = await sendWith(once, options, (options) => call(kv, options));
        if (result.ok) world.acknowledged.acknowledge(value, groupOfKey(world, key), client);
        return result;
      });
      if (reply.ok) {
        const { value: result } = reply;
        if (result.ok) {
          if (!(world.losses.strikes(key) && excused("struck-data"))) {
            this.#writes.push({
              who: client.name,
              position: result.version,
              calledAt,
              answeredAt: reply.answeredAt,
              isStrict,
            });
          }
          this.#versions.write(key, result.version, value, client.name);
          this.#versions.tell({
            ...reply,
            calledAt,
            key,
            value,
            version: result.version,
            position: result.version,
            linearizable: true,
            who: client.name,
          });
        } else if (result.replayed !== true) {
          this.#tell(client, key, result.current, result.position, { ...reply, calledAt }, true);
        }
        return { ...reply, calledAt };
      }
      if (reply.outcome === "unknown" || reply.code === "in-progress") unknown = true;
      if (once !== null && tries < triesMax && unknown && !client.closing) {
        await client.pause(20);
        continue;
      }
      if (unknown) return { ...reply, calledAt };
      this.#versions.refused(value, `${reply.code} at n${reply.node}`);
      return null;
    }
  }

  /** All keys, or those of one partition. A page shows what was there at one position. */
  async #scan(client: Client, prefix: string): Promise<void> {
    const reply = await client.ask(({ kv }) =>
      kv.scan({ prefix, limit: 1_000, timeoutMs: client.timeoutMs })
    );
    if (!reply.ok) return;
    const { entries, position, cursor } = reply.value;
    for (const entry of entries) this.#tell(client, entry.key, entry, position, reply, true);
    // Another node has replicas of the other groups.
    if (cursor !== null) return;
    const found = new Set(entries.map(({ key }) => key));
    for (const key of [...this.#keys, ...this.#deletable].map((name) => this.#current(name))) {
      if (key.startsWith(prefix) && !found.has(key)) this.#tell(client, key, null, position, reply, true);
    }
  }

  async #mustRead(client: Client, key: string, consistency: "linearizable" | "local"): Promise<void> {
    for (;;) {
      const reply = await client.ask(({ kv }) => kv.read(key, { consistency, timeoutMs: client.timeoutMs }));
      if (reply.ok) {
        this.#tell(client, key, reply.value.entry, reply.value.position, reply, true);
        if (this.#histories.has(key)) {
          this.#record(client, key, { kind: "get" }, reply, {
            kind: "value",
            value: reply.value.entry?.text() ?? null,
          });
        }
        return;
      }
      await client.pause(20);
    }
  }

  #tell(
    client: Client,
    key: string,
    entry: Entry | null,
    position: string,
    { calledAt, answeredAt }: { readonly calledAt: number; readonly answeredAt: number },
    linearizable: boolean,
  ): void {
    const [value, version] = [entry?.text() ?? null, entry?.version ?? ""];
    this.#versions.tell({
      key,
      value,
      version,
      position,
      calledAt,
      answeredAt,
      linearizable,
      who: `${client.name} at n${client.node}`,
    });
  }

  #record(
    client: Client,
    key: string,
    request: RegisterRequest,
    times: { readonly calledAt: number; readonly answeredAt: number },
    answer: RegisterAnswer | null,
  ): void {
    const history = this.#histories.get(key) ?? [];
    this.#histories.set(key, history);
    history.push({
      client: client.name,
      request,
      answer,
      calledAt: times.calledAt,
      answeredAt: times.answeredAt,
    });
    if (history.length > operationsMax - 100) this.#generation++;
  }
}
