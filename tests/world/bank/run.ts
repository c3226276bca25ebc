/**
 * Simulates the bank on one node, which is cheap enough for hundreds of seeds. A run has rash changes under faults, a remedy from
 * the manual, and then orderly changes. After each of those, every partition must respond under its new rules without help.
 */
import type { Millis } from "../../../core/ids.ts";
import { skipCommand } from "../../../edge/state_machine/decisions.ts";
import { hasCode } from "../../../edge/util/errors.ts";
import { demand, Violation } from "../../sim/oracle/violation.ts";
import { Prng } from "../../sim/prng.ts";
import { Loop } from "../loop.ts";

import { audit, callBank, drawRequest, type Mix } from "./customers.ts";
import { Fleet } from "./fleet.ts";
import { departure, Ledger } from "./ledger.ts";
import { LoneNode } from "./lone_node.ts";
import { partitions } from "./rules.ts";
import type { Site, User } from "./site.ts";

/** Replicas wait for 30 s before they take a killed writer's snapshot for abandoned. */
const recoveryMs: Millis = 90_000;
const switchMs: Millis = 20_000;
const runMsMax: Millis = 600_000;

export interface Outcome {
  readonly failure: { readonly check: string; readonly message: string; readonly stack: string } | null;
  readonly counts: Readonly<Record<string, number>>;
}

export async function runSeed(seed: number, trace?: (line: string) => void): Promise<Outcome> {
  const run = new Run(seed, trace);
  const { loop, ledger, counts } = run;
  let isOver = false;
  loop.queue.after(0, () => void run.play().then(() => isOver = true, (error) => loop.fail(error)));
  try {
    // A wrong state explains more than the stall or the error that follows from it.
    await loop.run(runMsMax, () => isOver).finally(() => ledger.check(isOver));
    demand(isOver, "liveness", () => "a change has not ended");
  } catch (error) {
    const { message, stack = "" } = error as Error;
    return {
      failure: { check: error instanceof Violation ? error.oracle : "exception", message, stack },
      counts,
    };
  }
  for (const event of ledger.events()) run.count(event);
  return { failure: null, counts };
}

class Run implements Site {
  readonly loop = new Loop();
  readonly prng: Prng;
  readonly ledger = new Ledger();
  readonly counts: Record<string, number> = {};
  readonly #node: LoneNode;
  readonly #trace: ((line: string) => void) | undefined;
  #fleets: readonly Fleet[] = [];

  constructor(seed: number, trace: ((line: string) => void) | undefined) {
    this.prng = new Prng(seed);
    this.#node = new LoneNode(this.loop, this.prng.split("node"));
    this.#trace = trace;
  }

  client(name: string, timeoutMs: Millis = 1_000): User {
    const prng = this.prng.split(name);
    const source = { api: this.#node.connect(prng), incarnation: null };
    return { name, prng, timeoutMs, closing: false, moveOn() {}, source: () => source };
  }

  say(sentence: () => string): void {
    this.#trace?.(`${this.loop.queue.now.toFixed(1)} ${sentence()}`);
  }

  count(event: string): void {
    this.counts[`bank: ${event}`] = (this.counts[`bank: ${event}`] ?? 0) + 1;
  }

  isExcused(): boolean {
    return false;
  }

  async play(): Promise<void> {
    const { prng } = this;
    const pace = { clockRate: prng.pick([1, 20, 20]), stepMs: prng.pick([150, 500]) };
    this.#fleets = partitions.map((name) => new Fleet(this, this.ledger, name, pace));
    await this.#underLoad(
      pace.stepMs / 3,
      { poisonChance: 0.08 },
      this.#fleets.map(async (fleet) => {
        for (let changes = prng.between(0, 4); changes > 0; changes--) await fleet.changeRashly();
      }),
    );
    await this.#recover();
    for (let round = 0; round < 2; round++) {
      const changed = prng.sample(this.#fleets, prng.between(1, 2));
      // While another partition pauses, a replica may stop within an exchange, which its successor must be able to repeat.
      const mix = { keepsReserve: changed.length === 1 };
      await this.#underLoad(pace.stepMs / 4, mix, changed.map((fleet) => fleet.change()));
      await this.#demandService("an orderly change", switchMs);
    }
    await prng.pick([
      this.#poisonAndMend,
      this.#poisonAndSkip,
      this.#dispute,
      this.#replayWrongly,
      this.#migrateSlowly,
      this.#withdrawConversion,
      this.#loseOldReplicas,
    ]).call(this);
    const last = prng.split("forgotten version");
    const fleet = last.pick(this.#fleets);
    if (fleet.hasEffects) await this.#forgetVersionUnderLoad(fleet);
    else if (fleet.build.version > 0) {
      await this.#forgetVersion(fleet, !fleet.namesBuilds || last.chance(0.5));
    }
    for (const fleet of this.#fleets) fleet.close();
  }

  async #recover(): Promise<void> {
    this.say(() => "all faults are healed");
    this.#node.isFaulty = false;
    for (const fleet of this.#fleets) {
      fleet.clockRate = 1;
      fleet.listAllVersions();
    }
    await this.#demandService("the recovery", recoveryMs);
  }

  async #poisonAndMend(): Promise<void> {
    const request = drawRequest(this.prng, { poisonChance: 1 });
    await callBank(this, this.ledger, this.client("poisoner"), { ...request, tries: 0 });
    const fleet = this.#fleets.find(({ partition }) => partition === request.order.poison!.partition)!;
    while (!fleet.isPoisoned) await fleet.pause();
    await this.#underLoad(200, {}, [fleet.mend()]);
    await this.#demandService("a mend", switchMs);
  }

  /** The operator's decision may race with a mend. */
  async #poisonAndSkip(): Promise<void> {
    const fleet = this.#fleets[0]!;
    const { partition } = fleet;
    const order = {
      transfer: 1,
      from: "a/x",
      to: "a/y",
      keepsReserve: false,
      poison: { partition, when: "after" },
    } as const;
    await callBank(this, this.ledger, this.client("poisoner"), { order, named: [partition], tries: 0 });
    this.ledger.calls.at(-1)!.mayBeSkipped = true;
    while (!fleet.isPoisoned) await fleet.pause();
    const skip = async (): Promise<void> => {
      await this.loop.sleep(this.prng.range(0, 300));
      await skipCommand(this.#node.services, partition, { offset: fleet.poison!.offset })
        .then(
          () => this.count("skips"),
          (error) => hasCode(error, "unexpected-offset", "trimmed") || Promise.reject(error),
        );
    };
    await this.#underLoad(200, {}, [skip(), ...this.prng.chance(0.5) ? [fleet.mend()] : []]);
    await this.#demandService("a skip", switchMs);
  }

  async #loseOldReplicas(): Promise<void> {
    const fleet = this.prng.pick(this.#fleets);
    await fleet.loseOldReplicas();
    await this.#underLoad(500, {}, [
      fleet.pause().then(() => fleet.startOldCode(() => this.loop.sleep(3_000))),
    ]);
    await this.#demandService("a start of the old code", switchMs);
  }

  /** A build with new rules and its old version gets the same results. It completes no call, so its state must not survive. */
  async #replayWrongly(): Promise<void> {
    const versioned = this.#fleets.filter(({ build }) => build.version > 0);
    await this.#underLoad(40, {}, [this.loop.sleep(300)]);
    await this.#demandService("some calls", switchMs);
    await Promise.all(
      versioned.map((fleet) =>
        fleet.admitRogue("waives the fee").then(() => this.loop.sleep(3_000)).then(() => fleet.restart())
      ),
    );
    await this.#demandService("a wrong replay", switchMs);
  }

  /** Changed code may complete new calls, but must stop if it would change a completed one. */
  async #forgetVersionUnderLoad(fleet: Fleet): Promise<void> {
    const deployed = fleet.pause().then(() => fleet.forgetVersion(() => this.loop.sleep(1_500)));
    await this.#underLoad(40, { keepsReserve: false }, [deployed]);
    const served = this.#demandService("a rollback of changed code", recoveryMs).then(() => true);
    if (await Promise.race([served, this.loop.sleep(switchMs)])) return;
    // The old build cannot replay those new calls, and advises to start the build that has recorded them.
    await fleet.admitRogue("waives the fee", async () => void await served);
    demand(
      this.ledger.historyOf(fleet.partition).some(({ flaw }) => flaw === "rogue"),
      "liveness",
      () => "the old build has not continued, although the changed code has completed no call",
    );
  }

  /** Without `digestEffects`, a recorded digest of the state stops changed code. If there is none, it must warn. */
  async #forgetVersion(fleet: Fleet, isChecked: boolean): Promise<void> {
    await this.#underLoad(40, { keepsReserve: false }, [this.loop.sleep(500)]);
    await this.#demandService("some calls", switchMs);
    if (isChecked) await fleet.compareStates();
    else fleet.unchecked = { hasChangedPast: false, isReported: false };
    await fleet.forgetVersion(async () => {
      await this.loop.sleep(isChecked ? 4_000 : 40_000);
      const { hasChangedPast, isReported } = fleet.unchecked ?? {};
      demand(
        !hasChangedPast || isReported!,
        "bank",
        () => "another build has changed completed calls silently",
      );
    });
    await (isChecked ? this.#demandService("a rollback of changed code", switchMs) : this.loop.sleep(5_000));
  }

  async #migrateSlowly(): Promise<void> {
    this.prng.pick(this.#fleets).addSlowVersion();
    await this.#demandService("a slow migration", recoveryMs);
  }

  /** The new version completes no call, so the old one must still be able to start. */
  async #withdrawConversion(): Promise<void> {
    await Promise.all(this.#fleets.map((fleet) => fleet.tryConversion().then(() => fleet.restart())));
    await this.#demandService("a withdrawn conversion", switchMs);
  }

  async #dispute(): Promise<void> {
    const versioned = this.#fleets.filter(({ build }) => build.version > 0);
    await this.#underLoad(40, {}, versioned.map((fleet) => fleet.admitRogue("refuses")));
    await this.#demandService("a rogue replica", switchMs);
  }

  /** Calls arrive whether or not earlier ones have ended, until the changes have. */
  async #underLoad(everyMs: Millis, mix: Mix, changes: readonly Promise<void>[]): Promise<void> {
    let isChanging = true;
    const fail = (error: unknown): void => this.loop.fail(error);
    const work: Promise<unknown>[] = [Promise.all(changes).then(() => isChanging = false, fail)];
    while (isChanging && work.length <= 30) {
      const user = this.client(`customer ${this.ledger.calls.length}`);
      work.push(callBank(this, this.ledger, user, drawRequest(user.prng, mix)).catch(fail));
      await this.loop.sleep(this.prng.range(0, 2 * everyMs));
    }
    await Promise.all(work);
  }

  /** Every partition responds under the deployed rules, and each replica with those rules has the whole history. */
  async #demandService(after: string, withinMs: Millis): Promise<void> {
    const deadline = this.loop.queue.now + withinMs;
    const user = this.client(`auditor ${this.ledger.calls.length}`, withinMs);
    for (let waitMs = 300;; waitMs *= 2) {
      const isAnswered = await callBank(this, this.ledger, user, audit);
      await this.loop.sleep(waitMs);
      const owed = isAnswered ? this.#fleets.flatMap((fleet) => this.#owedBy(fleet)) : ["a response"];
      if (owed.length === 0) return this.say(() => `the bank works after ${after}`);
      demand(
        this.loop.queue.now < deadline,
        "liveness",
        () => `after ${after}, still waiting for ${owed.join("; ")}`,
      );
    }
  }

  #owedBy({ partition, build: { version }, instances }: Fleet): string[] {
    const history = this.ledger.historyOf(partition);
    if (history.at(-1)?.version !== version) return [`${partition} to use version ${version}`];
    return [...instances].filter(({ build, state }) =>
      build.version === version && build.rogue === undefined && departure(history, state.journal) >= 0
    )
      .map(({ user }) => `${user.name} to catch up`);
  }
}
