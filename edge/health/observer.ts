/**
 * Derives events by polling the node and comparing its state with the previous poll, so that components need not
 * report them. A change that is reverted between two polls is missed only where that is harmless.
 */
import type { GroupId, NodeId } from "../../core/ids.ts";
import { formatPosition } from "../../core/position.ts";
import type { GroupView, NodeView } from "../../core/view.ts";
import type { NodeHealth } from "./health.ts";
import type { DriverName, PeerStats } from "../network/link/link.ts";
import type { Happening } from "./event.ts";

/** A merge that waits for less than this is not reported. */
export const stalledMs = 1_000;
/** Refusals that are further apart than this belong to different overloads. */
const relievedMs = 1_000;
/** Many commands may be blocked, and listing them takes time. */
const blockedEveryMs = 500;

export interface Observed {
  readonly self: NodeId;
  readonly names: { readonly node: (id: number) => string; readonly group: (id: number) => string };
  readonly view: () => NodeView;
  /** Monotonic milliseconds. */
  readonly now: () => number;
  /** Why the node is not ready; empty when it is. */
  readonly notReady: () => readonly string[];
  readonly draining: () => boolean;
  /** Requests refused since the process started. */
  readonly refused: () => number;
  readonly health?: NodeHealth | undefined;
  /** How peers are reached. */
  readonly links?: () => readonly Pick<PeerStats, "peer" | "driver" | "reason" | "connectedSince">[];
}

export class Observer {
  readonly #observed: Observed;
  readonly #emit: (event: Happening) => void;
  /** For each group, the number of the newest change reported, and the coordinator since then. */
  readonly #roles = new Map<GroupId, { number: number; coordinator: NodeId }>();
  readonly #leaseHolders = new Map<GroupId, string>();
  readonly #suspected = new Map<NodeId, { readonly lastSeenAt: number }>();
  /** The groups that are reported as stalled, and since when they have been. */
  readonly #stalls = new Map<GroupId, number>();
  /** The groups reported as blocked: by which groups, and since when. */
  readonly #blocked = new Map<string, { readonly by: string; readonly since: number }>();
  #blockedAt = -Infinity;
  #emitted = 0;
  #ready: boolean | null = null;
  #draining = false;
  #refused = 0;
  #overload: { readonly since: number; readonly refusedBefore: number; at: number } | null = null;
  /** What was last reported about each group's history. */
  readonly #histories = new Map<GroupId, { divergent: string; abandoned: number }>();
  readonly #duplicates = new Set<NodeId>();
  readonly #drivers = new Map<NodeId, DriverName>();
  readonly #counted = new Map<string, number>();
  /** The signs of what was last reported. */
  #clock = { error: 0, shift: 0 };
  #fullSince: number | null = null;

  constructor(observed: Observed, tell: (event: Happening) => void) {
    this.#observed = observed;
    this.#emit = (event) => {
      this.#emitted++;
      tell(event);
    };
  }

  /** Unless `isFull`, the checks that cost most are made only while the node is not ready, or something has happened. */
  poll(isFull = true): void {
    const emitted = this.#emitted;
    const view = this.#observed.view();
    for (const group of view.groups) {
      this.#checkRoles(group);
      this.#checkLeases(group);
      this.#checkHistory(group);
    }
    this.#checkDuplicates(view);
    this.#checkPeers(view);
    this.#checkMerges(view);
    this.#checkBlocked();
    this.#checkOverload();
    if (!isFull && this.#ready === true && this.#emitted === emitted) return;
    this.#checkLinks();
    this.#checkHealth();
    this.#checkClock();
    this.#checkReadiness();
  }

  #checkRoles({ group: id, roles }: GroupView): void {
    const { self, names } = this.#observed;
    const seen = this.#roles.get(id) ?? { number: 0, coordinator: 0 };
    const group = names.group(id);
    for (const { number, coordinator, why } of roles) {
      if (number <= seen.number) continue;
      if (coordinator === 0) {
        this.#emit({ kind: "leaderless", group, lost: names.node(seen.coordinator), why });
      } else if (coordinator === self) this.#emit({ kind: "coordinates", group, why });
      else {
        // A higher ballot can replace the coordinator without a leaderless interval in between.
        if (seen.coordinator === self) {
          this.#emit({ kind: "leaderless", group, lost: names.node(self), why: "outdone" });
        }
        if (seen.coordinator !== coordinator) {
          this.#emit({ kind: "follows", group, coordinator: names.node(coordinator) });
        }
      }
      seen.number = number;
      seen.coordinator = coordinator;
    }
    this.#roles.set(id, seen);
  }

  #checkLeases({ group: id, leaseHolders = [], coordinates }: GroupView): void {
    if (leaseHolders.join() === (this.#leaseHolders.get(id) ?? "")) return;
    this.#leaseHolders.set(id, leaseHolders.join());
    if (coordinates === 0) return;
    const { names } = this.#observed;
    this.#emit({ kind: "lease-holders", group: names.group(id), holders: leaseHolders.map(names.node) });
  }

  #checkHistory({ group: id, divergent, abandoned }: GroupView): void {
    const { names } = this.#observed;
    const seen = this.#histories.get(id) ?? { divergent: "", abandoned: 0 };
    this.#histories.set(id, seen);
    const group = names.group(id);
    if (divergent.length > 0 && divergent.join() !== seen.divergent) {
      this.#emit({ kind: "differs", group, peers: divergent.map(names.node) });
    }
    seen.divergent = divergent.join();
    if (abandoned === null || abandoned.number === seen.abandoned) return;
    seen.abandoned = abandoned.number;
    const { behind, upTo, entries, commands } = abandoned;
    this.#emit({
      kind: "gave-up",
      group,
      behind: formatPosition(behind),
      upTo: formatPosition(upTo),
      entries,
      commands,
    });
  }

  #checkDuplicates({ peers, isDuplicate }: NodeView): void {
    const { self, names } = this.#observed;
    for (const { node, isDuplicate: is } of [...peers, { node: self, isDuplicate }]) {
      if (!is) this.#duplicates.delete(node);
      else if (!this.#duplicates.has(node)) {
        this.#duplicates.add(node);
        this.#emit({ kind: "doubled", peer: names.node(node) });
      }
    }
  }

  #checkPeers({ peers }: NodeView): void {
    const { names, now } = this.#observed;
    for (const { node, lastSeenAt, suspected } of peers) {
      const before = this.#suspected.get(node);
      if (suspected && before === undefined) {
        this.#suspected.set(node, { lastSeenAt });
        this.#emit({
          kind: "suspected",
          peer: names.node(node),
          silentMs: Number.isFinite(lastSeenAt) ? now() - lastSeenAt : null,
        });
      } else if (!suspected && before !== undefined) {
        this.#suspected.delete(node);
        this.#emit({
          kind: "returned",
          peer: names.node(node),
          afterMs: Number.isFinite(before.lastSeenAt) ? lastSeenAt - before.lastSeenAt : null,
        });
      }
    }
  }

  #checkLinks(): void {
    for (const { peer, driver, reason, connectedSince } of this.#observed.links?.() ?? []) {
      if (connectedSince === null || this.#drivers.get(peer) === driver) continue;
      this.#drivers.set(peer, driver);
      this.#emit({ kind: "link-driver", peer: this.#observed.names.node(peer), driver, reason });
    }
  }

  #checkMerges({ subscriptions }: NodeView): void {
    const { names, now } = this.#observed;
    const waits = new Map<GroupId, number>();
    for (const { blockedOn, blockedSince } of subscriptions) {
      if (blockedOn !== 0) waits.set(blockedOn, Math.min(waits.get(blockedOn) ?? Infinity, blockedSince));
    }
    for (const [group, since] of this.#stalls) {
      // A different start time means that the merge made progress in between.
      if (waits.get(group) === since) continue;
      this.#stalls.delete(group);
      this.#emit({ kind: "resumed", group: names.group(group), afterMs: now() - since });
    }
    for (const [group, since] of waits) {
      if (this.#stalls.has(group) || now() - since < stalledMs) continue;
      this.#stalls.set(group, since);
      this.#emit({ kind: "stalled", group: names.group(group), forMs: now() - since });
    }
  }

  #checkBlocked(): void {
    const now = this.#observed.now();
    if (now < this.#blockedAt + blockedEveryMs) return;
    this.#blockedAt = now;
    const all = this.#observed.health?.blocked?.() ?? [];
    for (const [group, { since }] of this.#blocked) {
      if (all.some((blocked) => blocked.group === group)) continue;
      this.#blocked.delete(group);
      this.#emit({ kind: "unblocked", group, afterMs: now - since });
    }
    for (const blocked of all) {
      const before = this.#blocked.get(blocked.group);
      const by = blocked.by.toSorted().join();
      if (before?.by === by) continue;
      this.#blocked.set(blocked.group, { by, since: before?.since ?? now });
      this.#emit({ kind: "blocked", ...blocked });
    }
  }

  #checkOverload(): void {
    const now = this.#observed.now();
    const refused = this.#observed.refused();
    if (refused > this.#refused) {
      if (this.#overload === null) {
        this.#overload = { since: now, refusedBefore: this.#refused, at: now };
        this.#emit({ kind: "overloaded" });
      }
      this.#overload.at = now;
      this.#refused = refused;
    } else if (this.#overload !== null && now - this.#overload.at >= relievedMs) {
      const { since, refusedBefore, at } = this.#overload;
      this.#overload = null;
      this.#emit({ kind: "relieved", refused: refused - refusedBefore, afterMs: at - since });
    }
  }

  #checkHealth(): void {
    const { health, now } = this.#observed;
    for (const { group, bytes, made, installed } of health?.checkpoints?.() ?? []) {
      if (this.#increase(`made ${group}`, made) > 0) this.#emit({ kind: "checkpoint-made", group, bytes });
      if (this.#increase(`installed ${group}`, installed) > 0) {
        this.#emit({ kind: "checkpoint-installed", group, bytes });
      }
    }
    for (const { group, upTo } of health?.trims?.() ?? []) {
      if (this.#increase(`trimmed ${group}`, upTo) > 0) this.#emit({ kind: "trimmed", group, upTo });
    }
    const repairs = health?.repairs?.();
    if (repairs !== undefined) {
      const files = health?.fileRepairs?.() ?? { found: 0, repaired: 0 };
      const foundFiles = this.#increase("found files", files.found);
      if (foundFiles > 0) this.#emit({ kind: "damage-found", found: foundFiles, files: true });
      const repairedFiles = this.#increase("repaired files", files.repaired);
      if (repairedFiles > 0) this.#emit({ kind: "repaired", repaired: repairedFiles, files: true });
      const found = this.#increase("found", repairs.found - files.found);
      if (found > 0) this.#emit({ kind: "damage-found", found });
      const repaired = this.#increase("repaired", repairs.repaired - files.repaired);
      if (repaired > 0) this.#emit({ kind: "repaired", repaired });
    }
    const full = health?.disk?.().full ?? false;
    if (full && this.#fullSince === null) {
      this.#fullSince = now();
      this.#emit({ kind: "disk-full" });
    } else if (!full && this.#fullSince !== null) {
      this.#emit({ kind: "space-back", afterMs: now() - this.#fullSince });
      this.#fullSince = null;
    }
  }

  #checkClock(): void {
    const times = this.#observed.health?.times?.();
    if (times === undefined || times.trust === "unknown") return;
    const before = this.#clock;
    const { error, shift } = this.#clock = { error: Math.sign(times.error), shift: Math.sign(times.shift) };
    if (error !== 0 && error !== before.error) {
      this.#emit({ kind: "clock-wrong", aheadMs: Math.round(times.error / 1_000) });
    }
    if (shift !== 0 && shift !== before.shift) {
      this.#emit({ kind: "clock-shifted", aheadMs: Math.round(times.shift / 1_000) });
    }
    if (error === 0 && shift === 0 && (before.error !== 0 || before.shift !== 0)) {
      this.#emit({ kind: "clock-right" });
    }
  }

  /** The increase of the count since the last poll. */
  #increase(what: string, count: number): number {
    const before = this.#counted.get(what) ?? 0;
    this.#counted.set(what, count);
    return count - before;
  }

  #checkReadiness(): void {
    const { draining, notReady } = this.#observed;
    if (draining() && !this.#draining) {
      this.#draining = true;
      this.#emit({ kind: "draining" });
    }
    const reasons = notReady();
    const ready = reasons.length === 0;
    // A starting node is not ready yet, which is not worth an event.
    const known = this.#ready ?? false;
    this.#ready = ready;
    if (ready && !known) this.#emit({ kind: "ready" });
    else if (!ready && known && !this.#draining) this.#emit({ kind: "unready", reasons });
  }
}
