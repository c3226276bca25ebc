/** One replica of the bank under a supervisor, which restarts it until it is retired. It shows all its states to the ledger. */
import type { CarillonError } from "../../../core/errors.ts";
import type { Logs, Machine, Replica } from "../../../edge/state_machine/api.ts";
import { digestOf } from "../../../edge/state_machine/records.ts";
import { LoggedStateMachine } from "../../../edge/state_machine/state_machine.ts";
import type { Mortal } from "../../harness/mortal.ts";
import { demand } from "../../sim/oracle/violation.ts";
import { departure, type Ledger } from "./ledger.ts";
import {
  applyCommand,
  type Build,
  type Command,
  copyOf,
  openingState,
  partitions,
  Poisoned,
  reserveOf,
  type Result,
  type State,
} from "./rules.ts";
import { type Site, startProcess, tolerate, type User } from "./site.ts";

/** What the replicas of a partition share. */
export interface Surroundings {
  readonly site: Site;
  readonly ledger: Ledger;
  readonly partition: string;
  /** Whether processes die at random steps. */
  readonly kills: boolean;
  readonly clockRate: number;
  /** From this version on, items have cents. Earlier code would take them for whole units. */
  readonly centsFrom: number;
  /** The latest poison at which a replica has thrown, and its offset. */
  poison: { readonly command: Command; readonly offset: number } | null;
  /** By offset, the reserves with which replicas have begun a transfer. Two of them may not repeat each other's exchange. */
  readonly reserves: Map<unknown, Set<number>>;
  /** Whether a rogue build has run. */
  readonly isDisputed: boolean;
  readonly hasEffects: boolean;
  readonly namesBuilds: boolean;
  /** Whether a replica has warned of an unchecked replay. */
  hasWarned: boolean;
  /** Set once changed code may replay calls that nothing can check. The ledger then sees no more states. */
  readonly unchecked: { hasChangedPast: boolean; isReported: boolean } | null;
}

export interface Store {
  cursor: string | null;
  state: State;
  /** This state has been set aside. */
  saved?: State;
}

/** The journal, or an account. */
type Item = State["journal"] | { readonly account: string; readonly balance: number };

export class Instance {
  readonly build: Build;
  readonly store: Store | null;
  readonly user: User;
  state: State;
  /** Null until `serve` has resolved. */
  replica: Replica | null = null;
  life: Mortal | null = null;
  readonly #around: Surroundings;
  readonly #stopping = new AbortController();

  constructor(around: Surroundings, user: User, build: Build, store: Store | null) {
    this.#around = around;
    this.user = user;
    this.build = build;
    this.store = store;
    this.state = openingState(around.partition);
    around.site.say(() => `${user.name} is deployed: ${JSON.stringify(build)}`);
    this.#supervise().catch((error) => around.site.loop.fail(error));
  }

  /** Resolves when its process has ended. */
  async retire(how: "stop" | "kill"): Promise<void> {
    this.#around.site.say(() => `${this.user.name} is retired: ${how}`);
    if (how === "kill") this.life?.kill();
    this.#stopping.abort();
    await this.life?.died;
  }

  async #supervise(): Promise<void> {
    const { user, user: { prng } } = this;
    const { site } = this.#around;
    while (!this.#stopping.signal.aborted) {
      const process = startProcess(site, user, this.#around.clockRate);
      let hasFailed = false;
      if (process !== null) {
        const life = this.life = process.life;
        if (this.#around.kills && prng.chance(0.5)) life.stepsLeft = prng.between(10, 300);
        this.#serve(life, process.api).catch((error) => {
          hasFailed = true;
          if (life.isAlive) this.#onFailure(error);
        }).catch((error) => site.loop.fail(error)).finally(life.kill);
        await life.died;
        site.say(() => `${user.name} has ended`);
        this.replica = null;
      }
      // Sometimes it stays away until the log is trimmed.
      await site.loop.sleep(hasFailed || prng.chance(0.2) ? prng.range(200, 1_000) : prng.range(5, 40));
      user.moveOn();
    }
  }

  async #serve(life: Mortal, api: Logs): Promise<void> {
    const { site, ledger, partition } = this.#around;
    const { name, prng } = this.user;
    // A program may start a replica over whatever its predecessor has left in memory.
    this.state = copyOf(this.store?.state ?? (prng.chance(0.3) ? this.state : openingState(partition)));
    const applied = new Map<number, State>();
    const logs = observingResults(
      api,
      applied,
      (state) => this.#around.unchecked ?? ledger.see(partition, `${name} has recorded`, state, true),
    );
    const service = new LoggedStateMachine<Command, Result>(
      life.connect(logs),
      { partitions },
      life.platform,
    );
    site.count("replicas");
    const replica = await service.serve(partition, this.#machine(life, applied), {
      snapshotEvery: prng.pick([3, 8, 20, 1_000]),
      signal: this.#stopping.signal,
      onError: (error) => life.isAlive && this.#onReport(error as CarillonError),
    });
    if (life.isAlive) this.replica = replica;
    await replica.done;
  }

  #machine(life: Mortal, applied: Map<number, State>): Machine<Command, Result, Item> {
    const { build, build: { version, earlierVersions }, state, store, user: { name, prng } } = this;
    const { site, ledger, partition } = this.#around;
    const see = (what: string, isFinal: boolean): void => {
      site.say(() =>
        `${name} has ${what} ${state.journal.length} calls, the last ${JSON.stringify(state.journal.at(-1))}`
      );
      if (this.#around.unchecked === null) ledger.see(partition, `${name} has ${what}`, state, isFinal);
    };
    const { centsFrom } = this.#around;
    // The version that converts relies on the default.
    const readableFrom = version === centsFrom ? undefined : version > centsFrom ? centsFrom : 0;
    const unitOf = (writer: number): number => Math.min(writer, version) >= centsFrom ? 100 : 1;
    const { hasEffects, namesBuilds } = this.#around;
    let isMigrated = false;
    let effects = "";
    const completed = ledger.historyOf(partition);
    return {
      ...version > 0 && { rulesVersion: version, earlierVersions, readableFrom },
      // With effects, a new name for the same code must not matter.
      ...namesBuilds &&
        { build: hasEffects ? name : `${version}${build.rogue === undefined ? "" : "-changed"}` },
      ...hasEffects && { digestEffects: () => effects },
      apply: async (command, context) => {
        const [{ number }, rules] = [command, context.version!];
        if (build.migrationMs !== undefined && rules === version && !isMigrated) {
          await site.loop.sleep(build.migrationMs);
          isMigrated = true;
        } else if (prng.chance(0.03)) await site.loop.sleep(prng.range(0, 300));
        const due = completed.find((entry) => entry.number === number)?.version;
        const isRight = [version, ...earlierVersions].includes(rules) &&
          (due ?? rules) === rules;
        this.#demand(
          isRight,
          () => `${name} applies call ${number} of version ${due} under ${rules}`,
        );
        if ("transfer" in command && command.keepsReserve) {
          const { reserves } = this.#around;
          reserves.set(context.offset, new Set(reserves.get(context.offset)).add(reserveOf(rules)));
        }
        const before = { ...state.balances };
        const outcome = await applyCommand(build, state, command, context).catch((error) => {
          if (error instanceof Poisoned && context.offset > (this.#around.poison?.offset ?? -1)) {
            this.#around.poison = { command, offset: context.offset };
            site.count(`poison ${command.poison!.when} an exchange`);
          }
          throw error;
        });
        state.journal = [...state.journal, { number, version: rules, ...outcome }];
        const changes = Object.entries(state.balances).filter(([account, one]) => one !== before[account]);
        effects = `B${digestOf(JSON.stringify([changes.sort(), outcome.flaw]))}`;
        const { unchecked } = this.#around;
        if (unchecked !== null && outcome.flaw === "rogue" && due !== undefined) {
          unchecked.hasChangedPast = true;
        }
        applied.set(context.offset, copyOf(state));
        if (life.step()) see("applied", false);
        if (rules !== version) site.count("calls under listed rules");
        return outcome.result;
      },
      snapshot: () =>
        prng.shuffle<Item>([
          state.journal,
          ...Object.entries(state.balances).map(([account, balance]) => ({
            account,
            balance: balance * unitOf(version),
          })),
        ]),
      restore: async (items, writer) => {
        isMigrated = false;
        applied.clear();
        [state.balances, state.journal] = [{}, []];
        if (prng.chance(0.1)) await site.loop.sleep(prng.range(0, 300));
        for await (const item of items) {
          if ("account" in item) state.balances[item.account] = item.balance / unitOf(writer!);
          else state.journal = item;
        }
        if (life.step()) see("restored", true);
      },
      ...store && {
        cursor: store.cursor,
        saveStoreCopy: () => {
          if (!life.step()) return undefined;
          this.#demand(
            this.#mayDisagree,
            () => `${name} sets its store aside, although no code has changed`,
          );
          site.count("stores set aside");
          store.saved = store.state;
          return "a copy";
        },
        commit: (cursor) => {
          if (!life.step()) return;
          const { journal } = store.state;
          this.#demand(
            store.saved === store.state ||
              departure(journal.slice(0, state.journal.length), state.journal) < 0,
            () => `${name} overwrites a store that disagrees`,
          );
          Object.assign(store, { cursor, state: copyOf(state) });
          see("committed", true);
        },
      },
    };
  }

  /** Whether different code has run under one version, or in one exchange. */
  get #mayDisagree(): boolean {
    const { isDisputed, hasWarned, reserves } = this.#around;
    return isDisputed || hasWarned || this.build.careless !== undefined ||
      [...reserves.values()].some(({ size }) => size > 1);
  }

  #onReport({ message, facts }: CarillonError): void {
    const { site, unchecked, isDisputed, hasEffects } = this.#around;
    const { name } = this.user;
    site.say(() => `${name} reports: ${message}`);
    const isWarning = facts?.["build"] !== undefined;
    if (!isWarning && facts?.["reason"] !== "diverged") return;
    if (unchecked !== null) unchecked.isReported = true;
    this.#around.hasWarned ||= isWarning;
    if (isWarning) site.count("unchecked replays reported");
    // A higher version that lists this one has other code for its rules.
    const isOtherCode = isDisputed || Number(facts["build"]) > this.build.version;
    this.#demand(
      isWarning ? isOtherCode && !hasEffects : this.#mayDisagree,
      () => `${name} reports unchanged or checked code: ${message}`,
    );
  }

  /** The library would take an exception of the machine for poison. */
  #demand(condition: boolean, sentence: () => string): void {
    const { site } = this.#around;
    try {
      demand(condition || site.isExcused(), "bank", sentence);
    } catch (violation) {
      site.loop.fail(violation);
    }
  }

  #onFailure(error: unknown): void {
    const { site, partition, isDisputed, reserves } = this.#around;
    const isEarned = ({ code, cause, facts: { reason, offset } }: CarillonError): boolean =>
      code === "cancelled" && this.#stopping.signal.aborted || cause instanceof Poisoned ||
      reason === "diverged" &&
        (isDisputed || reserves.get(offset)?.size === 2 || this.build.careless !== undefined);
    const { facts: { reason } } = tolerate(site, this.user.name, error, isEarned);
    if (reason === "diverged" && this.build.careless !== undefined) site.count("wrong mends refused");
    if (reason === "diverged" && this.build.rogue !== undefined) {
      site.count(`changed code stopped ${this.#around.hasEffects ? "with" : "without"} effects`);
      if (this.#around.unchecked !== null) this.#around.unchecked.isReported = true;
    }
    if (reason === "rolled-back" && this.store !== null) {
      Object.assign(this.store, { cursor: null, state: openingState(partition) });
    }
  }
}

/** Reports the states, among those `applied` by offset, whose results this process is the first to append. */
function observingResults(
  api: Logs,
  applied: ReadonlyMap<number, State>,
  onRecorded: (state: State) => void,
): Logs {
  return {
    txn: () => api.txn(),
    log: (name) =>
      !name.endsWith("/results") ? api.log(name) : new Proxy(api.log(name), {
        get(log, method) {
          const member = Reflect.get(log, method);
          if (typeof member !== "function") return member;
          if (method !== "append" && method !== "appendAll") return member.bind(log);
          return async (...args: unknown[]) => {
            const states = [...applied];
            const appended = await member.apply(log, args);
            const last = states.findLast(([offset]) => offset >= appended.first && offset < appended.next);
            if (appended.ok && last !== undefined) onRecorded(last[1]);
            return appended;
          };
        },
      }),
  };
}
