/**
 * The bank's oracle. It reads no record of the library, only what the programs see. A replica may apply a call in vain, but a state
 * is *final* once its result is recorded or acknowledged, or it is committed or restored. Final states must form one history,
 * which a sequential bank must reproduce.
 */
import type { Millis } from "../../../core/ids.ts";
import { demand } from "../../sim/oracle/violation.ts";
import { demandAcyclic } from "../check/cycles.ts";
import {
  accounts,
  type Command,
  copyOf,
  type Entry,
  feeOf,
  openingBalance,
  partitionOf,
  partitions,
  reserveOf,
  type Result,
  type State,
} from "./rules.ts";

export interface Call {
  readonly who: string;
  readonly command: Command;
  readonly partitions: readonly string[];
  readonly calledAt: Millis;
  answeredAt: Millis;
  outcome: "none" | "unknown" | "applied";
  results?: Readonly<Record<string, Result>>;
  /** The operator has tried to skip it. */
  mayBeSkipped?: boolean;
}

interface Sighting {
  readonly what: string;
  readonly state: State;
  readonly isFinal: boolean;
}

type Balances = Record<string, number>;

export class Ledger {
  readonly calls: Call[] = [];
  readonly #sightings = new Map<string, Sighting[]>(partitions.map((name) => [name, []]));
  /** By partition, the longest journal of a final state. */
  readonly #histories = new Map<string, readonly Entry[]>(partitions.map((name) => [name, []]));
  /** For each response, the states that can have given it. */
  readonly #acknowledged: { readonly call: Call; readonly partition: string; readonly states: State[] }[] =
    [];

  historyOf(partition: string): readonly Entry[] {
    return this.#histories.get(partition)!;
  }

  /** The number of calls that have timed out, and still wait in a log. */
  get backlog(): number {
    return this.calls.filter(({ outcome, results, command, partitions }) =>
      outcome === "applied" && results === undefined &&
      !partitions.every((name) => this.historyOf(name).some(({ number }) => number === command.number))
    ).length;
  }

  /** `what` completes the sentence "the state that …". */
  see(partition: string, what: string, state: State, isFinal: boolean): void {
    this.#sightings.get(partition)!.push({ what, state: copyOf(state), isFinal });
    if (isFinal && state.journal.length > this.historyOf(partition).length) {
      this.#histories.set(partition, state.journal);
    }
  }

  acknowledge(call: Call): void {
    const { number } = call.command;
    for (const partition of call.partitions) {
      const states = this.#sightings.get(partition)!.map(({ state }) => state).filter(({ journal }) =>
        journal.at(-1)?.number === number && journal.at(-1)!.result === call.results![partition]
      );
      this.#acknowledged.push({ call, partition, states });
      if (states.length > 0 && states.every(({ journal }) => departure(journal, states[0]!.journal) < 0)) {
        this.see(partition, `has answered call ${number}`, states[0]!, true);
      }
    }
  }

  /** Until the end, a call may be applied in only some of its partitions. */
  check(isEnd: boolean): void {
    for (const partition of partitions) this.#checkHistory(partition);
    for (const { call, partition, states } of this.#acknowledged) {
      const history = this.historyOf(partition);
      demand(
        states.some(({ journal }) => departure(journal.slice(0, history.length), history) < 0),
        "bank",
        () =>
          `call ${call.command.number} has returned ${
            call.results![partition]
          } from no state in the history of ${partition}`,
      );
    }
    this.#checkOrder(isEnd);
    this.#checkBalances(isEnd);
  }

  /** What the history shows to have happened, and not only to have been tried. */
  *events(): Iterable<string> {
    for (const partition of partitions) {
      const history = this.historyOf(partition);
      for (const [at, { number, version, flaw }] of history.entries()) {
        const before = history[at - 1]?.version ?? version;
        const { poison } = this.calls[number]!.command;
        if (version > before) yield before === 0 ? "switches to a first version" : "switches forward";
        if (version < before) yield "switches back";
        if (poison?.partition === partition) yield `poison finished ${poison.when} an exchange`;
        if (flaw === "rogue") yield "rogue results that stand";
      }
      for (const { state } of this.#sightings.get(partition)!) {
        if (departure(state.journal, history) >= 0) yield "calls applied in vain";
      }
    }
  }

  #checkHistory(partition: string): void {
    const history = this.historyOf(partition);
    for (const { what, state: { journal }, isFinal } of this.#sightings.get(partition)!) {
      const at = isFinal ? departure(journal, history) : -1;
      demand(
        at < 0,
        "bank",
        () =>
          `a completed call of ${partition} has changed: the state that ${what} has ${
            json(journal[at])
          }, and another ${json(history[at])}`,
      );
    }
    const careless = history.find(({ flaw }) => flaw === "careless");
    demand(
      careless === undefined,
      "bank",
      () => `${partition} has completed call ${careless!.number} without the exchange that it had sent`,
    );
  }

  #checkOrder(isEnd: boolean): void {
    const placed = this.calls.map((call) => {
      const { who, command: { number }, outcome, mayBeSkipped } = call;
      const appends = partitions.flatMap((list) =>
        this.historyOf(list).flatMap((entry, at) => entry.number === number ? [{ list, at }] : [])
      );
      const lists = appends.map(({ list }) => list);
      const isAllowed = lists.length === 0
        ? outcome !== "applied" || mayBeSkipped === true
        : outcome !== "none" && lists.join() === call.partitions.join();
      demand(
        isEnd ? isAllowed : new Set(lists).size === lists.length,
        "bank",
        () =>
          `call ${number} of ${who} to ${call.partitions} has the outcome ${outcome}, and is applied in [${lists}]`,
      );
      return { ...call, who: `call ${number} of ${who}`, appends, reads: [] };
    });
    demandAcyclic(placed.filter(({ appends }) => appends.length > 0), "the bank's calls");
  }

  /** Every replica that has a part of the history must have the balances of that moment. */
  #checkBalances(isEnd: boolean): void {
    const moments = this.#replay();
    let money = 0;
    let deposited = accounts.length * openingBalance;
    for (const partition of partitions) {
      const history = this.historyOf(partition);
      const sightings = this.#sightings.get(partition)!.filter(({ state }) =>
        departure(state.journal, history) < 0
      );
      for (const { what, state: { journal, balances } } of sightings) {
        const expected = moments.get(partition)![journal.length];
        demand(
          expected === undefined
            ? !isEnd
            : Object.keys({ ...expected, ...balances }).every((name) => expected[name] === balances[name]),
          "bank",
          () =>
            `after ${journal.length} calls of ${partition}, the state that ${what} has ${
              json(balances)
            }, not ${json(expected)}`,
        );
      }
      money += sumOf(
        sightings.find(({ state }) => state.journal.length === history.length)?.state.balances ?? {},
      );
      for (const { number, result } of history) {
        const { command } = this.calls[number]!;
        if ("deposit" in command && result === true) deposited += command.deposit;
      }
    }
    demand(!isEnd || money === deposited, "bank", () => `the bank has ${money}, and was given ${deposited}`);
  }

  /** Runs the history on one sequential bank. Returns each partition's balances after 0, 1, 2… calls. */
  #replay(): Map<string, Balances[]> {
    const balances: Balances = Object.fromEntries(accounts.map((account) => [account, openingBalance]));
    const moments = new Map(partitions.map((name) => [name, [shareOf(balances, name)]]));
    const nextOf = (name: string): Entry | undefined => this.historyOf(name)[moments.get(name)!.length - 1];
    const isNext = (call: Call): boolean =>
      call.partitions.every((name) => nextOf(name)?.number === call.command.number);
    for (let call = this.calls.find(isNext); call !== undefined; call = this.calls.find(isNext)) {
      const { command, results } = call;
      const expected = sequentially(balances, command, (account) => nextOf(partitionOf(account))!);
      for (const partition of call.partitions) {
        const { result } = nextOf(partition)!;
        const told = results?.[partition] ?? result;
        demand(
          result === expected(partition) && told === result,
          "bank",
          () =>
            `${json(command)} in ${partition} gives ${result} and returns ${told}, not ${
              expected(partition)
            }`,
        );
        moments.get(partition)!.push(shareOf(balances, partition));
      }
    }
    return moments;
  }
}

/** The index of the first entry that the history does not have, or -1. */
export function departure(journal: readonly Entry[], history: readonly Entry[]): number {
  return journal.findIndex(({ number, version, result, flaw }, at) => {
    const other = history[at];
    return other?.number !== number || other.version !== version || other.result !== result ||
      other.flaw !== flaw;
  });
}

/** Returns the result of each partition. `rulesOf`: those of an account's partition for this command. */
function sequentially(
  balances: Balances,
  command: Command,
  rulesOf: (account: string) => Pick<Entry, "version" | "result" | "flaw">,
): (partition: string) => Result {
  const move = (from: string, to: string, amount: number): void => {
    balances[from]! -= amount;
    balances[to] = (balances[to] ?? 0) + amount;
  };
  if ("balance" in command) return () => balances[command.balance]!;
  if ("total" in command) return (partition) => sumOf(shareOf(balances, partition));
  if ("deposit" in command) {
    const { version, result, flaw } = rulesOf(command.to);
    if (flaw === "rogue" && result === false) return () => false;
    balances[command.to]! += command.deposit;
    if (flaw !== "rogue") move(command.to, partitionOf(command.to), feeOf(version));
    return () => true;
  }
  const { transfer, from, to, keepsReserve, poison } = command;
  const reserve = keepsReserve ? reserveOf(rulesOf(from).version) : 0;
  if (poison?.when === "before" || balances[from]! - transfer < reserve) return () => false;
  move(from, to, transfer);
  return () => true;
}

function shareOf(balances: Balances, partition: string): Balances {
  return Object.fromEntries(
    Object.entries(balances).filter(([account]) => partitionOf(account) === partition),
  );
}

function sumOf(balances: Balances): number {
  return Object.values(balances).reduce((sum, one) => sum + one, 0);
}

function json(value: unknown): string {
  return JSON.stringify(value);
}
