/**
 * Runs a few bare cores step by step: the test controls time, messages and disks. Every event is logged in one
 * line. transcript.ts defines the language of the transcripts.
 */
import { assert } from "../../core/assert.ts";
import type { Cursor, Effects, Envelope, Input, JournalRecord, Pace } from "../../core/effects.ts";
import type { Entry } from "../../core/entry.ts";
import type { GroupId, Instance, Lsn, Millis, NodeId, Now } from "../../core/ids.ts";
import { defaultLimits, type Limits } from "../../core/limits.ts";
import { describe, describeBallot, describeEntry, type Message } from "../../core/message.ts";
import type { Durability } from "../../core/node.ts";
import { UnvotedCore } from "./unvoted_core.ts";
import type { Topology } from "../../core/topology.ts";
import type { GroupView, SubscriptionView } from "../../core/view.ts";
import { JournalState } from "../sim/journal_state.ts";
import { commandsOf } from "./commands.ts";
import { describeRecord } from "./describe_record.ts";

interface InFlight {
  readonly from: NodeId;
  readonly to: NodeId;
  readonly message: Message;
}

class Node {
  core: UnvotedCore | null = null;
  incarnation = 0;
  /** Durable records of all incarnations. */
  journal: JournalRecord[] = [];
  state = new JournalState();
  /** Records that this incarnation has handed over and that are not durable yet. */
  pending: JournalRecord[] = [];
  /** Trims of entries that are still pending. As in the journal, they follow those records. */
  trims: Effects["trims"][number][] = [];
  held: { readonly lsn: Lsn; readonly envelopes: readonly Envelope[] }[] = [];
  handed: Lsn = 0;
  durable: Lsn = 0;
  diskHeld = false;
  isDamaged = false;
  wakeAt: Millis = Infinity;
  views = new Map<GroupId, GroupView>();
  /** The newest durable checkpoint. */
  checkpoint: Cursor | null = null;
  /** Groups for which the core has requested a checkpoint. */
  behind = new Set<GroupId>();
  /** Its clocks show `offset + rate · now`. The monotonic one lacks the time for which the machine was suspended. */
  clock = { rate: 1, offset: 0, suspendedMs: 0 };
}

const steps = 20_000;
const wallStart = 40_000_000_000_000;

export class CoreEnv {
  /** Nodes start with this one. */
  topology: Topology;
  now: Millis = 1_000;
  showsReports = false;
  showsRenewals = false;
  readonly nodes = new Map<NodeId, Node>();
  /** What has happened since the last `take`. */
  #lines: string[] = [];
  #flight: InFlight[] = [];
  #beats: InFlight[] = [];
  readonly #cuts = new Set<string>();
  readonly #durability: Durability;
  readonly #limits: Limits;
  #tickets = 0;
  #requests = 0;

  constructor(topology: Topology, durability: Durability, limits: Partial<Limits> = {}) {
    this.topology = topology;
    this.#durability = durability;
    this.#limits = { ...defaultLimits, ...limits };
    for (const { id } of topology.nodes) this.nodes.set(id, new Node());
  }

  take(): string[] {
    return this.#lines.splice(0);
  }

  start(id: NodeId): void {
    const node = this.#node(id);
    assert(node.core === null, `Cannot start n${id}: it is running`);
    node.incarnation++;
    node.core = new UnvotedCore({
      id,
      topology: this.topology,
      limits: this.#limits,
      durability: this.#durability,
      seed: id * 1_000 + node.incarnation,
      incarnation: node.incarnation,
    });
    for (const record of node.journal) node.core.restore(record);
    node.views = new Map(node.core.view().groups.map((view) => [view.group, view]));
    const learned = this.topology.groups.filter(({ learners }) => learners.includes(id)).map((group) =>
      group.id
    );
    for (const [group, { floor }] of node.state.groups) {
      node.core.restoreTrimmed(group, floor, node.isDamaged);
    }
    this.#step(id, ...(learned.length > 0 ? resume(learned, node.checkpoint) : []), { kind: "wake" });
  }

  /** Writes a durable checkpoint of the node's replica. */
  checkpoint(id: NodeId): void {
    const node = this.#node(id);
    const cursor = node.core!.cursor(1);
    assert(cursor !== null, `Cannot write a checkpoint of n${id}: its place cannot be told`);
    node.checkpoint = cursor;
    this.#tell(
      `n${id} has a checkpoint: ${
        cursor.groups.map(({ group, snapshotMetadata }) => `g${group}≤${snapshotMetadata.instance}`).join(" ")
      }`,
    );
    const groups = cursor.groups.map(({ group, snapshotMetadata }) => ({
      group,
      instance: snapshotMetadata.instance,
    }));
    this.#step(id, { kind: "checkpointed", groups });
  }

  /** The node restores the other one's checkpoint. */
  takeOver(id: NodeId, from: NodeId): void {
    const node = this.#node(id);
    const { checkpoint } = this.#node(from);
    assert(checkpoint !== null, `Cannot take a checkpoint of n${from}: it has none`);
    node.checkpoint = checkpoint;
    const groups = checkpoint.groups.map(({ group }) => group);
    this.#step(id, { kind: "unsubscribe", subscription: 1 }, ...resume(groups, checkpoint));
  }

  crash(id: NodeId): void {
    const node = this.#node(id);
    if (node.pending.length > 0) this.#tell(`n${id} loses ${node.pending.map(describeRecord).join(", ")}`);
    if (this.#durability === "memory") {
      node.journal = [];
      node.state = new JournalState();
    }
    Object.assign(node, {
      core: null,
      pending: [],
      trims: [],
      held: [],
      handed: 0,
      durable: 0,
      wakeAt: Infinity,
      views: new Map(),
    });
  }

  /**
   * Removes the newest `count` records that concern a log, as after a power failure or damage to the end of the
   * journal.
   */
  lose(id: NodeId, count: number): void {
    const node = this.#node(id);
    assert(node.core === null, `Cannot lose records of n${id}: it is running`);
    const telling = node.journal.flatMap(({ kind }, at) =>
      kind === "ceiling" || kind === "decided" ? [] : [at]
    );
    const lost = node.journal.splice(telling.at(-count)!).filter(({ kind }) =>
      kind !== "ceiling" && kind !== "decided"
    );
    this.#tell(`n${id} loses ${lost.map(describeRecord).join(", ")}`);
    node.state = new JournalState();
    for (const record of node.journal) node.state.apply(record);
  }

  /** The node's journal can no longer read the group's entries up to `upTo`. */
  damage(id: NodeId, group: GroupId, upTo: Instance): void {
    const node = this.#node(id);
    node.state.group(group).trim(upTo);
    node.isDamaged = true;
  }

  /** All inputs belong to one tick. */
  input(id: NodeId, ...inputs: Input[]): void {
    this.#step(id, ...inputs);
  }

  propose(id: NodeId, to: GroupId | readonly GroupId[], text: string): void {
    const groups = [to].flat();
    const [group] = groups;
    const command = { ticket: ++this.#tickets, payload: new TextEncoder().encode(text) };
    if (groups.length === 1) return this.#step(id, { kind: "propose", group: group!, ...command });
    this.#node(id).core?.multicast(groups, command);
    // An input without effect, which tells the core the time.
    this.#step(id, { kind: "observe", stamp: 0 });
  }

  /** Proposes, as a delegate, one group's part of commands whose first timestamp is `aheadMs` from now. */
  part(id: NodeId, group: GroupId, aheadMs: Millis, texts: readonly string[]): void {
    const attempt = {
      groups: [group],
      at: this.#wall + Math.round(aheadMs * 1_000),
      hasCommitVotes: true as const,
      delegatedBy: 1,
      payloads: new Map([[group, texts.map((text) => new TextEncoder().encode(text))]]),
    };
    this.#step(id, { kind: "attempt", ticket: ++this.#tickets, attempt });
  }

  /** Proposes a command that can wait for the coordinator's next entry. */
  defer(id: NodeId, group: GroupId, text: string, pace: Pace = "tick"): void {
    const payload = new TextEncoder().encode(text);
    this.#step(id, { kind: "propose", group, ticket: ++this.#tickets, payload, pace });
  }

  /** The node has served a request whose timestamp is `aheadMs` from now. */
  follow(id: NodeId, aheadMs: Millis): void {
    this.#step(id, { kind: "follow", stamp: this.#wall + Math.round(aheadMs * 1_000) });
  }

  get #wall(): number {
    return wallStart + Math.floor(this.now * 1_000);
  }

  confirm(id: NodeId, groups: readonly GroupId[]): void {
    this.#step(id, { kind: "confirm", request: ++this.#requests, subscription: 1, groups });
  }

  /** The entries that a read under the node's lease may have to wait for; null if it holds none. */
  marked(id: NodeId, subscription = 1): readonly Entry[] | null {
    const undelivered = this.#node(id).core!.underLease(subscription, this.#clocksOf(id));
    if (undelivered === null) return null;
    const { first, log } = undelivered;
    return Array.from({ length: log.last + 1 - first }, (_, index) => log.get(first + index)!);
  }

  showLease(id: NodeId): void {
    const marked = this.marked(id)?.map(describeEntry);
    if (marked === undefined) return this.#tell(`n${id} holds no lease, and reads through a quorum`);
    this.#tell(`n${id} reads locally${marked.length === 0 ? "" : `, but for ${marked.join(", ")}`}`);
  }

  /** From now on, the node's clocks run at this rate. */
  drift(id: NodeId, rate: number): void {
    const { clock } = this.#node(id);
    clock.offset += (clock.rate - rate) * this.now;
    clock.rate = rate;
  }

  /** Time passes for the others, while the node's monotonic clock stands still. It must be cut off. */
  suspend(id: NodeId, ms: Millis): void {
    this.tick(ms, undefined, (node) => node !== id);
    this.#node(id).clock.suspendedMs += ms;
  }

  #clocksOf(id: NodeId): Now {
    const { rate, offset, suspendedMs } = this.#node(id).clock;
    const shown = offset + rate * this.now;
    return { mono: shown - suspendedMs, wall: wallStart + Math.floor(shown * 1_000) };
  }

  /** What the node knows of the other nodes, and of the groups that it does not host. */
  showOthers(id: NodeId): void {
    const { peers, outside = [] } = this.#node(id).core!.view();
    for (const { node, suspected, isIndirect } of peers.toSorted((a, b) => a.node - b.node)) {
      this.#tell(`n${id}: n${node} is ${suspected ? "down" : "up"}${isIndirect ? ", as reported" : ""}`);
    }
    for (const { group, coordinator } of outside) {
      this.#tell(
        `n${id}: g${group} has ${coordinator === 0 ? "no coordinator" : `coordinator n${coordinator}`}`,
      );
    }
  }

  /** The disk of the node stops syncing until `persist`. */
  holdDisk(id: NodeId): void {
    this.#node(id).diskHeld = true;
  }

  persist(id: NodeId): void {
    this.#node(id).diskHeld = false;
    this.#sync(id);
  }

  cut(from: NodeId, to: NodeId): void {
    this.#cuts.add(`${from}>${to}`);
  }

  mend(): void {
    this.#cuts.clear();
  }

  /** Messages in flight, in order. */
  get flight(): readonly InFlight[] {
    return this.#flight;
  }

  drop(which: (flight: InFlight) => boolean): void {
    for (const lost of this.#flight.filter(which)) {
      this.#tell(`n${lost.from} -> n${lost.to} ${describe(lost.message)} (lost)`);
    }
    this.#flight = this.#flight.filter((flight) => !which(flight));
  }

  /** Sends the newest message that matches once more. */
  repeat(which: (flight: InFlight) => boolean): void {
    const again = this.#flight.findLast(which);
    assert(again !== undefined, "Cannot repeat a message: none like it is on its way");
    this.#flight.push(again);
  }

  /**
   * Delivers the messages in flight, and those that follow from them, until none is left or `until`
   * returns true. Disks sync immediately.
   */
  deliver(which: (flight: InFlight) => boolean = () => true, until: () => boolean = () => false): void {
    this.#syncAll();
    for (let step = 0; step < steps && !until(); step++) {
      const at = this.#flight.findIndex(which);
      if (at < 0) return;
      const [next] = this.#flight.splice(at, 1);
      this.#arrive(next!, true);
      this.#syncAll();
    }
  }

  /** Lets time pass: timers fire, and all messages arrive immediately, heartbeats included. */
  tick(ms: Millis, until: () => boolean = () => false, awake: (id: NodeId) => boolean = () => true): void {
    const end = this.now + ms;
    for (let step = 0; step < steps && !until(); step++) {
      if (this.#travel()) continue;
      let next = end;
      for (const [id, node] of this.nodes) {
        if (node.core !== null && awake(id)) next = Math.min(next, node.wakeAt);
      }
      // Timers are late, never early.
      this.now = Math.max(this.now, Math.min(end, next));
      let woke = false;
      for (const [id, node] of this.nodes) {
        if (node.core === null || !awake(id) || node.wakeAt > this.now) continue;
        woke = true;
        node.wakeAt = Infinity;
        this.#step(id, { kind: "wake" });
      }
      if (!woke && this.now >= end) break;
      if (woke && next <= this.now) this.now += 0.01;
    }
    while (this.#travel());
  }

  show(id: NodeId): void {
    const { core } = this.#node(id);
    if (core === null) return this.#tell(`n${id} is down`);
    for (const view of core.view().groups) {
      this.#tell(
        `n${id} g${view.group} promised=${describeBallot(view.promised)} log=${
          describeBallot(view.logBallot)
        }/${view.last} ` +
          `decided=${view.decided}${
            view.coordinates ? ` coordinates=${describeBallot(view.coordinates)}` : ""
          }${view.coordinator ? ` follows=n${view.coordinator}` : ""}${
            view.pendingCommands ? ` pending=${view.pendingCommands}` : ""
          }${
            view.voting || !this.topology.groups.find((group) =>
                group.id === view.group
              )!.acceptors.includes(id)
              ? ""
              : " abstains"
          }${view.isDiverged ? " astray" : ""}${
            view.divergent.length === 0
              ? ""
              : ` apart from ${view.divergent.map((node) => `n${node}`).join(" ")}`
          }${
            view.abandoned === null
              ? ""
              : ` gave up ${view.abandoned.entries} entries with ${view.abandoned.commands} commands`
          }${
            view.recovering.length === 0
              ? ""
              : ` waits: ${view.recovering.map((node) => `n${node}`).join(" ")} forgot`
          }`,
      );
    }
  }

  log(id: NodeId, group: GroupId): void {
    const view = this.#node(id).core!.view().groups.find((candidate) => candidate.group === group)!;
    for (const entry of view.suffix) {
      this.#tell(
        `n${id} g${group} ${describeEntry(entry)}${entry.instance <= view.decided ? "" : " (undecided)"}`,
      );
    }
  }

  subscriptions(id: NodeId): readonly SubscriptionView[] {
    return this.#node(id).core!.view().subscriptions;
  }

  view(id: NodeId, group: GroupId): GroupView | null {
    return this.#node(id).core?.view().groups.find((candidate) => candidate.group === group) ?? null;
  }

  /** Delivers one message, or a heartbeat if there is no other. False if nothing is on its way. */
  #travel(): boolean {
    this.#syncAll();
    const next = this.#flight.shift() ?? this.#beats.shift();
    if (next === undefined) return false;
    this.#arrive(next, !this.#isBackground(next.message));
    return true;
  }

  /** Such messages travel only while time passes, and are not logged. */
  #isBackground({ kind }: Message): boolean {
    if (kind === "renew" || kind === "grant") return !this.showsRenewals;
    return kind === "heartbeat" || !this.showsReports && (kind === "reports" || kind === "noted");
  }

  #arrive({ from, to, message }: InFlight, told: boolean): void {
    const gone = this.#cuts.has(`${from}>${to}`) || this.#node(to).core === null;
    if (told) this.#tell(`n${from} -> n${to} ${describe(message)}${gone ? " (lost)" : ""}`);
    if (!gone) this.#step(to, { kind: "receive", from, message });
  }

  #step(id: NodeId, ...inputs: Input[]): void {
    const node = this.#node(id);
    if (node.core === null) return;
    const now = this.#clocksOf(id);
    for (const input of inputs) node.core.step(input, now);
    this.#carryOut(id, node, node.core.drain());
  }

  #carryOut(id: NodeId, node: Node, effects: Effects): void {
    this.#tellChanges(id, node);
    for (const envelope of effects.send) this.#post(id, envelope);
    node.handed += effects.records.length;
    node.pending.push(...effects.records);
    if (effects.sendAfterPersist.length > 0) {
      node.held.push({ lsn: node.handed, envelopes: effects.sendAfterPersist });
    }
    this.#release(id, node);
    for (const request of effects.reads) {
      const { entries, floor } = node.state.group(request.group);
      const found = request.from <= floor ? [] : entries.slice(request.from - floor - 1, request.to - floor);
      this.#step(id, { kind: "read", request: request.request, entries: found });
    }
    for (const { group, entry, from, to, repeated } of effects.deliveries) {
      let index = 0;
      entry.batches.forEach((batch, at) =>
        commandsOf(batch, (payload) => {
          const here = index++;
          if (here < from || here >= to) return;
          this.#tell(
            `n${id} delivers g${group} "${new TextDecoder().decode(payload)}"${
              repeated?.has(at) ? " (a repeat, without effect)" : ""
            }`,
          );
        })
      );
    }
    for (const { ticket, code } of effects.refusals) this.#tell(`n${id} refuses proposal ${ticket}: ${code}`);
    for (const { group, late, delegated } of effects.misses) {
      if (delegated !== undefined) this.#tell(`n${id} learns that g${group} has missed a part by ${late} µs`);
    }
    for (const { request } of effects.confirmations) this.#tell(`n${id} confirms read ${request}`);
    for (const { group, upTo } of effects.trims) {
      const log = node.state.group(group);
      if (upTo > log.last && node.pending.length > 0) node.trims.push({ group, upTo });
      else log.trim(upTo);
      this.#tell(`n${id} forgets g${group} ≤${upTo}`);
    }
    for (const { subscription } of effects.lost) {
      this.#tell(`n${id} has lost its place: what comes next for ${subscription} is forgotten`);
    }
    // As edge/storage/checkpoints does.
    if (effects.diverged.length > 0) node.checkpoint = null;
    for (const group of effects.diverged) {
      this.#tell(`n${id} is astray in g${group}: a quorum has decided something else`);
    }
    if (effects.contest) {
      this.#tell(
        `n${id} must stop: n${effects.contest.by} contests its recovery of g${effects.contest.group}`,
      );
    }
    for (const group of effects.behind) {
      if (!node.behind.has(group)) this.#tell(`n${id} needs a checkpoint: nobody has the rest of g${group}`);
      node.behind.add(group);
    }
    const { rate, offset, suspendedMs } = node.clock;
    node.wakeAt = (effects.wakeAt + suspendedMs - offset) / rate;
  }

  #release(id: NodeId, node: Node): void {
    while (node.held[0] !== undefined && node.held[0].lsn <= node.durable) {
      for (const envelope of node.held.shift()!.envelopes) this.#post(id, envelope);
    }
  }

  #post(from: NodeId, { to, message }: Envelope): void {
    for (const node of to) {
      (this.#isBackground(message) ? this.#beats : this.#flight).push({ from, to: node, message });
    }
  }

  #syncAll(): void {
    for (const [id, node] of this.nodes) if (!node.diskHeld) this.#sync(id);
  }

  #sync(id: NodeId): void {
    const node = this.#node(id);
    if (node.core === null || node.pending.length === 0) return;
    const records = node.pending.splice(0);
    for (const record of records) {
      node.state.apply(record);
      if (record.kind !== "ceiling" && record.kind !== "decided") {
        this.#tell(`n${id} persisted ${describeRecord(record)}`);
      }
    }
    for (const { group, upTo } of node.trims.splice(0)) node.state.group(group).trim(upTo);
    node.journal.push(...records);
    node.durable = node.handed;
    this.#release(id, node);
    this.#step(id, { kind: "persisted", upTo: node.durable });
  }

  #tellChanges(id: NodeId, node: Node): void {
    for (const view of node.core!.view().groups) {
      const before = node.views.get(view.group);
      node.views.set(view.group, view);
      if (before === undefined) continue;
      const where = `n${id} g${view.group}`;
      if (view.coordinates !== before.coordinates) {
        this.#tell(
          view.coordinates
            ? `${where} coordinates ${describeBallot(view.coordinates)}`
            : `${where} stops coordinating ${describeBallot(before.coordinates)}`,
        );
      }
      if (view.decided > before.decided) {
        this.#tell(
          `${where} decides ${
            view.decided === before.decided + 1 ? "" : `${before.decided + 1}…`
          }${view.decided}`,
        );
      }
      if (view.voting && !before.voting) this.#tell(`${where} votes again`);
    }
  }

  #tell(line: string): void {
    this.#lines.push(line);
  }

  #node(id: NodeId): Node {
    const node = this.nodes.get(id);
    assert(node !== undefined, `Cannot find n${id} in this story`);
    return node;
  }
}

/** Inputs with which a replica resumes from a checkpoint, or starts from the beginning. */
function resume(groups: readonly GroupId[], checkpoint: Cursor | null): Input[] {
  const subscribe = { kind: "subscribe", subscription: 1, groups, demand: Infinity } as const;
  if (checkpoint === null) return [{ ...subscribe, after: null }];
  const from = checkpoint.groups.map(({ group, snapshotMetadata }) => ({
    group,
    instance: snapshotMetadata.instance,
  }));
  return [{ kind: "resume", from: checkpoint.groups }, { ...subscribe, after: checkpoint.position, from }];
}
