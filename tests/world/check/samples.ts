/**
 * Samples the nodes periodically. The state of a replica must depend only on its position, across nodes and
 * incarnations, and no queue may grow without bound.
 */
import type { GroupId, Instance, NodeId } from "../../../core/ids.ts";
import { comparePositions, formatPosition, type Position } from "../../../core/position.ts";
import { metaId } from "../../../core/topology.ts";
import { describe, type Happening } from "../../../edge/health/event.ts";
import { excused } from "../../search/excusing.ts";
import { demand, Violation } from "../../sim/oracle/violation.ts";
import type { Prng } from "../../sim/prng.ts";
import type { Incarnation } from "../machine.ts";
import type { World } from "../world.ts";

const everyMs = 400;
/** Sampling is this many times less frequent while clients are idle, because little changes then. */
const restful = 10;
const linkQueueBytesMax = 64 << 20;

export class Samples {
  taken = 0;
  /** Samples that were compared with one from another node or incarnation at the same position. */
  met = 0;
  readonly #abandoned = new Set<string>();
  /** Samples that found more of a log trimmed. */
  trims = 0;
  /** Replicas that have replaced their state with that of a majority. */
  repairs = 0;
  readonly #world: World;
  readonly #prng: Prng;
  /** Groups that have had a coordinator. */
  readonly #begun = new Set<GroupId>();
  readonly #trimmed = new Map<string, Instance>();
  readonly #states = new Map<
    string,
    { readonly group: GroupId; readonly digest: string; readonly who: string }
  >();

  constructor(world: World, prng: Prng) {
    this.#world = world;
    this.#prng = prng;
  }

  begin(): void {
    const { loop, machines } = this.#world;
    const meanMs = this.#world.restMs > 0 ? restful * everyMs : everyMs;
    loop.queue.after(this.#prng.range(0, 2 * meanMs), () => {
      for (const { incarnation } of machines.values()) {
        if (incarnation?.up === true) this.#sample(incarnation);
      }
      this.#world.retention.sample();
      this.begin();
    });
  }

  /** Whether no group still requires all its acceptors, as its first ballot does. */
  get founded(): boolean {
    return this.#world.plan.topology.groups.every(({ id }) => this.#begun.has(id));
  }

  /** Whether all healthy nodes have caught up and hold the same state. */
  get converged(): boolean {
    const { plan, topology } = this.#world;
    // The group for global data may have been removed.
    const groups = plan.topology.groups.filter(({ name }) =>
      topology.groups.some((one) => one.name === name)
    );
    const servicesOf = (node: NodeId) => this.#world.machines.get(node)!.incarnation?.services;
    const nodes = this.#world.reachable();
    if (!nodes.every((node) => servicesOf(node))) return false;
    // Positions are quick to compare, and digests are not.
    const stats = new Map(nodes.map((node) => [node, servicesOf(node)!.stats().replicas]));
    // With `rr`, a checkpoint's frontier may be a skipped slot, which looks like the position of a command.
    const frontiers = this.#world.plan.topology.order.merge === "ts"
      ? []
      : nodes.flatMap((node) => servicesOf(node)!.replicas.map(({ restoredAt }) => restoredAt));
    // Other groups may have ordered nothing, so their replicas can be at any position.
    for (const { name } of groups) {
      const learners = this.#world.learnersOf(name);
      const replicas = learners.flatMap((node) => stats.get(node) ?? []).filter(({ group }) =>
        group === name
      );
      if (replicas.length === 0) return false;
      for (const merged of new Set(replicas.map(({ merges }) => merges.join()))) {
        const found = replicas.filter(({ merges }) => merges.join() === merged);
        if (
          found.length !== learners.length || !areCaughtUp(found.map(({ position }) => position), frontiers)
        ) {
          return false;
        }
      }
    }
    const digests = new Map(nodes.map((node) => [node, Object.entries(servicesOf(node)!.digest()).sort()]));
    const agree = (some: readonly NodeId[], prefix: string): boolean =>
      new Set(some.map((node) => digests.get(node)!.filter(([name]) => name.startsWith(prefix)).join()))
        .size === 1;
    // Of a group that has been removed, no node may keep more than the others.
    const names = new Set([...digests.values()].flat().map(([name]) => name.slice(0, name.indexOf("/"))));
    return [...names].every((name) => agree(this.#world.learnersOf(name), `${name}/`));
  }

  /** How often a node has rolled back entries that only it had decided. */
  get abandoned(): number {
    return this.#abandoned.size;
  }

  /** Whether no node has pending commands. */
  get settled(): boolean {
    return this.#world.reachable().every((node) => {
      const view = this.#world.machines.get(node)!.incarnation?.node?.view();
      return view !== undefined &&
        view.groups.every(({ pendingCommands, pendingBytes }) => pendingCommands + pendingBytes === 0);
    });
  }

  /** The nodes' own state checks may report a difference only in a group that a loss has reached. */
  told({ machine, alive }: Incarnation, event: Happening): void {
    if (!alive || event.kind !== "state-differs" && event.kind !== "state-repaired") return;
    const sentence = `n${machine.id} ${describe(event)}`;
    this.#world.say(() => sentence);
    if (event.kind === "state-repaired") this.repairs++;
    const { losses, topology } = this.#world;
    const id = topology.groups.find(({ name }) => name === event.group)?.id ?? metaId;
    if (!(losses.reaches(id) && excused("diverged-replicas"))) {
      this.#world.loop.fail(new Violation("false-alarm", sentence));
    }
  }

  /** The lost nodes' states may depend on decisions that no survivor has. */
  forgetStates(): void {
    for (const [at, { group }] of this.#states) {
      if (this.#world.losses.reaches(group)) this.#states.delete(at);
    }
  }

  compare(): void {
    for (const node of this.#world.reachable()) this.#sample(this.#world.machines.get(node)!.incarnation!);
  }

  #sample(incarnation: Incarnation): void {
    const { plan, disaster } = this.#world;
    if (disaster?.isGone(incarnation.machine.id)) return;
    this.#world.residency.sample(incarnation);
    const services = incarnation.services!;
    const { groups } = incarnation.node!.view();
    for (const { group, logBallot } of groups) if (logBallot !== 0) this.#begun.add(group);
    const who = `n${incarnation.machine.id} (incarnation ${incarnation.number})`;
    const { waiting, streams, replicas } = services.stats();
    const digests = services.digest();
    for (const { group, merges, position } of replicas) {
      const names = merges.length > 1 ? ["log", "log-sessions"] : [
        "kv",
        "catalog",
        "sessions",
        "txn",
        "messages",
        "parking",
        ...(digests[`${group}/log-sessions`] === undefined ? ["log"] : []),
      ];
      // A new group may have the name of one that was removed.
      const id = incarnation.node!.orderer.topology.groups.find(({ name }) => name === group)?.id ?? metaId;
      for (const name of names) {
        const digest = digests[`${group}/${name}`];
        if (digest !== undefined) this.#note(id, `${group} (${id})/${name}`, position, digest, who);
      }
    }
    demand(
      waiting + streams < 1_000,
      "bounds",
      () => `${who} has ${waiting} calls and ${streams} streams waiting`,
    );
    for (const view of groups) {
      const { isDiverged, abandoned, divergent } = view;
      demand(
        !isDiverged && abandoned === null && divergent.length === 0 ||
          this.#world.faults.dataLoss.mayHaveForgotten(view.group) && excused("diverged-replicas"),
        "one-history",
        () =>
          `${who} knows of two histories of group ${view.group}, although none of its journals has lost data`,
      );
      if (abandoned !== null) this.#abandoned.add(`${who} ${view.group} ${abandoned.number}`);
      const place = `${incarnation.machine.id} ${view.group}`;
      if (view.trimmed > (this.#trimmed.get(place) ?? 0)) this.trims++;
      this.#trimmed.set(place, view.trimmed);
      const most = plan.limits.pendingCommands;
      demand(
        view.pendingCommands <= most,
        "bounds",
        () => `${who} has ${view.pendingCommands} commands pending, more than ${most}`,
      );
    }
    for (const { peer, queuedBytes } of incarnation.node!.link?.stats() ?? []) {
      demand(
        queuedBytes <= linkQueueBytesMax,
        "bounds",
        () => `${who} has ${queuedBytes} bytes queued for n${peer}`,
      );
    }
  }

  #note(group: GroupId, name: string, position: Position, digest: string, who: string): void {
    this.taken++;
    const at = `${name} ${formatPosition(position)}`;
    const before = this.#states.get(at);
    // A lost command may have had the same position as a later one.
    const isIntact = this.#world.disaster?.mustAgree(name.slice(0, name.indexOf(" "))) ?? false;
    const { losses, coverage } = this.#world;
    const mayDiffer = !isIntact && losses.reaches(group);
    if (before === undefined || before.digest !== digest && mayDiffer && excused("diverged-replicas")) {
      return void this.#states.set(at, { group, digest, who });
    }
    if (before.who !== who && !mayDiffer) {
      this.met++;
      if (losses.any) coverage.add("checked despite a loss: states of replicas");
    }
    demand(
      before.digest === digest,
      isIntact ? "recovery" : "state",
      () =>
        `${name} at ${
          formatPosition(position)
        } is ${digest} at ${who} and was ${before.digest} at ${before.who}`,
    );
  }
}

/**
 * Whether replicas have applied the same commands. A replica that resumed from a checkpoint may be past the last
 * command, at the frontier of that checkpoint.
 */
function areCaughtUp(positions: readonly Position[], frontiers: readonly Position[]): boolean {
  const isCommand = (position: Position): boolean =>
    position.minor !== 0xff && frontiers.every((one) => comparePositions(one, position) !== 0);
  const last = positions.find(isCommand);
  return last === undefined || positions.every((position) => {
    const order = comparePositions(position, last);
    return order === 0 || order > 0 && !isCommand(position);
  });
}
