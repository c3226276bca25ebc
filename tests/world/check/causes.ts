/**
 * When each cause of errors was last in force. Causes are read from the simulated machines and networks, so it does not
 * matter who injects a fault. A node's own opinion of its health is never a cause.
 */
import type { Millis, NodeId } from "../../../core/ids.ts";
import { defaultLimits } from "../../../core/limits.ts";
import { metaId } from "../../../core/topology.ts";
import { defaultCheckpointLimits } from "../../../edge/storage/checkpoints/limits.ts";
import { defaultServiceLimits } from "../../../services/limits.ts";
import type { FaultKind } from "../fault.ts";
import type { World } from "../world.ts";

export type Cause =
  /** A process is down, starting or stopping. */
  | "a restart"
  /** A path between nodes is cut, or a connection is reset. */
  | "a partition"
  | "a cut to the clients"
  /** A machine is paused, or its disk is slow. */
  | "a stall"
  /** Paths between nodes lose packets, or have little bandwidth or much delay. */
  | "a bad network"
  | "a wrong clock"
  | "a handover"
  | "a full disk"
  | "a damaged file"
  /** The cluster carries out an operator's order. */
  | "a change"
  /** Some node does not have the current command level yet. */
  | "an upgrade"
  | "lost writes"
  /** Its limit is small, or nodes do not store it yet. */
  | "a short history"
  /** The history of moved keys has gone with their old group, or may have been erased there. */
  | "an erasure"
  | "the older protocol"
  | "a short lease"
  /** A new cluster serves calls, but some node has yet to get another's first heartbeat for the configuration group. */
  | "the founding"
  /** A replica that is slightly behind needs a checkpoint, which lacks the results of its node's pending writes. */
  | "a short log"
  | "frequent checkpoints"
  | "few parked commands"
  /** A caller has stopped waiting for a call that may still be running. */
  | "an abandoned call";

const pollMs: Millis = 50;
/** Faults that may leave no state for a poll to see. */
const brief: Partial<Record<FaultKind, Cause>> = {
  "handover": "a handover",
  "full-disk": "a full disk",
  "pause": "a stall",
  "slow-disk": "a stall",
  "slow-replica": "a stall",
  "slow-path": "a bad network",
  "clock-step": "a wrong clock",
};
/** The workloads can saturate a path with less bandwidth. */
const ampleBytesPerMs = 10_000;
/** The longest delay of buggify.ts. Any call may meet two, such as a slow sync and the late response to a new stream. */
const hiccupMs: Millis = 500;
/** A few rounds of disk_registry.ts. */
const unawareMs: Millis = 3_000;
/** A call may have several steps, each of which is forwarded, waits for earlier commands and is ordered. */
const roundsPerCall = 20;

export class Causes {
  readonly #world: World;
  readonly #lastAt = new Map<Cause, Millis>();
  readonly #downAt = new Map<NodeId, Millis>();
  /** The counters as of the last poll. */
  readonly #counters = new Map<string, number>();
  #roundMs: Millis = 0;

  constructor(world: World) {
    this.#world = world;
  }

  begin(polls: number = 0): void {
    this.observe(polls % 10 === 0);
    this.#world.loop.queue.after(pollMs, () => this.begin(polls + 1));
  }

  /** The cluster has formed undisturbed, so its start explains nothing from now on. */
  formed(): void {
    this.observe(true);
    for (const cause of ["a restart", "a change", "a short history", "an erasure"] as const) {
      this.#lastAt.delete(cause);
    }
    this.#downAt.clear();
    const views = [...this.#world.machines.values()].flatMap(({ incarnation }) =>
      incarnation?.node?.orderer.view().groups ?? []
    );
    this.#note("the founding", views.some(({ group, unseen }) => group === metaId && unseen.length > 0));
  }

  abandoned(): void {
    this.#note("an abandoned call", true);
  }

  lastAt(cause: Cause): Millis {
    return this.#lastAt.get(cause) ?? -Infinity;
  }

  /** Like `lastAt("a restart")`, for one node. */
  downAt(node: NodeId): Millis {
    return this.#downAt.get(node) ?? -Infinity;
  }

  /** How long a call may take without any fault, given the run's distances, disks and limits. */
  get calmCallMs(): Millis {
    const { limits, serviceLimits } = this.#world.plan;
    const isNarrow = serviceLimits.pageItems < defaultServiceLimits.pageItems ||
      limits.windowEntries < defaultLimits.windowEntries || limits.windowBytes < defaultLimits.windowBytes;
    return 2 * hiccupMs + roundsPerCall * (isNarrow ? 4 : 1) * this.#roundMs;
  }

  /** Reading the configurations is slow, so a poll does that only now and then. */
  observe(readsConfigs: boolean): void {
    const { faults, plan, retention, residency } = this.#world;
    this.#observeMachines(readsConfigs);
    this.#observeNetworks();
    for (const [kind, cause] of Object.entries(brief)) {
      this.#note(cause, this.#hasGrown(kind, faults.counts[kind as FaultKind] ?? 0));
    }
    // Damage stays until somebody reads it.
    this.#note(
      "a damaged file",
      (faults.counts.rot ?? faults.counts.flip ?? faults.counts.spoil) !== undefined,
    );
    this.#note(
      "a short history",
      plan.serviceLimits.historyBytes < defaultServiceLimits.historyBytes || retention.since === null,
    );
    this.#note("the older protocol", plan.features.includes("legacy-commit"));
    const erasesEarly = plan.checkpoints.eraseAfterMs < defaultCheckpointLimits.eraseAfterMs;
    this.#note(
      "an erasure",
      erasesEarly && this.#lastAt.has("a change") || residency.counts.groupsRemoved > 0,
    );
    this.#note("an upgrade", !this.#world.upgrade.isOver);
    this.#note("lost writes", faults.dataLoss.mayLoseWrites);
    this.#note(
      "few parked commands",
      plan.serviceLimits.parkedCommands < defaultServiceLimits.parkedCommands,
    );
    this.#note("frequent checkpoints", plan.checkpoints.everyBytes < defaultCheckpointLimits.everyBytes);
    this.#note("a short log", plan.limits.retainEntries < defaultLimits.retainEntries);
    this.#note("a short lease", plan.limits.leaseMs < hiccupMs);
  }

  #observeMachines(readsConfigs: boolean): void {
    const { machines, plan, loop: { queue: { now } } } = this.#world;
    const walls: number[] = [];
    for (const { id, incarnation, incarnations, paused, stalledGroups, disk, clock } of machines.values()) {
      const isDown = this.#hasGrown(`starts ${id}`, incarnations) || !incarnation?.up || incarnation.leaving;
      if (isDown) this.#downAt.set(id, now);
      // A wiped node learns of its loss only after the put of its registration has timed out.
      const isUnaware = this.#world.wipes?.hasStruck === true && now - this.downAt(id) < unawareMs &&
        incarnation?.node?.standing === "unconfirmed";
      this.#note("a restart", isDown || isUnaware);
      this.#note("a stall", paused || disk.slowMs > 0 || stalledGroups.length > 0);
      this.#note("a full disk", disk.full);
      walls.push(clock.now(now).wall);
      if (isDown || !readsConfigs) continue;
      const { version, pending } = incarnation.local!.components.agent.control.config();
      this.#note("a change", this.#hasGrown(`version ${id}`, version) || pending.length > 0);
    }
    this.#note("a wrong clock", Math.max(...walls) - Math.min(...walls) > 1_000 * plan.limits.stallMs);
  }

  #observeNetworks(): void {
    const { network, fronts, plan: { link, disk, tickMs, topology, limits } } = this.#world;
    const { loss, bytesPerMs, datagrams, delayMinMs, delayTypicalMs } = network.faults;
    this.#note("a partition", this.#hasGrown("breaks", network.breaks) || network.hasCuts);
    this.#note(
      "a cut to the clients",
      this.#hasGrown("client breaks", fronts.network.breaks) || fronts.network.hasCuts,
    );
    const dropsDatagrams = link !== "h2" && datagrams.loss + datagrams.corrupt + datagrams.late > 0;
    // `longTail` has a mean of 3 times its argument, and a maximum of 50 times.
    const looksDead = 50 * delayTypicalMs + network.extraMsMax > limits.stallMs;
    this.#note("a bad network", loss > 0 || dropsDatagrams || bytesPerMs < ampleBytesPerMs || looksDead);
    const hopMs = delayMinMs + 3 * delayTypicalMs + network.extraMsMax + tickMs;
    const skipMs = topology.order.merge === "rr" ? topology.skipIntervalMs : 0;
    this.#roundMs = Math.max(this.#roundMs, 3 * hopMs + disk.syncMinMs + 3 * disk.syncTypicalMs + skipMs);
  }

  #note(cause: Cause, isInForce: boolean): void {
    if (isInForce) this.#lastAt.set(cause, this.#world.loop.queue.now);
  }

  #hasGrown(counter: string, value: number): boolean {
    const before = this.#counters.get(counter) ?? 0;
    this.#counters.set(counter, value);
    return value > before;
  }
}
