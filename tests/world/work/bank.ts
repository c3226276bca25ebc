/**
 * The bank of examples/bank, on the library's state machines. Its replicas keep their state in memory or in a durable store, and
 * are killed at random steps. Replicas must agree, each call is applied once, and the history is linearizable.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { Millis } from "../../../core/ids.ts";
import type { Logs, Machine, StateMachine } from "../../../edge/state_machine/api.ts";
import { LoggedStateMachine } from "../../../edge/state_machine/state_machine.ts";
import { bank, type Command, partitionOf, type Result } from "../../../examples/bank/bank.ts";
import { Mortal } from "../../harness/mortal.ts";
import { excused } from "../../search/excusing.ts";
import { demand } from "../../sim/oracle/violation.ts";
import { demandAcyclic } from "../check/cycles.ts";
import type { Client } from "../client.ts";
import { outsideClock } from "../runtime.ts";
import type { Kit, Users } from "./kit.ts";

/** The groups of the plan split keys between these letters. */
const accounts = ["a/x", "a/y", "n/x", "z/x", "z/y"];
const partitions = [...new Set(accounts.map(partitionOf))];
/** More would only cost time. */
const callsMax = 60;

type Numbered = Command & { readonly number: number };
type Results = Readonly<Record<string, Result>>;

interface Call {
  readonly who: string;
  readonly command: Numbered;
  readonly partitions: readonly string[];
  readonly calledAt: Millis;
  answeredAt: Millis;
  outcome: "none" | "unknown" | "applied";
  results?: Results;
}

interface Store {
  cursor: string | null;
  balances: ReadonlyMap<string, number>;
}

export class Bank implements Users {
  readonly finishesFirst = true;
  readonly counts = { "bank calls": 0, "bank replicas": 0 };
  readonly #kit: Kit;
  readonly #calls: Call[] = [];
  /** By partition and offset, what each replica has applied there: the call's number, its result and the state afterwards. */
  readonly #applied = new Map(partitions.map((name) => [name, new Map<number, Set<string>>()]));
  readonly #stores = new Map<string, Store>();
  #finished: Promise<void> | null = null;

  constructor(kit: Kit) {
    this.#kit = kit;
  }

  begin(count: number): Promise<void>[] {
    const replicas = partitions.flatMap((partition) => {
      const kinds = this.#kit.prng.split(partition).pick([["memory"], ["durable"], ["memory", "durable"]]);
      return kinds.map((kind) =>
        this.#serveUntilClosing(this.#kit.client(`${kind} replica of ${partition}`), partition)
      );
    });
    const callers = Array.from(
      { length: count },
      (_, index) => this.#use(this.#kit.client(`customer ${index + 1}`)),
    );
    return [...replicas, ...callers];
  }

  /** Each store resumes, or a new replica catches up, and a last call passes everything that is in the logs. */
  finish(client: Client): Promise<void> {
    return this.#finished ??= (async () => {
      const lives = new Map<string, Mortal | null>();
      do {
        for (const name of partitions) {
          if (!lives.get(name)?.isAlive) {
            lives.set(name, this.#serve(client, name, this.#stores.get(name), Infinity));
          }
        }
        await client.pause(50);
      } while (!await this.#call(client, { total: true }, partitions, 1));
      for (const life of lives.values()) life?.kill();
    })();
  }

  checkSoFar(): void {
    this.#check(false);
  }

  check(): void {
    this.#check(true);
  }

  /** Until the end, a call may be applied in only some of its partitions. */
  #check(isFinal: boolean): void {
    const orders = partitions.map((partition) => this.#orderOf(partition));
    const placed = this.#calls.map((call) => {
      const { who, command: { number }, outcome } = call;
      const appends = orders.flatMap((order, index) =>
        order.flatMap((one, at) => one.number === number ? [{ list: partitions[index]!, at }] : [])
      );
      const lists = appends.map(({ list }) => list).join();
      const allowed = {
        none: [""],
        applied: [call.partitions.join()],
        unknown: ["", call.partitions.join()],
      };
      demand(
        isFinal
          ? allowed[outcome].includes(lists)
          : new Set(appends.map(({ list }) => list)).size === appends.length,
        "bank",
        () =>
          `call ${number} of ${who} to ${call.partitions} has the outcome ${outcome}, and is applied in [${lists}]`,
      );
      return { ...call, who: `call ${number} of ${who}`, appends, reads: [] };
    });
    demandAcyclic(placed.filter(({ appends }) => appends.length > 0), "the bank's calls");
    this.#replay(orders);
  }

  /** Runs the calls in that order on one sequential bank, which must give the same results. */
  #replay(orders: { number: number; result: Result }[][]): void {
    const balances = new Map<string, number>();
    const isNext = (call: Call): boolean =>
      call.partitions.every((name) => orders[partitions.indexOf(name)]![0]?.number === call.command.number);
    for (let call = this.#calls.find(isNext); call !== undefined; call = this.#calls.find(isNext)) {
      const { command, results } = call;
      const expected = sequentially(balances, command);
      for (const partition of call.partitions) {
        const { result } = orders[partitions.indexOf(partition)]!.shift()!;
        const told = results?.[partition] ?? result;
        demand(
          result === expected(partition) && told === result,
          "bank",
          () =>
            `${JSON.stringify(command)} in ${partition} gives ${result} and returns ${told}, not ${
              expected(partition)
            }`,
        );
      }
    }
  }

  #orderOf(partition: string): { number: number; result: Result }[] {
    return [...this.#applied.get(partition)!].sort(([a], [b]) => a - b).map(([offset, seen]) => {
      demand(
        seen.size === 1,
        "bank",
        () => `replicas of ${partition} differ at offset ${offset}: ${[...seen]}`,
      );
      return JSON.parse([...seen][0]!);
    });
  }

  async #use(client: Client): Promise<void> {
    const { prng } = client;
    while (!client.closing) {
      await client.pause(this.#kit.thinkMs);
      if (this.#calls.length >= callsMax) continue;
      const [from, to] = prng.shuffle(accounts) as [string, string];
      const [command, named] = prng.pick<[Command, readonly string[]]>([
        [{ deposit: prng.between(1, 100), to }, [partitionOf(to)]],
        [{ transfer: prng.between(1, 60), from, to }, [from, to].map(partitionOf)],
        [{ transfer: prng.between(1, 60), from, to }, [from, to].map(partitionOf)],
        [{ balance: from }, [partitionOf(from)]],
        [{ total: true }, prng.sample(partitions, 2)],
      ]);
      await this.#call(client, command, named, prng.chance(0.5) ? 4 : 0);
    }
  }

  /** With `tries`, the call has an idempotency key, and is repeated at other nodes. Returns whether it got its results. */
  async #call(client: Client, given: Command, named: readonly string[], tries: number): Promise<boolean> {
    const command = { ...given, number: this.#calls.length };
    const call: Call = {
      who: client.name,
      command,
      partitions: partitions.filter((name) => named.includes(name)),
      calledAt: client.now,
      answeredAt: Infinity,
      outcome: "none",
    };
    this.#calls.push(call);
    const options = {
      timeoutMs: client.timeoutMs,
      ...tries > 0 && { idempotencyKey: `bank ${command.number}` },
    };
    for (let turn = 0; turn < Math.max(1, tries) && call.results === undefined; turn++) {
      // The replicas have stopped, so retries would only use up the time of the final checks.
      if (turn > 0 && client.closing) break;
      const process = this.#start(client, Infinity);
      if (process === null) continue;
      const outcome = await Promise.race([
        process.machine.call(named, command, options).then((results) => {
          [call.results, call.answeredAt] = [results, client.now];
          this.counts["bank calls"]++;
          return "applied" as const;
        }, (error) => this.#tolerate(client, error).outcome),
        process.life.died.then(() => "unknown" as const),
      ]);
      process.life.kill();
      if (outcome !== "none" && call.outcome !== "applied") call.outcome = outcome;
      if (call.results === undefined) client.moveOn();
    }
    return call.results !== undefined;
  }

  async #serveUntilClosing(client: Client, partition: string): Promise<void> {
    const { prng } = client;
    if (client.name.startsWith("durable")) this.#stores.set(partition, { cursor: null, balances: new Map() });
    const store = client.name.startsWith("durable") ? this.#stores.get(partition) : undefined;
    while (!client.closing) {
      const life = this.#serve(client, partition, store, prng.chance(0.3) ? Infinity : prng.between(10, 200));
      while (life?.isAlive && !client.closing) await this.#kit.world.loop.sleep(50);
      life?.kill();
      // Sometimes it stays away until the log is trimmed.
      await client.pause(prng.chance(0.2) ? 500 : 20);
      client.moveOn();
    }
  }

  #serve(client: Client, partition: string, store: Store | undefined, steps: number): Mortal | null {
    const process = this.#start(client, steps);
    if (process === null) return null;
    const { life, machine } = process;
    const balances = new Map(store?.balances);
    const rules = bank(balances);
    const observed: Machine<Numbered, Result, [string, number]> = {
      ...rules,
      apply: async (command, context) => {
        const result = await rules.apply(command, context);
        const applied = this.#applied.get(partition)!;
        const seen = JSON.stringify({ number: command.number, result, state: [...balances].sort() });
        if (life.step()) {
          applied.set(context.offset, (applied.get(context.offset) ?? new Set<string>()).add(seen));
        }
        return result;
      },
      ...store && {
        cursor: store.cursor,
        commit: (cursor) =>
          void (life.step() && Object.assign(store, { cursor, balances: new Map(balances) })),
      },
    };
    this.counts["bank replicas"]++;
    const onError = (error: Error): void => this.#kit.world.say(() => `${client.name}: ${error.message}`);
    machine.serve(partition, observed, { snapshotEvery: client.prng.between(2, 12), onError })
      .then((replica) => replica.done)
      .catch((error) => {
        const { facts } = this.#tolerate(client, error);
        if (store && facts["reason"] === "rolled-back") {
          Object.assign(store, { cursor: null, balances: new Map() });
        }
      })
      .catch((error) => this.#kit.world.loop.fail(error))
      .finally(life.kill);
    return life;
  }

  /** A process that embeds a node dies with it. Null while that node is down. */
  #start(client: Client, steps: number): { life: Mortal; machine: StateMachine<Numbered, Result> } | null {
    const source = client.source();
    if (source === null) return null;
    const life = new Mortal(
      { clock: outsideClock(this.#kit.world.loop), entropy: () => client.prng.next() },
      steps,
    );
    const forget = source.incarnation?.onEnd(life.kill);
    void life.died.then(forget);
    const logs: Logs = life.connect(source.api);
    return { life, machine: new LoggedStateMachine<Numbered, Result>(logs, { partitions }, life.platform) };
  }

  /** Without a loss of writes, only outages and missing replicas may fail a call, and nothing may stop a running replica. */
  #tolerate(client: Client, error: unknown): CarillonError {
    if (!(error instanceof CarillonError)) throw error;
    const { world } = this.#kit;
    world.say(() => `${client.name} is told ${error.outcome}: ${error.message}`);
    const isOutage = error.facts["reason"] === undefined && outageCodes.includes(error.code);
    demand(
      isOutage || world.losses.any && excused("struck-workload"),
      "bank",
      () => `${client.name}: ${error.message}`,
    );
    return error;
  }
}

/** `not-found`: no replica has created the logs yet. */
const outageCodes: readonly string[] = [
  ...["timeout", "no-quorum", "unreachable", "overloaded", "joining", "draining", "disk-full", "behind"],
  ...["closed", "in-progress", "not-found"],
];

/** Returns the result of each partition. */
function sequentially(balances: Map<string, number>, command: Command): (partition: string) => Result {
  const balanceOf = (account: string): number => balances.get(account) ?? 0;
  const add = (account: string, amount: number): unknown =>
    balances.set(account, balanceOf(account) + amount);
  if ("balance" in command) return () => balanceOf(command.balance);
  if ("total" in command) {
    return (partition) =>
      accounts.reduce((sum, one) => partitionOf(one) === partition ? sum + balanceOf(one) : sum, 0);
  }
  const isRefused = "transfer" in command && balanceOf(command.from) < command.transfer;
  if ("deposit" in command) add(command.to, command.deposit);
  else if (!isRefused) {
    add(command.from, -command.transfer);
    add(command.to, command.transfer);
  }
  return () => !isRefused;
}
