/** Simulated clients. They share few keys, logs and groups, so that most calls conflict. */
import { CarillonError } from "../../core/errors.ts";
import { TrackedSession } from "../../edge/library/sessions.ts";
import type { CallOptions, KvReadOptions, Txn, TxnOutcome } from "../../services/api.ts";
import type { Services } from "../../services/services.ts";
import { demand } from "../sim/oracle/violation.ts";
import type { Prng } from "../sim/prng.ts";
import type { Loop } from "../world/loop.ts";
import { outsideClock } from "../world/runtime.ts";
import type { Call, Step } from "./history.ts";

/** The keys of group N begin with "N/". Those under "N/r" are registers, and "N/s" holds a sum. */
export const registersOf = (group: number): string[] => [`${group}/r0`, `${group}/r1`];
export const logOf = (group: number): string => `l${group}`;
/** A marker key, which reveals whether a transaction with an unknown outcome was applied. */
export const markOf = (group: number, id: string): string => `${group}/t/${id}`;

type Told = Pick<Call, "position" | "results"> & { readonly ok?: boolean };

interface Plan {
  readonly steps: readonly Step[];
  readonly isRead?: true;
  /** The read need not see writes that completed before it was called. */
  readonly isPast?: true;
  /** The same, for those that completed at most this long before. */
  readonly boundMs?: number;
  /** It needs no replica on its node. */
  readonly isDelegable?: true;
  /** May take an idempotency key. */
  readonly repeats?: true;
  run(services: Services, options: CallOptions): Promise<Told>;
}

export interface Environment {
  readonly loop: Loop;
  readonly calls: Call[];
  readonly isClosing: boolean;
  /** Most calls are transactions on one hot key of each group, or messages. */
  readonly isHot: boolean;
  /** Some calls are bounded reads, session reads and transaction functions. */
  readonly isRelaxed: boolean;
  /** Some calls come in bursts, and logs queue: see services/commit/pacer.ts. */
  readonly isPaced: boolean;
  /** There are only bursts without conflicts, and the full watches begin after them. So decisions wait for an entry. */
  readonly isBlind: boolean;
  /** Nodes that take a call for these groups. One that cannot be delegated uses only the first. */
  entryNodes(groups: readonly number[], isDelegable: boolean): readonly number[];
  /** Rejects with outcome `unknown` if the node crashes during the call. */
  at<T>(node: number, call: (services: Services) => Promise<T>): Promise<T>;
}

export class User {
  readonly #world: Environment;
  readonly #prng: Prng;
  readonly #groups: readonly number[];
  /** What this user has last seen of each register. */
  readonly #versions: Map<string, string | null>;

  constructor(
    world: Environment,
    prng: Prng,
    groups: readonly number[],
    versions: Map<string, string | null> = new Map(),
  ) {
    [this.#world, this.#prng, this.#groups, this.#versions] = [world, prng, groups, versions];
  }

  async run(name: string, thinkMs: number): Promise<void> {
    const prng = this.#prng;
    for (let count = 1; !this.#world.isClosing; count++) {
      const groups = prng.sample(this.#groups, Math.min(prng.pick([1, 1, 2, 2, 3]), this.#groups.length));
      const isBurst = this.#world.isPaced && groups.length > 1 && (this.#world.isBlind || prng.chance(0.4));
      if (isBurst) await this.#burst(`${name}.${count}`, groups);
      else if (!this.#world.isBlind) await this.#call(`${name}.${count}`, groups);
      // Back-to-back calls are what exposes violations of real-time order.
      await this.#world.loop.sleep(prng.chance(0.6) ? 0.01 : prng.range(0, 2 * thinkMs));
    }
  }

  /** Transactions through one node, which share batches. Most conflict with nothing, so that their votes are alike. */
  async #burst(name: string, groups: readonly number[]): Promise<void> {
    const prng = this.#prng;
    const [node, gapMs] = [prng.pick(this.#world.entryNodes(groups, true)), prng.pick([0, 2, 15])];
    await Promise.all(Array.from({ length: prng.between(4, 8) }, async (_, index) => {
      await this.#world.loop.sleep(index * gapMs);
      const id = `${name}.${index}`;
      const puts = groups.slice(1).map((group): Step => ({
        kind: "put",
        name: markOf(group, id),
        value: id,
      }));
      await this.#call(
        id,
        groups,
        !this.#world.isBlind && prng.chance(0.1)
          ? this.#transfer(id, groups)
          : this.#commit(id, groups, puts),
        node,
      );
    }));
  }

  #anyPlan(id: string, groups: readonly number[]): Plan {
    const world = this.#world;
    return this.#prng.pick([
      this.#txn,
      this.#txn,
      this.#append,
      this.#message,
      this.#scan,
      this.#single,
      this.#single,
      ...world.isRelaxed ? [this.#relaxed, this.#relaxed, this.#transact] : [],
      ...world.isHot
        ? [
          this.#transfer,
          this.#transfer,
          this.#transfer,
          this.#transfer,
          this.#transfer,
          this.#message,
          this.#message,
        ]
        : [],
    ])
      .call(this, id, groups);
  }

  async #call(
    id: string,
    groups: readonly number[],
    plan = this.#anyPlan(id, groups),
    node?: number,
  ): Promise<void> {
    const [world, prng] = [this.#world, this.#prng];
    const { steps, isRead = false } = plan;
    const call: Call = {
      id,
      steps,
      isRead,
      calledAt: plan.isPast ? 0 : world.loop.queue.now - (plan.boundMs ?? 0),
      answeredAt: Infinity,
      outcome: "none",
      position: null,
    };
    world.calls.push(call);
    // A repetition would wait for the original.
    const once = plan.repeats && !world.isBlind && prng.chance(0.5) ? { idempotencyKey: id } : null;
    for (let tries = once === null ? 1 : 4; tries > 0; tries--) {
      try {
        const options = { timeoutMs: prng.pick([60, 1_000, 1_000]), ...once };
        const told = await world.at(
          node ?? prng.pick(world.entryNodes(groups, plan.isDelegable === true)),
          (services) => plan.run(services, options),
        );
        const outcome = told.ok === false ? "refused" : "applied";
        // A retry of a successful call must get the same response.
        const [first, again] = [call, told].map(({ position, results }) =>
          JSON.stringify([position, results])
        );
        demand(
          call.position === null || first === again,
          "exactly-once",
          () => `${id} was told ${first}, then ${again}`,
        );
        if (call.position === null) {
          Object.assign(call, { ...told, outcome, answeredAt: world.loop.queue.now });
        }
        if (outcome === "refused" || prng.chance(0.8)) return;
      } catch (error) {
        if (!(error instanceof CarillonError)) throw error;
        if (
          ![
            "timeout",
            "no-quorum",
            "closed",
            "in-progress",
            "behind",
            "compacted",
            "unreachable",
            "overloaded",
          ].includes(
            error.code,
          )
        ) {
          throw error;
        }
        if (error.outcome !== "none" && call.position === null) call.outcome = "unknown";
      }
    }
  }

  #txn(id: string, groups: readonly number[]): Plan {
    const prng = this.#prng;
    const steps = groups.flatMap((group): Step[] => {
      const [register, other] = prng.shuffle(registersOf(group)) as [string, string];
      const put: Step = { kind: "put", name: register, value: id };
      return prng.pick<Step[]>([
        [put],
        [put, { kind: "get", name: prng.pick([register, other]) }],
        [{ kind: "check", name: register, version: this.#versions.get(register) ?? null }, put],
        [{ kind: "check", name: other, version: this.#versions.get(other) ?? null }],
        [{ kind: "sum", name: `${group}/s`, by: prng.between(1, 9) }],
        [{ kind: "sum", name: `${group}/s`, by: 1 }, put],
        [{ kind: "delete", name: register }],
        [{ kind: "get", name: register }],
        [{ kind: "append", name: `log ${logOf(group)}`, value: id }],
      ]);
    });
    return this.#commit(id, groups, steps);
  }

  /** Queues on the groups' sums, which some calls link with queues on a register or a log. */
  #transfer(id: string, groups: readonly number[]): Plan {
    const prng = this.#prng;
    const steps = groups.flatMap((group): Step[] => {
      const [name, register] = [`${group}/s`, registersOf(group)[0]!];
      const sum: Step = { kind: "sum", name, by: prng.between(-9, 9) };
      return prng.chance(0.5) ? [sum] : prng.pick<Step[]>([
        [sum, { kind: "get", name }],
        [{ kind: "get", name }],
        [{ kind: "check", name, version: this.#versions.get(name) ?? null }, sum],
        [{ kind: "check", name: register, version: this.#versions.get(register) ?? null }, sum],
        [sum, { kind: "put", name: register, value: id }],
        [sum, { kind: "append", name: `log ${logOf(group)}`, value: id }],
        [{ kind: "delete", name }],
      ]);
    });
    return this.#commit(id, groups, steps);
  }

  #commit(id: string, groups: readonly number[], steps: Step[]): Plan {
    steps.push({ kind: "put", name: markOf(groups[0]!, id), value: id });
    return {
      steps,
      isDelegable: true,
      ...!steps.some(({ kind }) => kind === "get") && { repeats: true },
      run: async (services, options) => {
        const result = await steps.reduce(withStep, services.txn() as Txn).commit(options);
        if (!result.ok) {
          const checks = steps.filter(({ kind }) => kind === "check");
          for (const { check, version } of result.failed) this.#versions.set(checks[check]!.name, version);
          return { ok: false, position: result.position };
        }
        // The next check may name a write that is still parked.
        for (const { kind, name } of this.#world.isHot ? steps : []) {
          if (kind === "put" || kind === "sum") this.#versions.set(name, result.position);
        }
        const outcomes = [...result.results];
        return {
          position: result.position,
          results: steps.map(({ kind }) => kind === "check" ? undefined : toldBy(outcomes.shift()!)),
        };
      },
    };
  }

  #append(id: string, groups: readonly number[]): Plan {
    return {
      steps: groups.map((group) => ({ kind: "append", name: `log ${logOf(group)}`, value: id })),
      isDelegable: true,
      repeats: true,
      run: async (services, options) => {
        const parts = await services.append(groups.map(logOf), [id], options);
        return { position: parts[0]!.position, results: parts.map(({ first }) => first) };
      },
    };
  }

  #message(id: string, groups: readonly number[]): Plan {
    return {
      steps: groups.map((group) => ({ kind: "append", name: `messages g${group}`, value: id })),
      isDelegable: true,
      repeats: true,
      run: async (services, options) => {
        const { position } = await services.multicast(groups.map((group) => `g${group}`), id, options);
        return { position };
      },
    };
  }

  #scan(_id: string, [group]: readonly number[]): Plan {
    const keys = registersOf(group!);
    return {
      steps: keys.map((name) => ({ kind: "get", name })),
      isRead: true,
      run: async ({ kv }, options) => {
        const { entries, position } = await kv.scan({ prefix: `${group}/r`, ...options });
        return {
          position,
          results: keys.map((key) => entries.find((entry) => entry.key === key)?.text() ?? null),
        };
      },
    };
  }

  /** The session has seen every response so far, so its read must be linearizable. */
  #relaxed(_id: string, [group]: readonly number[]): Plan {
    const name = this.#prng.pick(registersOf(group!));
    const boundMs = this.#prng.pick([undefined, undefined, 30, 200, 600]);
    const session = this.#world.calls.reduce(
      (latest, { position }) => position !== null && position > latest ? position : latest,
      "0".repeat(20),
    );
    return {
      steps: [{ kind: "get", name }],
      isRead: true,
      ...boundMs !== undefined && { boundMs },
      run: async ({ kv }, options) => {
        const relaxed = boundMs === undefined ? { session } : { maxStalenessMs: boundMs };
        const { entry, position } = await kv.read(name, { ...options, ...relaxed });
        return { position, results: [entry?.text() ?? null] };
      },
    };
  }

  /** Its steps are those of the function's last run. */
  #transact(id: string, groups: readonly number[]): Plan {
    const names = groups.map((group) => this.#prng.pick(registersOf(group)));
    const puts = [names[0]!, markOf(groups[0]!, id)].map((name): Step => ({ kind: "put", name, value: id }));
    const steps: Step[] = [...puts];
    const platform = { clock: outsideClock(this.#world.loop), entropy: () => this.#prng.next() };
    return {
      steps,
      isDelegable: true,
      run: async (services, options) => {
        const session = new TrackedSession(services, platform, "user");
        await session.transact(async (tx) => {
          const checks = (await tx.getMany(names)).map((entry, at): Step => (
            { kind: "check", name: names[at]!, version: entry?.version ?? null }
          ));
          steps.splice(0, Infinity, ...checks, ...puts);
          for (const { name } of puts) tx.put(name, id);
        }, options);
        return { position: session.sessionToken() };
      },
    };
  }

  #single(id: string, [group]: readonly number[]): Plan {
    const name = this.#prng.pick(registersOf(group!));
    const version = this.#versions.get(name) ?? null;
    const put = (more: object): Plan["run"] => async ({ kv }, options) => {
      const result = await kv.put(name, id, { ...options, ...more });
      this.#versions.set(name, result.ok ? result.version : result.current?.version ?? null);
      return { ok: result.ok, position: result.ok ? result.version : result.position };
    };
    const get: Plan = {
      steps: [{ kind: "get", name }],
      isRead: true,
      run: async ({ kv }, options) => {
        const { entry, position } = await kv.read(name, options);
        this.#versions.set(name, entry?.version ?? null);
        return { position, results: [entry?.text() ?? null] };
      },
    };
    const seen = this.#world.calls.findLast(({ position }) => position !== null)?.position ?? "0".repeat(20);
    const past = async ({ kv }: Services, options: KvReadOptions): Promise<Told> => {
      const { entry, position } = await kv.read(name, options);
      // The position is that of the group's last command, which may be earlier. The entry must hold at both.
      return { position: position > seen ? position : seen, results: [entry?.text() ?? null] };
    };
    const written: Step = { kind: "put", name, value: id };
    return this.#prng.pick<Plan>([
      get,
      get,
      { ...get, isPast: true, run: (services, options) => past(services, { ...options, at: seen }) },
      {
        ...get,
        isPast: true,
        run: (services, options) => past(services, { ...options, consistency: "session", after: seen }),
      },
      { steps: [written], repeats: true, run: put({}) },
      { steps: [written], run: put({ ttlMs: 100 }) },
      { steps: [{ kind: "check", name, version }, written], repeats: true, run: put({ ifVersion: version }) },
      {
        steps: [{ kind: "length", name: `log ${logOf(group!)}` }],
        isRead: true,
        run: async (services, options) => {
          const { tail, position } = await services.log(logOf(group!)).read({ from: 0, ...options });
          return { position, results: [tail] };
        },
      },
    ]);
  }
}

function withStep(txn: Txn, step: Step): Txn {
  switch (step.kind) {
    case "check":
      return txn.check(step.name, step.version);
    case "put":
      return txn.put(step.name, step.value);
    case "sum":
      return txn.sum(step.name, step.by);
    case "delete":
      return txn.delete(step.name);
    case "append":
      return txn.append(step.name.slice("log ".length), step.value);
    default:
      return txn.get(step.name);
  }
}

function toldBy(outcome: TxnOutcome): unknown {
  switch (outcome.kind) {
    case "get":
      return outcome.entry?.text() ?? null;
    case "number":
      return outcome.value;
    case "delete":
      return outcome.existed;
    case "append":
      return outcome.offset;
    default:
      return undefined;
  }
}
