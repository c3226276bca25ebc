/**
 * An operator changes a region's policy. Then one, most or all of its nodes lose their disks, and usually restart on empty
 * ones, at first perhaps cut off. No node may deny an acknowledged key before the operator has given up its group, and
 * the operator may be needed only if a quorum was wiped.
 */
import type { CarillonError } from "../../core/errors.ts";
import type { GroupId, Millis, NodeId } from "../../core/ids.ts";
import { groupById, groupName, type GroupSpec, metaId, type Topology } from "../../core/topology.ts";
import type { ClusterControl } from "../../edge/cluster/control.ts";
import type { Components } from "../../edge/node/open.ts";
import { setRegion } from "../../edge/cluster/changes/regions/changes.ts";
import type { RegionUpdate } from "../../edge/cluster/regions/arguments.ts";
import type { Consistency } from "../../services/api/common.ts";
import { hasCatalog } from "../harness/catalog.ts";
import { excused } from "../search/excusing.ts";
import { demand, Violation } from "../sim/oracle/violation.ts";
import { type Facts, factsOfThrown } from "./check/facts.ts";
import { judgeFailedRecovery } from "./check/refused_recovery.ts";
import { ownerOf } from "./check/residency.ts";
import { shardsIn } from "./check/shards.ts";
import { pathsOf } from "./fault.ts";
import { has } from "./features/feature.ts";
import { shardedRegion } from "./features/shards.ts";
import { type LossEvent, withoutQuorum } from "./losses.ts";
import {
  earlyRecovery,
  findsMoreLosses,
  type Flags,
  hasNothingLeft,
  isRefusedRepetition,
  needsRepair,
  pollMs,
  type Proposal,
  proposalIn,
} from "./operator.ts";
import { useClosedData, writeKeptLog } from "./work/closed_data.ts";
import { type BackupFile, read, save } from "./work/saved.ts";
import { Survivals } from "./work/survivals.ts";
import type { World } from "./world.ts";

export interface Wipe {
  /** Its group has the same name. */
  readonly region: string;
  readonly policy: RegionUpdate;
  /** A key of that group which no client writes. */
  readonly key: string;
  readonly nodes: readonly NodeId[];
  readonly downMs: Millis;
  /** For this long after their start, the wiped nodes reach only each other. */
  readonly cutMs: Millis;
  /** They lose power again this long after their start; null if they do not. */
  readonly restartMs: Millis | null;
  /** `destroyed`: the machines never return. `misplaced`: the operator finds the old directories. */
  readonly fate: "wiped" | "destroyed" | "misplaced";
  /** Another region, whose group gets acceptors in all regions. */
  readonly spread?: string;
  /** The transactions of work/survivals.ts, each as the first letters of its keys. */
  readonly tallies: readonly string[];
  readonly prelude: Prelude;
  /** The node at which the operator recovers loses power this long after the command has begun. */
  readonly interruptMs?: Millis;
  /** The disks of these survivors stall from `leadMs` before the loss, for `lastsMs`. */
  readonly stall?: { readonly nodes: readonly NodeId[]; readonly leadMs: Millis; readonly lastsMs: Millis };
}

/** What happens between the change of policy and the loss. */
export interface Prelude {
  /** One-way delay between regions, so that something is in flight at any moment. */
  readonly delayMs: Millis;
  /** The group of etcd's keys. */
  readonly etcdIn: string;
  /** All nodes get the output of `config export` as their file. */
  readonly exportsFile: boolean;
  /** If the group is given up, the operator restores it from this backup. */
  readonly takesBackup: boolean;
  readonly lag: Lag | null;
  /** Keys and logs that move. It is ordered `leadMs` before the lag begins, or else before the loss. */
  readonly move: { readonly prefix: string; readonly group: string; readonly leadMs: Millis } | null;
}

/** A survivor is down or cut off, from `beforeMs` before the loss until `afterMs` after it. */
export interface Lag {
  readonly node: NodeId;
  readonly isDown: boolean;
  /** The lag begins while its copy has an undecided command, if that happens soon. */
  readonly missesDecision: boolean;
  readonly beforeMs: Millis;
  readonly afterMs: Millis;
}

/** Long enough for every client to make a few calls. */
const trafficMs: Millis = 700;
const callMs: Millis = 500;
/** How long the operator leaves the nodes to themselves once they are connected. */
const unattendedMs: Millis = 1_500;

export class Wipes {
  readonly counts = {
    wipedDisks: 0,
    rejoinedUnaided: 0,
    forcedAfterWipe: 0,
    givenUpAfterWipe: 0,
  };
  /** The configuration file of all nodes, once the operator has replaced it. */
  file: Topology | null = null;
  readonly #world: World;
  readonly #plan: Wipe;
  readonly #prepared = Promise.withResolvers<void>();
  /** The node that the operator addresses. */
  readonly #survivor: NodeId;
  #struckAt: Millis = Infinity;
  /** Whether a key or log was in a group that has lost its quorum, or moving from or to one, at the time of the loss. */
  #wasExposed: (name: string) => boolean = () => false;
  /** What a recovery accepts. Until the operator runs one, nothing may be missing. */
  #loss: LossEvent | null = null;
  /** When a node last starts, or a partition ends. */
  #disturbedUntil: Millis = 0;
  #attempts = 0;
  #backup: BackupFile | null = null;
  /** The keys that a restore has brought back. */
  readonly #restored = new Set<string>();
  #keepsQuorums = true;
  #keepsCopy = true;
  #isGivingUp = false;
  #isOver = false;
  /** No node proposes the multi-group commands of 0.1.1 from shortly before the loss until its repair. */

  constructor(world: World, plan: Wipe) {
    this.#world = world;
    this.#plan = plan;
    const away = [...plan.nodes, plan.prelude.lag?.node];
    this.#survivor = [...world.machines.keys()].find((node) => !away.includes(node))!;
  }

  /** Resolves when the cluster has its layout. */
  get prepared(): Promise<void> {
    return this.#prepared.promise;
  }

  get hasStruck(): boolean {
    return this.#struckAt < Infinity;
  }

  isGone(node: NodeId): boolean {
    return this.hasStruck && this.#plan.fate === "destroyed" && this.#plan.nodes.includes(node);
  }

  /** Whether the operator has accepted the loss of a write to this key or log, which began at `calledAt`. */
  mayHaveLost(name: string, calledAt: Millis): boolean {
    return this.#world.losses.any && this.#plan.fate !== "misplaced" &&
      calledAt <= this.#struckAt && this.#wasExposed(name);
  }

  isRestored(key: string): boolean {
    return this.#restored.has(key);
  }

  /** Runs the cluster until it has lost the disks and recovered. */
  async complete(withinMs: Millis): Promise<void> {
    const { loop, operator } = this.#world;
    loop.queue.after(0, () => this.#run().catch((error) => loop.fail(error)));
    await loop.run(loop.queue.now + withinMs, () => this.hasStruck);
    if (this.hasStruck) await loop.run(loop.queue.now + withinMs, () => this.#isOver);
    if (this.#isOver) return;
    throw new Violation("recovery", `still waiting for ${operator.stage}`);
  }

  async #run(): Promise<void> {
    const { loop, operator } = this.#world;
    const { nodes, downMs, cutMs, prelude, fate, stall } = this.#plan;
    await this.#prepare();
    await this.#play(prelude);
    if (stall !== undefined) await this.#stall(stall);
    this.#strike();
    for (const node of nodes) this.#keepReading(node).catch((error) => loop.fail(error));
    for (const node of this.#closes ? this.#world.machines.keys() : []) {
      void useClosedData(this.#world, node, () => this.#isOver || this.isGone(node));
    }
    await loop.sleep(downMs + cutMs + unattendedMs);
    if (fate === "misplaced") await this.#returnDirectories();
    await operator.until("the recovery", async () => {
      await this.#recover();
      return this.#areSettled;
    }, earlyRecovery);
    if (!this.#world.losses.any) this.counts.rejoinedUnaided++;
    if (this.#isGivingUp) await this.#restoreAll();
    await this.#readEverywhere();
    // As after healing: with small pages, the final reads take hundreds of round trips.
    this.#world.addDistance(-prelude.delayMs);
    this.#isOver = true;
  }

  async #prepare(): Promise<void> {
    const { operator } = this.#world;
    const { region, policy, key, spread } = this.#plan;
    const survivor = this.#survivor;
    await operator.until("the first write", () => this.#at(survivor).services.kv.put(key, "kept"));
    await operator.until("the policy", async () => {
      await this.#control(survivor).change(setRegion(region, policy), false);
      if (spread !== undefined) await operator.at(survivor).admin.setRegion(spread, { survive: "region" });
    });
    await operator.until("the policy to hold", () => this.#areSettled);
    // The first group can be given up only once the catalog has left it.
    await operator.until("the catalog", () => {
      const { services } = this.#at(survivor);
      return hasCatalog(services) && services.logMover.list({ prefix: "" });
    });
    await this.#readEverywhere();
  }

  async #play({ delayMs, etcdIn, exportsFile, takesBackup, lag, move }: Prelude): Promise<void> {
    const { loop, operator, network, coverage, plan: { topology: { nodes } } } = this.#world;
    // A restart closes the node, so every attempt looks it up again.
    const node = () => operator.at(this.#survivor);
    // The balancer may have begun to move the same keys.
    const busy = has(this.#world.plan, "shards")
      ? [({ details }: Facts) => "keysTo" in details || "logsTo" in details]
      : [];
    await operator.until("the logs", () => Survivals.createLogs(node(), this.#world.topology));
    if (this.#closes) {
      await operator.until("the kept log", () => writeKeptLog(node().components.services, this.#plan.region));
    }
    await operator.until(
      "the move of etcd's keys",
      () => node().admin.moveKeys(etcdIn, { prefix: "etcd/" }),
      busy,
    );
    await operator.until("etcd's keys", () => this.#areSettled);
    if (exportsFile) {
      this.file = await operator.until("the file", () => operator.exportedFile(this.#survivor));
    }
    this.#world.addDistance(delayMs);
    this.#prepared.resolve();
    await loop.sleep(trafficMs);
    if (takesBackup) {
      this.#backup = await operator.until("a backup", () => save(node().components.services, {}));
    }
    if (move !== null) {
      await operator.until(
        "the move",
        () => node().admin.moveKeys(move.group, { prefix: move.prefix }),
        busy,
      );
      await loop.sleep(move.leadMs);
    }
    if (lag === null) return;
    for (let ms = 0; lag.missesDecision && ms < trafficMs && !this.#hasParked(lag.node); ms += 2) {
      await loop.sleep(2);
    }
    this.#cutOff([lag.node], lag.beforeMs + lag.afterMs);
    if (lag.isDown) {
      loop.queue.after(pollMs, () => this.#switchOff(lag.node, lag.beforeMs + lag.afterMs - pollMs));
    }
    coverage.add("recoveries: survivors that lag");
    await loop.sleep(lag.beforeMs - 1);
    // Otherwise, everything that it has missed would arrive when the partition ends.
    for (const { id } of nodes) if (id !== lag.node) network.breakBetween(id, lag.node);
  }

  /** Whether the node's copy waits for the decision of a command that does not need this node. */
  #hasParked(node: NodeId): boolean {
    const { services, topology } = this.#at(node);
    const isElsewhere = (id: GroupId): boolean =>
      groupById(topology, id).acceptors.some((one) => one !== node);
    return services.replicas.some(({ name, parking }) =>
      name === this.#plan.region &&
      [...parking.all].some(({ participants }) => participants?.every(isElsewhere))
    );
  }

  /** Begins while one of the nodes has yet to log the decision of a command for three groups, if that happens soon. */
  async #stall({ nodes, leadMs, lastsMs }: NonNullable<Wipe["stall"]>): Promise<void> {
    const { loop, machines, coverage } = this.#world;
    const hasUndecided = (node: NodeId): boolean =>
      machines.get(node)!.incarnation?.services?.replicas.some(({ parking }) =>
        [...parking.all].some(({ participants, outcome }) => participants.length > 2 && outcome === null)
      ) ?? false;
    for (let ms = 0; ms < trafficMs && !nodes.some(hasUndecided); ms += 2) await loop.sleep(2);
    const end = loop.queue.now + lastsMs;
    const hold = (): void => {
      for (const node of nodes) machines.get(node)!.disk.slowMs = Math.max(0, end - loop.queue.now);
      if (loop.queue.now < end) loop.queue.after(pollMs, hold);
    };
    hold();
    this.#disturb(lastsMs);
    coverage.add("recoveries: stalled disks");
    await loop.sleep(leadMs);
  }

  #strike(): void {
    const { loop: { queue }, machines, faults, coverage, losses } = this.#world;
    const { nodes, downMs, cutMs, restartMs, prelude } = this.#plan;
    const topology = { ...this.#at(this.#survivor).topology };
    const { groups, meta } = topology;
    const isMoving = this.#control(this.#survivor).config().pending.length > 0;
    const shards = this.#shardsIn(topology);
    const move = prelude.move;
    if (move) coverage.add(`recoveries: losses ${isMoving ? "during" : "after"} a move`);
    this.#struckAt = queue.now;
    const left = (some: readonly NodeId[]): NodeId[] => some.filter((node) => !nodes.includes(node));
    const members = shards.length === 0 ? [] : [...machines.values()].map(({ incarnation }) => incarnation);
    const views = members.flatMap((one) => one?.node?.wholeView().groups ?? []);
    // While votes move, the old acceptors need their quorum too, until a survivor knows that a later epoch has settled.
    const settled = left([...machines.keys()])
      .flatMap((node) => machines.get(node)!.incarnation?.node?.wholeView().groups ?? [])
      .filter(({ isUnsettled }) => !isUnsettled);
    const changing = views.filter(({ group, epoch, acceptors }) =>
      2 * left(acceptors).length <= acceptors.length &&
      !settled.some((later) => later.group === group && later.epoch > epoch)
    ).map(({ group }) => group);
    // A change of votes may give the lost nodes a majority just after the loss.
    const gaining = shards.filter(({ next }) =>
      next !== undefined && left(next.learners).length < next.learners.length
    );
    const struck = [...withoutQuorum(topology, nodes), ...changing, ...gaining.map(({ id }) => id)];
    this.#loss = { kind: "recovery", at: queue.now, groups: struck, topology, gone: nodes };
    this.#wasExposed = (name) => {
      const owner = groupById(topology, ownerOf(topology, name));
      const isInTransit = losses.movesOf(name).some(({ source, target, endedAt }) =>
        (endedAt >= this.#struckAt || isMoving && !!move && name.startsWith(move.prefix)) &&
        [source, target, metaId].some((id) => struck.includes(id))
      );
      // A log follows its keys only later.
      const mayLag = name.endsWith("log") &&
        (shards.includes(owner) || isMoving && !!move && name.startsWith(move.prefix));
      return struck.includes(owner.id) || isInTransit || mayLag && losses.strikes(name);
    };
    this.#keepsQuorums = changing.length === 0 &&
      [...groups, meta!].every(({ acceptors, q1 }) => left(acceptors).length >= q1);
    if (shards.length > 1) coverage.add("recoveries: losses of a region with shards");
    this.#keepsCopy = groups.every(({ learners }) => left(learners).length > 0);
    for (const node of nodes) {
      faults.dataLoss.wipe(machines.get(node)!, downMs);
      this.counts.wipedDisks++;
      queue.after(downMs, () => this.#restart(node));
      if (restartMs !== null) queue.after(downMs + restartMs, () => this.#restart(node));
    }
    this.#cutOff(nodes, downMs + cutMs);
  }

  /**
   * The nodes have voted on their empty disks. One survivor misses some writes, and the only other one that has them is
   * down when the old directories return.
   */
  async #returnDirectories(): Promise<void> {
    const { loop, machines, faults, coverage } = this.#world;
    const { nodes } = this.#plan;
    const behind = [...machines.keys()].findLast((node) => !nodes.includes(node))!;
    await loop.sleep(unattendedMs);
    this.#switchOff(behind, 2 * unattendedMs);
    await loop.sleep(2 * unattendedMs);
    this.#switchOff(this.#survivor, 2 * unattendedMs);
    for (const node of nodes) faults.dataLoss.putBack(machines.get(node)!);
    coverage.add("recoveries: old directories that return");
    await loop.sleep(3 * unattendedMs);
  }

  #restart(node: NodeId): void {
    const machine = this.#world.machines.get(node)!;
    if (machine.incarnation !== null) this.#world.crash(machine, "power");
    this.#world.start(machine);
    this.#disturb(0);
  }

  #switchOff(node: NodeId, forMs: Millis): void {
    this.#world.crash(this.#world.machines.get(node)!, "power");
    this.#disturb(forMs);
    this.#world.loop.queue.after(forMs, () => this.#restart(node));
  }

  #cutOff(half: readonly NodeId[], forMs: Millis): void {
    const { network, machines, loop } = this.#world;
    this.#disturb(forMs);
    for (const [from, to] of pathsOf({ half }, 0, [...machines.keys()])) {
      network.cut(from, to);
      loop.queue.after(forMs, () => network.mend(from, to));
    }
  }

  #disturb(forMs: Millis): void {
    this.#disturbedUntil = Math.max(this.#disturbedUntil, this.#world.loop.queue.now + forMs);
  }

  async #readEverywhere(): Promise<void> {
    for (const node of this.#world.reachable()) {
      await this.#world.operator.until(`a read at n${node}`, () => this.#read(node, "linearizable"));
    }
  }

  async #keepReading(node: NodeId): Promise<void> {
    const { loop, errors } = this.#world;
    while (!this.#isOver) {
      const attempt = { who: `a reader at n${node}`, calledAt: loop.queue.now, embeddedIn: node };
      for (const consistency of ["local", "linearizable"] as const) {
        this.#read(node, consistency).catch((error) => errors.caught(attempt, error)).catch((error) =>
          loop.fail(error)
        );
      }
      await loop.sleep(2 * pollMs);
    }
  }

  async #read(node: NodeId, consistency: Consistency): Promise<void> {
    const { key, restartMs } = this.#plan;
    const entry = await this.#at(node).services.kv.get(key, { consistency, timeoutMs: callMs });
    // After a restart, a local read may show the part of the log that the node had fetched until then.
    const mayBeStale = consistency === "local" && restartMs !== null && this.#keepsCopy;
    demand(
      entry !== null || this.#isGivenUp && !this.#closes && excused("only-lost-copies") ||
        mayBeStale && excused("local-read-after-wipe"),
      "recovery",
      () => `a ${consistency} read at n${node} denies the acknowledged key "${key}"`,
    );
  }

  get #closes(): boolean {
    return has(this.#world.plan, "closed-restore");
  }

  get #isGivenUp(): boolean {
    return this.#isGivingUp &&
      [...this.#world.machines.values()].some(({ incarnation }) =>
        incarnation?.node?.orderer.topology.lostGroups
      );
  }

  /** Runs the command that `carillon recover` prints, once all machines that still exist are connected. */
  async #recover(): Promise<void> {
    const { loop, operator, losses: accepted } = this.#world;
    const { nodes, interruptMs } = this.#plan;
    const { silent, losses, emptied } = await operator.at(this.#survivor).admin.recoveryStatus();
    const gone = nodes.filter((node) => this.isGone(node)).map((node) => `n${node}`);
    if (silent.toSorted().join() !== gone.sort().join() || silent.length === 0 && !emptied?.nodes.length) {
      return;
    }
    const flags = this.#follow(await operator.advice(this.#survivor));
    const interruption = interruptMs === undefined || accepted.any
      ? null
      : loop.sleep(interruptMs).then(() => this.#restart(this.#survivor));
    if (!accepted.any) accepted.record(this.#loss!);
    await this.#insist(flags);
    this.counts.forcedAfterWipe += losses.length;
    if (this.#isGivingUp) this.counts.givenUpAfterWipe++;
    await interruption;
  }

  /** Checks the proposal, and returns its flags. */
  #follow(proposal: Proposal): Flags {
    const { nodes, fate } = this.#plan;
    const [lose, giveUp] = [proposal.lose.join(), proposal.giveUp.join() || undefined];
    demand(
      lose.split(",").every((name) => nodes.includes(Number(name.slice(1)))),
      "recovery",
      () => `the advice is to lose a healthy node: ${lose}`,
    );
    demand(!this.#keepsQuorums, "recovery", () => `${lose} count as lost, although every group has a quorum`);
    demand(
      giveUp === undefined || !this.#keepsCopy && fate !== "misplaced",
      "recovery",
      () => `${giveUp} has a copy, but is to be given up`,
    );
    this.#isGivingUp ||= giveUp !== undefined;
    return {
      lose,
      ...giveUp !== undefined && { "give-up": giveUp, ...this.#closes && { restoring: "saved" } },
    };
  }

  /** Repeats a recovery that fails, or runs the command that its error names, until nothing is left to do. */
  async #insist(flags: Flags): Promise<void> {
    // The repetition of a step whose response was lost finds the wiped nodes healthy again.
    const interrupted = this.#plan.interruptMs === undefined ? [] : [isRefusedRepetition];
    const { operator, coverage } = this.#world;
    await operator.until(
      "the recovery",
      () => {
        const isRepeat = this.#attempts++ > 0;
        const calledAt = this.#world.loop.queue.now;
        return operator.recover(this.#survivor, flags).catch((error: CarillonError) => {
          coverage.add("recoveries: commands that fail");
          const facts = factsOfThrown(error);
          if (needsRepair(facts)) flags = { repair: true };
          // An earlier attempt has been applied. If another shard's loss was reported later, the next advice names it.
          else if (isRepeat && hasNothingLeft(facts)) return;
          // Right after the restart of its nodes, the loss of a group may not have been reported yet.
          else if (!flags["give-up"] && proposalIn(facts).giveUp.length > 0 || findsMoreLosses(facts)) {
            flags = this.#follow(proposalIn(facts));
          }
          judgeFailedRecovery(error, calledAt - this.#disturbedUntil);
          throw error;
        });
      },
      [...earlyRecovery, needsRepair, ...interrupted],
    );
  }

  /** Restores each shard that was given up. The region resumes its own changes once the operator has accepted the rest. */
  async #restoreAll(): Promise<void> {
    const { topology } = this.#at(this.#survivor);
    const shards = this.#shardsIn(topology);
    const lost = shards.filter(({ id }) => topology.lostGroups?.some(({ successor }) => successor === id));
    for (const group of shards.length === 0 ? [this.#plan.region] : lost.map(({ name }) => name)) {
      if (this.#backup !== null) await this.#restore(this.#backup, group);
    }
    if (shards.length === 0) return;
    await this.#world.operator.until("backup open", () => this.#control(this.#survivor).finishRestore());
  }

  async #restore(backup: BackupFile, group: string): Promise<void> {
    const { operator, coverage } = this.#world;
    // Afterwards, the balancer may move keys.
    const topology = { ...this.#at(this.#survivor).topology };
    // Only a group that is not back in its region needs the flag.
    const flags = { group, existing: "keep", ...this.#plan.fate === "destroyed" && { layout: "keep" } };
    await operator.until(
      "the restore",
      () =>
        operator.restore(this.#survivor, backup, flags).catch((error: CarillonError) => {
          // The keys that the backup has of the group are expected below in any case.
          if (error.facts?.["isEmpty"]) return;
          // Other clients create their lost logs anew. The restore reports those, and leaves them unchanged.
          const logs = error.code === "exists-differently" ? error.facts["logs"] : null;
          if (this.#closes || !Array.isArray(logs) || logs.some(Survivals.owns)) throw error;
        }),
    );
    const owners = this.#shardsIn(topology).length > 0 ? topology : this.#at(this.#survivor).topology;
    for (const key of (await read(backup)).entries.keys()) {
      if (groupName(owners, ownerOf(owners, key)) === group) this.#restored.add(key);
    }
    coverage.add("recoveries: restored groups");
  }

  /** Empty unless the lost region is the one with shards. */
  #shardsIn(topology: Topology): GroupSpec[] {
    return has(this.#world.plan, "shards") && this.#plan.region === shardedRegion ? shardsIn(topology) : [];
  }

  get #areSettled(): boolean {
    return this.#world.reachable().every((node) => this.#isSettled(node));
  }

  /** Whether the node has the newest configuration, and votes wherever that wants it to. */
  #isSettled(id: NodeId): boolean {
    const { version, pending } = this.#control(id).config();
    const { wholeView, standing, orderer: { topology } } = this.#at(id).node;
    return pending.length === 0 && standing !== "unconfirmed" &&
      topology.nodes.every((node) => this.#control(node.id).config().version === version) &&
      wholeView().groups.every(({ group, acceptors, voting, coordinator }) =>
        coordinator !== 0 && (voting || !acceptors.includes(id)) &&
        acceptors.join() ===
          (topology.groups.find((one) => one.id === group) ?? topology.meta!).acceptors.join()
      );
  }

  #control(node: NodeId): ClusterControl {
    return this.#at(node).agent.control;
  }

  #at(node: NodeId): Components {
    return this.#world.operator.at(node).components;
  }
}
