/**
 * When each cause of errors was last in force. Causes are read from the simulated machines and networks, so it does not
 * matter who injects a fault. A node's own opinion of its health is never a cause.
 */
import type { Millis, NodeId } from "../../../core/ids.ts";
import { defaultLimits } from "../../../core/limits.ts";
import { defaultServiceLimits } from "../../../services/limits.ts";
import { outside } from "../network.ts";
import { settleMs } from "./disturbances.ts";
import type { World } from "../world.ts";
import { Availability } from "./availability.ts";
import { erasesEarly } from "./retention.ts";

export type Cause =
  /** A process is down, starting or stopping. */
  | "a restart"
  /** Any node, or any path between nodes, is unhealthy. This explains no error. */
  | "a disturbance"
  | "a cut to the clients"
  | "a wrong clock"
  | "a handover"
  | "a full disk"
  /** A cut path has held a node's report that its disk is full. The receiver cannot tell its age. */
  | "a late report"
  | "a damaged file"
  /** The cluster carries out an operator's order. */
  | "a change"
  /** The history of moved keys has gone with their old group, or may have been erased there. */
  | "an erasure"
  | "the older protocol"
  | "a short lease"
  /** A replica that is slightly behind needs a checkpoint, which lacks the results of its node's pending writes. */
  | "a short log"
  /** A caller has stopped waiting for a call that may still be running. */
  | "an abandoned call";

const pollMs: Millis = 50;
const everywhere: NodeId = 0;
/** The longest delay of buggify.ts. Any call may meet two, such as a slow sync and the late response to a new stream. */
const hiccupMs: Millis = 500;
/** A call may have several steps, each of which is forwarded, waits for earlier commands and is ordered. */
const roundsPerCall = 20;

export class Causes {
  readonly availability: Availability;
  readonly #world: World;
  readonly #lastAt = new Map<Cause, Map<NodeId, Millis>>();
  /** The counters as of the last poll. */
  readonly #counters = new Map<string, number>();
  /** The paths, as `from to`, that have been cut ever since the first node may have reported a full disk. */
  readonly #heldReports = new Set<string>();
  #roundMs: Millis = 0;
  #isChanging = false;

  constructor(world: World) {
    this.#world = world;
    this.availability = new Availability(world);
  }

  begin(polls: number = 0): void {
    this.observe(polls % 10 === 0);
    this.#world.loop.queue.after(pollMs, () => this.begin(polls + 1));
  }

  /** The cluster has formed undisturbed, so its start explains nothing from now on. */
  formed(): void {
    this.observe(true);
    for (
      const cause of ["a restart", "a disturbance", "a change", "an erasure"] as const
    ) {
      this.#lastAt.delete(cause);
    }
    this.availability.disturbances.clear();
    this.observe(false);
  }

  abandoned(): void {
    this.#note("an abandoned call", true);
  }

  /** `nodes`: only at one of these, or in the whole cluster. */
  lastAt(cause: Cause, nodes?: readonly NodeId[]): Millis {
    const places = [...this.#lastAt.get(cause) ?? []];
    return Math.max(
      ...places.flatMap(([node, at]) => node === everywhere || (nodes?.includes(node) ?? true) ? at : []),
    );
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
    const { faults, plan, residency } = this.#world;
    this.#observeMachines(readsConfigs);
    this.#observeNetworks();
    this.#observeReports();
    this.availability.observe(this.#isChanging);
    this.#note("a disturbance", this.availability.disturbances.lastAt === this.#world.loop.queue.now);
    this.#note("a handover", this.#hasGrown("handovers", faults.counts.handover ?? 0));
    this.#note("a wrong clock", this.#hasGrown("clock steps", faults.counts["clock-step"] ?? 0));
    // Damage stays until somebody reads it.
    for (const node of faults.dataLoss.flipped) this.#note("a damaged file", true, node);
    this.#note("the older protocol", plan.features.includes("legacy-commit"));
    this.#note(
      "an erasure",
      erasesEarly(plan) && this.#lastAt.has("a change") || residency.counts.groupsRemoved > 0,
    );
    this.#note("a short log", plan.limits.retainEntries < defaultLimits.retainEntries);
    this.#note("a short lease", plan.limits.leaseMs < hiccupMs);
  }

  #observeMachines(readsConfigs: boolean): void {
    const { machines, plan, loop: { queue: { now } } } = this.#world;
    const walls: number[] = [];
    if (readsConfigs) this.#isChanging = false;
    this.#isChanging ||= this.#world.editor.isEditing;
    this.#note("a change", this.#world.editor.isEditing);
    for (const { id, incarnation, incarnations, disk, clock, paused } of machines.values()) {
      const isDown = this.#hasGrown(`starts ${id}`, incarnations) || !incarnation?.up || incarnation.leaving;
      this.#note("a restart", isDown, id);
      // A paused process cannot notice that there is space again.
      const wasPausedFull = paused && this.lastAt("a full disk", [id]) + settleMs >= now &&
        incarnation?.node?.orderer.full === true;
      this.#note("a full disk", disk.full || wasPausedFull, id);
      walls.push(clock.now(now).wall);
      if (isDown || !readsConfigs) continue;
      const { version, pending } = incarnation.local!.components.agent.control.config();
      this.#isChanging ||= pending.length > 0;
      this.#note("a change", this.#hasGrown(`version ${id}`, version) || pending.length > 0);
    }
    this.#note("a wrong clock", Math.max(...walls) - Math.min(...walls) > 1_000 * plan.limits.stallMs);
  }

  #observeNetworks(): void {
    const { network, fronts, machines, plan: { disk, tickMs, topology } } = this.#world;
    const { delayMinMs, delayTypicalMs } = network.faults;
    const broken = fronts.network.breaks.splice(0).flat();
    for (const id of machines.keys()) {
      const isCut = fronts.network.isCut(id, outside) || fronts.network.isCut(outside, id);
      this.#note("a cut to the clients", isCut || broken.includes(id), id);
    }
    // `longTail` has a mean of 3 times its argument.
    const hopMs = delayMinMs + 3 * delayTypicalMs + network.extraMsMax + tickMs;
    const skipMs = topology.order.merge === "rr" ? topology.skipIntervalMs : 0;
    this.#roundMs = Math.max(this.#roundMs, 3 * hopMs + disk.syncMinMs + 3 * disk.syncTypicalMs + skipMs);
  }

  #observeReports(): void {
    const { network, machines, loop: { queue: { now } } } = this.#world;
    for (const from of machines.keys()) {
      const mayReport = now <= this.lastAt("a full disk", [from]) + settleMs;
      if (!mayReport && this.#heldReports.size === 0) continue;
      for (const to of machines.keys()) {
        const path = `${from} ${to}`;
        // Without acknowledgements, a sender stops too.
        const isCut = network.isCut(from, to) || network.isCut(to, from);
        if (!isCut) this.#note("a late report", this.#heldReports.delete(path), from);
        else if (mayReport) this.#heldReports.add(path);
      }
    }
  }

  #note(cause: Cause, isInForce: boolean, node: NodeId = everywhere): void {
    if (!isInForce) return;
    this.#lastAt.set(cause, (this.#lastAt.get(cause) ?? new Map()).set(node, this.#world.loop.queue.now));
  }

  #hasGrown(counter: string, value: number): boolean {
    const before = this.#counters.get(counter) ?? 0;
    this.#counters.set(counter, value);
    return value > before;
  }
}
