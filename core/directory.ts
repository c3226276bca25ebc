/**
 * What a node knows about the nodes and groups from which it hears nothing (R19). As in link-state routing, each node
 * publishes a report of the neighbours that it hears and the state of its groups, and a node counts as up if a chain of
 * reports leads to it. Reports are sent only when they change. They are hints: no decision depends on them.
 */
import type { Contacts } from "./contacts.ts";
import type { Context } from "./context.ts";
import { Flooding } from "./flooding.ts";
import type { Group } from "./group/group.ts";
import { reportOf } from "./group/view.ts";
import { type Ballot, ballotNode, type GroupId, type Millis, type NodeId } from "./ids.ts";
import type { GroupReport, Reports } from "./message.ts";
import { type IndirectLiveness, startingMs } from "./peers.ts";
import { start } from "./position.ts";
import { type GroupSpec, hasRole, type Topology } from "./topology.ts";
import type { OutsideView, PeerView } from "./view.ts";

/** How often this node compares its report with its state, if nothing else prompts it. */
const refreshMs: Millis = 100;
/** A node to which no chain leads may only be changing its parent, so it is not suspected before this time has passed. */
const reattachMs: Millis = 2_000;
/** While at most half of the nodes are reachable, another unreachable one is tried this often. */
const searchMs: Millis = 1_000;

interface Reported extends GroupReport {
  readonly node: NodeId;
}

export class Directory implements IndirectLiveness {
  readonly flooding: Flooding;
  readonly #context: Context;
  readonly #groups: ReadonlyMap<GroupId, Group>;
  readonly #contacts: Contacts;
  #reachable: ReadonlySet<NodeId> = new Set();
  /** When each node that has been reachable stopped being so. */
  readonly #lostAt = new Map<NodeId, Millis>();
  /** The nodes whose heartbeats a reachable neighbour misses, or that miss its own. */
  #missed: ReadonlySet<NodeId> = new Set();
  #byGroup = new Map<GroupId, Reported[]>();
  /** The contacts from which `#reachable` was derived. */
  #roots = "";
  /** The content of this node's report. */
  #published = "";
  /** Since when this node has been sparse; Infinity if it is not. */
  #since: Millis = Infinity;
  #refreshAt: Millis = -Infinity;
  #searchAt: Millis = -Infinity;
  #searched: NodeId = 0;
  #hasNews = false;

  constructor(context: Context, groups: ReadonlyMap<GroupId, Group>, contacts: Contacts) {
    this.#context = context;
    this.#groups = groups;
    this.#contacts = contacts;
    this.flooding = new Flooding(context, contacts);
  }

  /** Drops what is known about nodes that have left the cluster. */
  configure(before: Topology): void {
    const stay = new Set(this.#context.topology.nodes.map(({ id }) => id));
    for (const { id } of before.nodes) if (!stay.has(id)) this.flooding.forget(id);
    this.#hasNews = true;
    this.refreshNow();
  }

  /** This node's state may have changed in a way that others should learn soon. */
  refreshNow(): void {
    this.#refreshAt = -Infinity;
  }

  onReports(from: NodeId, message: Reports): void {
    this.#hasNews = this.flooding.onReports(from, message) || this.#hasNews;
  }

  /** Call before each drain. Returns whether the reports or the reachable nodes have changed. */
  refresh(): boolean {
    const { now, isSparse, peers } = this.#context;
    if (!isSparse) {
      this.#since = Infinity;
      peers.indirect = null;
      return false;
    }
    this.#since = Math.min(this.#since, now);
    peers.indirect = this;
    if (now >= this.#refreshAt) {
      this.#refreshAt = now + refreshMs;
      this.#publish();
      this.#search();
    }
    if (!this.#hasNews) return false;
    this.#hasNews = false;
    this.#derive();
    return true;
  }

  #publish(): void {
    const { peers, now } = this.#context;
    const heard = [...peers.nodes].filter((node) => peers.hears(node, now));
    // Contacts on demand are left out, or load in one region would cause reports everywhere.
    const isListed = (node: NodeId): boolean => this.#contacts.isNeighbour(node);
    const content = {
      hears: heard.filter((node) => isListed(node) && peers.isHeard(node)).sort((a, b) => a - b),
      misses: [...peers.nodes].filter((node) =>
        isListed(node) && (peers.suspected(node, now) || peers.deaf(node, now))
      ),
      groups: [...this.#groups.values()].filter(({ shape, rejoining }) =>
        !shape.isFollower && !rejoining.awaitsCopy
      ).map(reportOf),
    };
    const [text, roots] = [JSON.stringify(content), heard.join()];
    if (text !== this.#published || this.flooding.isOutdated) this.flooding.publish(content);
    this.#hasNews ||= text !== this.#published || roots !== this.#roots;
    this.#published = text;
    this.#roots = roots;
  }

  #derive(): void {
    const { peers, now, self } = this.#context;
    const reachable = new Set([self, ...[...peers.nodes].filter((node) => peers.hears(node, now))]);
    const missed = new Set<NodeId>();
    for (const node of reachable) {
      const report = this.flooding.reportOf(node);
      for (const heard of report?.hears ?? []) reachable.add(heard);
      for (const silent of report?.misses ?? []) missed.add(silent);
    }
    for (const node of this.#reachable) if (!reachable.has(node)) this.#lostAt.set(node, now);
    this.#reachable = reachable;
    this.#missed = missed;
    this.#byGroup = new Map();
    for (const { node, groups } of this.flooding.reports) {
      if (node === self || !reachable.has(node) && !this.#lostAt.has(node)) continue;
      for (const report of groups) {
        if (!this.#byGroup.has(report.group)) this.#byGroup.set(report.group, []);
        this.#byGroup.get(report.group)!.push({ ...report, node });
      }
    }
  }

  /**
   * A minority may have an outdated configuration, whose tree leads nowhere, or may have been removed. Any other node can
   * tell it that.
   */
  #search(): void {
    const { now, topology: { nodes } } = this.#context;
    if (2 * this.#reachable.size > nodes.length || now < Math.max(this.#searchAt, this.#since + searchMs)) {
      return;
    }
    this.#searchAt = now + searchMs;
    const left = nodes.map(({ id }) => id).filter((node) => !this.#reachable.has(node));
    this.#searched = left.find((node) => node > this.#searched) ?? left[0] ?? 0;
    this.#contacts.watch([this.#searched], 3 * searchMs);
  }

  suspectAt(node: NodeId): Millis {
    if (node === this.#context.self || this.#reachable.has(node)) return Infinity;
    return this.#missed.has(node) ? -Infinity : (this.#lostAt.get(node) ?? this.#since) + reattachMs;
  }

  silentSince(node: NodeId): Millis {
    return this.#reachable.has(node) ? Infinity : this.#lostAt.get(node) ?? this.#since + startingMs;
  }

  /** Whether the node has ever reported, which only the current release does. */
  knows(node: NodeId): boolean {
    return this.flooding.reportOf(node) !== undefined;
  }

  /** The reports on a group from the nodes that are up and in its latest epoch. */
  #latest(group: GroupId): readonly Reported[] {
    const { peers, now } = this.#context;
    const live = this.#byGroup.get(group)?.filter(({ node }) => !peers.suspected(node, now)) ?? [];
    const epoch = Math.max(...live.map((report) => report.epoch));
    return live.filter((report) => report.epoch === epoch);
  }

  /** The latest epoch of the group that other nodes report; null if none does. */
  epochOf(group: GroupId): Pick<GroupReport, "epoch" | "acceptors" | "isSettled"> | null {
    const latest = this.#latest(group);
    return latest.find(({ isSettled }) => isSettled) ?? latest[0] ?? null;
  }

  /** The ballot of the group's coordinator; 0 if none is known to be up. */
  ballotOf(group: GroupId): Ballot {
    return Math.max(0, ...this.#latest(group).map(({ coordinates }) => coordinates));
  }

  viewOf(spec: GroupSpec): Omit<OutsideView, "pendingCommands"> {
    const { peers, now } = this.#context;
    const latest = this.#latest(spec.id);
    const ballot = Math.max(0, ...latest.map(({ coordinates }) => coordinates));
    const acceptors = latest[0]?.acceptors ?? spec.acceptors;
    const stalls = ballot === 0 ? latest.filter(({ missing }) => missing.length > 0) : [];
    const reports = this.#byGroup.get(spec.id) ?? [];
    const isHolder = (node: NodeId): boolean => hasRole(spec, node) || acceptors.includes(node);
    // A wiped node is back in the first epoch, and stays there if the others have only a trimmed log to give it.
    const earlier = stalls.length === 0
      ? []
      : reports.filter((report) =>
        !latest.includes(report) && report.missing.length > 0 && isHolder(report.node) &&
        !peers.suspected(report.node, now)
      );
    stalls.push(...earlier);
    const stalled = stalls.find(({ fullest }) => fullest !== 0) ?? stalls[0];
    // Only a node's own report counts, because the others may just be unable to reach it.
    const emptied = stalls.filter(({ node, missing, fullest }) =>
      fullest === 0 && isHolder(node) || missing.includes(node)
    );
    const epoch = latest[0]?.epoch ?? Math.max(0, ...reports.map((report) => report.epoch));
    const isSettled = epoch === 0 || reports.some((report) => report.epoch === epoch && report.isSettled);
    return {
      group: spec.id,
      coordinator: ballotNode(ballot),
      ballot,
      epoch,
      ...!isSettled && { isUnsettled: true as const },
      acceptors,
      missing: latest.length > 0
        ? stalled?.missing ?? []
        : acceptors.filter((node) => peers.suspected(node, now)),
      ...emptied.length > 0 && { emptied: emptied.map(({ node }) => node) },
      fullest: stalled?.fullest ?? 0,
      frontier: stalled?.frontier ?? start,
    };
  }

  /** See `NodeView`. Nodes begin to report only once some node lacks a group, so heartbeats count too. */
  hosts(): Map<GroupId, Set<NodeId>> {
    const { peers, now, self, topology } = this.#context;
    // A deaf node receives no log, and would never learn that it must leave.
    const receives = (node: NodeId): boolean =>
      !peers.suspected(node, now) && !peers.deaf(node, now) && !this.#missed.has(node);
    return new Map(topology.groups.map(({ id }) => {
      const shape = this.#groups.get(id)?.shape;
      const heard = shape?.others.filter((node) => peers.hears(node, now)) ?? [];
      const reported = this.#byGroup.get(id)?.map(({ node }) => node) ?? [];
      const others = [...heard, ...reported].filter(receives);
      return [id, new Set(shape === undefined ? others : [self, ...others])];
    }));
  }

  /** All other nodes: the contacts as this node hears them, and the rest as reported. */
  peers(): PeerView[] {
    const { peers, now, self, topology } = this.#context;
    const direct = peers.view(now);
    if (peers.indirect === null) return direct;
    const reported = (node: NodeId): Pick<PeerView, "lastSeenAt" | "incarnation"> => ({
      lastSeenAt: this.#reachable.has(node) ? now : this.#lostAt.get(node) ?? -Infinity,
      incarnation: this.flooding.reportOf(node)?.incarnation ?? 0,
    });
    const others = topology.nodes.filter(({ id }) => id !== self && !peers.has(id));
    return [
      ...direct.map((peer): PeerView =>
        peer.incarnation === 0 ? { ...peer, ...reported(peer.node), isIndirect: true } : peer
      ),
      ...others.map(({ id: node }): PeerView => ({
        node,
        ...reported(node),
        rttMs: peers.formerRttMs(node),
        suspected: peers.suspected(node, now),
        isDuplicate: false,
        isIndirect: true,
      })),
    ];
  }
}
