/**
 * One group permanently loses most of its acceptors, and an operator runs `recover`. Just before, only one survivor
 * receives from the lost nodes, and that one is then down for a while. The group may lose writes, but the replicas of
 * other groups must not diverge. Where divergence is unavoidable, the nodes must repair it: every run ends with equal
 * states.
 */
import type { Millis, NodeId } from "../../core/ids.ts";
import { metaId, type Topology } from "../../core/topology.ts";
import type { ClusterControl } from "../../edge/cluster/control.ts";
import type { Identity } from "../../edge/network/link/keys/identity.ts";
import { excused } from "../search/excusing.ts";
import { demand } from "../sim/oracle/violation.ts";
import { judgeFailedRecovery } from "./check/refused_recovery.ts";
import { withoutQuorum } from "./losses.ts";
import type { Incarnation } from "./machine.ts";
import { earlyRecovery } from "./operator.ts";
import type { World } from "./world.ts";

export interface Loss {
  readonly at: Millis;
  readonly lost: readonly NodeId[];
  /** The group that loses no acceptor. */
  readonly intact: string;
  /** The node that may know more than the other survivors. */
  readonly witness: NodeId;
  /** For this long before the loss, the other survivors receive nothing from the lost nodes. */
  readonly deafMs: Millis;
  readonly downMs: Millis;
  /** The operator does not wait for the witness, which earlier releases allow unless it is a missing acceptor. */
  readonly skipsWitness: boolean;
  /** Operators at two nodes run the recovery concurrently. */
  readonly isTwice: boolean;
  /** The lost nodes start again on their old disks after the recovery. */
  readonly returns: boolean;
}

const pollMs: Millis = 100;
/** A connection attempt, and the pause after one that has failed. */
const toldWithinMs: Millis = 3_000;

export class Disaster {
  readonly counts = { recoveries: 0, refusedRecoveries: 0, rejectedReturns: 0 };
  readonly loss: Loss;
  readonly #world: World;
  #hasStruck = false;
  #returnedAt: Millis = -Infinity;
  /** When the operator last found faults in force, or a survivor down. */
  #disturbedAt: Millis = 0;
  #maySplit = false;
  /** The highest instance of the lost group that any survivor has known to be decided. */
  #decided = 0;

  constructor(world: World, loss: Loss) {
    this.#world = world;
    this.loss = loss;
  }

  begin(): void {
    const { loop } = this.#world;
    loop.queue.after(this.loss.at, () => this.#strike().catch((error) => loop.fail(error)));
  }

  isGone(node: NodeId): boolean {
    return this.#hasStruck && this.loss.lost.includes(node);
  }

  isOff(node: NodeId): boolean {
    return this.isGone(node) && !(this.loss.returns && this.counts.recoveries > 0);
  }

  /** Whether the survivors' replicas of this group have to be equal at all times, and not only in the end. */
  mustAgree(group: string): boolean {
    return group === this.loss.intact && !this.#maySplit;
  }

  /** A node drops the node keys of removed members, as it does in production. */
  guard(incarnation: Incarnation, identity: Identity, topology: Topology): Identity {
    const { roster } = identity;
    const hasLeft = (node: NodeId): boolean => topology.nodes.every(({ id }) => id !== node);
    const poll = (): void => {
      if (!this.loss.lost.every(hasLeft)) return void incarnation.after(pollMs, poll);
      roster.replace(new Map(topology.nodes.map(({ id }) => [id, roster.keysOf(id)])));
    };
    poll();
    return { ...identity, hasLeft };
  }

  /** A lost node that returns must exit or refuse to serve, once it has had time to dial. */
  async check(): Promise<void> {
    const { loop, machines, plan } = this.#world;
    for (const node of this.loss.returns ? this.loss.lost : []) {
      const served = (): string | undefined =>
        machines.get(node)!.incarnation?.services?.replicas.find(({ home, withheld }) =>
          home !== metaId && withheld === null
        )?.name;
      while (served() !== undefined && loop.queue.now < this.#returnedAt + toldWithinMs) {
        await loop.run(loop.queue.now + pollMs);
      }
      demand(
        served() === undefined,
        "recovery",
        () => `n${node} was named as lost, and serves ${served()}; its links are ${plan.link}`,
      );
      this.counts.rejectedReturns++;
    }
  }

  /** Runs the healed cluster until it has recovered without the lost nodes. */
  async complete(withinMs: Millis): Promise<void> {
    const { loop } = this.#world;
    const deadline = loop.queue.now + withinMs;
    while (this.counts.recoveries === 0) {
      demand(loop.queue.now < deadline, "recovery", () => "the recovery does not finish");
      await loop.run(loop.queue.now + pollMs);
    }
  }

  async #strike(): Promise<void> {
    const world = this.#world;
    const { loop, machines, network, faults, samples } = world;
    const { lost, witness, deafMs, downMs, isTwice, returns } = this.loss;
    // A cluster that has not bootstrapped has nothing to recover.
    while (!samples.founded || !faults.dataLoss.allRecovered && excused("one-loss-at-a-time")) {
      await loop.sleep(pollMs);
    }
    const deaf = [...machines.keys()].filter((node) => node !== witness && !lost.includes(node));
    for (const from of lost) for (const to of deaf) network.cut(from, to);
    await loop.sleep(deafMs);
    const topology = { ...world.topology };
    const gone = [...lost, ...this.loss.skipsWitness ? [witness] : []];
    world.losses.record({
      kind: "recovery",
      at: loop.queue.now,
      groups: withoutQuorum(topology, gone),
      topology,
      gone,
    });
    this.#hasStruck = true;
    samples.forgetStates();
    this.#weighLoss();
    for (const node of [...lost, witness]) world.crash(machines.get(node)!, "power");
    loop.queue.after(downMs, () => {
      if (machines.get(witness)!.incarnation === null) world.start(machines.get(witness)!);
    });
    for (let turn = 0; this.counts.recoveries === 0; turn++) {
      await loop.sleep(pollMs);
      const isCalm = turn > 0 && world.isHealed &&
        [...deaf, witness].every((node) => this.#controlOf(node) !== null);
      if (!isCalm) this.#disturbedAt = loop.queue.now;
      // A node that dies meanwhile never responds.
      const asked = isTwice ? deaf : [deaf[turn % deaf.length]!];
      await Promise.race([Promise.all(asked.map((node) => this.#recover(node))), loop.sleep(30 * pollMs)]);
    }
    for (const from of lost) for (const to of deaf) network.mend(from, to);
    this.#returnedAt = loop.queue.now;
    for (const node of returns ? lost : []) {
      if (machines.get(node)!.incarnation === null) world.start(machines.get(node)!);
    }
  }

  /** The steps of `carillon recover --lose`. */
  async #recover(node: NodeId): Promise<void> {
    const { loop } = this.#world;
    const names = this.loss.lost.map((id) => `n${id}`);
    const { skipsWitness, witness } = this.loss;
    const passedOver = skipsWitness && this.#world.machines.get(witness)!.incarnation === null
      ? [`n${witness}`]
      : [];
    const control = this.#controlOf(node);
    if (control === null) return;
    const attempt = {
      who: `an operator who recovers at n${node}`,
      calledAt: loop.queue.now,
      expects: earlyRecovery,
    };
    try {
      this.#weighLoss();
      for (const by of new Set(control.recovery.losses().map(({ by }) => by))) {
        await this.#controlOf(Number(by.slice(1)))?.recovery.recover([...names, ...passedOver]);
      }
      await loop.sleep(pollMs);
      if (this.#controlOf(node) !== control || control.recovery.losses().length > 0) return;
      await this.#world.operator.at(node).admin.finishRecovery(names);
      this.counts.recoveries++;
      this.#world.say(() => `an operator has recovered without ${names}`);
    } catch (error) {
      const failure = this.#world.errors.caught(attempt, error);
      judgeFailedRecovery(failure, attempt.calledAt - this.#disturbedAt);
      this.counts.refusedRecoveries++;
      this.#world.say(() => `an operator is told: ${failure.message}`);
    }
  }

  /**
   * A survivor may have applied a transaction, reported it or checkpointed it, and then lost the other group's part in
   * a power failure. Divergence is then unavoidable, as it is if the operator skips the witness.
   */
  #weighLoss(): void {
    const logs = this.#world.reachable().map((node) =>
      this.#world.machines.get(node)!.incarnation?.node?.view().groups.find(({ group }) => group === 2)
    );
    if (logs.some((log) => log !== undefined && log.epoch > 0)) return;
    this.#decided = Math.max(this.#decided, ...logs.map((log) => log?.decided ?? 0));
    this.#maySplit ||= this.loss.skipsWitness ||
      logs.every((log) => log !== undefined && log.last < this.#decided);
  }

  #controlOf(node: NodeId): ClusterControl | null {
    const { incarnation, paused } = this.#world.machines.get(node)!;
    return incarnation?.up && !paused ? incarnation.member?.control ?? null : null;
  }
}
