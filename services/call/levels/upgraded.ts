/**
 * The one switch of an upgrade: whether all nodes can apply the commands that this release adds. A replica that skips a
 * command diverges permanently, so `order.ts` proposes none before.
 *
 * Nodes poll each other until all have the current level. The configuration group then records it, so it remains known
 * while nodes are down. Where not all nodes are linked, only the coordinator of that group polls. A new cluster does not
 * wait for listed nodes that have never started, since they have nothing to upgrade.
 *
 * A node with a hold reports the base level instead of its own, so no node records the current one. Every node that receives
 * such a note takes the hold too, so it outlasts any of them. Only `finish` records the level in spite of it.
 *
 *   note: 16 (request) or 17 (response) u8 · the sender's level u8 · it started empty u8 ·
 *         (with a hold: the level of its release u8)
 */
import { CarillonError } from "../../../core/errors.ts";
import type { NodeId } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import { errorFrom } from "../../../core/reasons.ts";
import { isPartial, metaId, type NodeSpec } from "../../../core/topology.ts";
import type { CallOptions, Kv } from "../../api.ts";
import type { Orderer } from "../../replica/orderer.ts";
import { baseLevel, currentLevel, type Level } from "./command_levels.ts";

const request = 16;
const response = 17;

/** These record the levels. Rollouts search an executable for them, so they must be literals. */
const baseKey = "commands/6";
const currentKey = "commands/7";
/** Recorded by every cluster of 0.1.1 to 0.5.0. */
const earlierKey = "commands";
/** Recorded by a cluster that no release before 0.2.0 has run. */
const nativeKey = "commands/native";

const pollMsMin = 50;
const pollMsMax = 500;
const surveyMs = 100;
/** How long a call waits for the level. */
const responseMs = 1_500;
/** How long a new cluster waits for its remaining nodes after its first election, in case they run 0.5.0. */
const foundingMs = 500;

/** Keeps the cluster at the base level although all nodes are upgraded, so that they can be rolled back. */
export interface Hold {
  /** What this node had stored when it started. */
  readonly isSet: boolean;
  save(isSet: boolean): Promise<void>;
  /** The level below which releases refuse this node's directory. Absent without one. */
  readonly markedLevel?: () => number;
}

export interface UpgradedOptions {
  readonly orderer: Orderer;
  /** The store of the configuration group; null if there is none, as in a single in-memory node. */
  readonly cluster: Kv | null;
  /** Whether this node's replica of that store has the key. */
  readonly has: (key: string) => boolean;
  readonly after: (ms: number, callback: () => void) => () => void;
  readonly hold?: Hold | undefined;
}

/** Why a feature is not available, and what to do. */
export function describeHold(level: number): string {
  return `the upgrade is held at command level ${level}; end it with "carillon rollout finish" or "carillon upgrade finish"`;
}

export class Upgraded {
  readonly #options: UpgradedOptions;
  #isFinished: boolean;
  /** The local replica shows the base level or a higher one. */
  #hasBase = false;
  /** The responses since the last poll. Older ones are ignored, because a node may have been rolled back since. */
  #reported = new Map<NodeId, number>();
  /** The responses to the previous poll, so that an error does not name a node whose response is in flight. */
  #reportedBefore = new Map<NodeId, number>();
  readonly #listeners: (() => void)[] = [];
  /** The nodes that have reported starting on an empty directory. */
  readonly #empty = new Set<NodeId>();
  /** This node started empty, and has found a configuration group without any recorded level. */
  #isFounder = false;
  #cancelFounding: (() => void) | null = null;
  #pollMs = pollMsMin;
  #cancelPoll: (() => void) | null = null;
  #closed = false;
  #isHeld: boolean;
  #isHoldSaved: boolean;
  #isSaving = false;
  /** For each running `finish`: the levels of the releases that have responded since it began. */
  readonly #surveys = new Set<Map<NodeId, number>>();

  constructor(options: UpgradedOptions) {
    const { orderer, cluster, hold } = this.#options = options;
    this.#isHeld = this.#isHoldSaved = cluster !== null && hold?.isSet === true;
    this.#isFinished = cluster === null || this.#peers.length === 0 && !this.#isHeld;
    orderer.listen((from, bytes) => this.#onNote(from, bytes));
  }

  /** Starts polling in the background. Call it again when the membership changes. */
  start(): void {
    if (this.#cancelPoll === null) this.#pollIn(0);
  }

  close(): void {
    this.#closed = true;
    this.#cancelPoll?.();
    this.#cancelFounding?.();
  }

  /** Whether all nodes have the current level, including those that are down. Never becomes false again. */
  get isFinished(): boolean {
    if (this.#isFinished || !this.#options.has(currentKey)) return this.#isFinished;
    this.#isFinished = true;
    this.#setHeld(false);
    for (const listener of this.#listeners) listener();
    return true;
  }

  get level(): Level {
    return this.isFinished ? currentLevel : baseLevel;
  }

  get held(): Level | null {
    return !this.isFinished && this.#isHeld ? baseLevel : null;
  }

  onFinished(listener: () => void): void {
    if (this.#isFinished) listener();
    else this.#listeners.push(listener);
  }

  /** Whether this node has the level, and cannot be rolled back below it. */
  hasStored(level: Level): boolean {
    return this.level >= level && (this.#options.hold?.markedLevel?.() ?? level) >= level;
  }

  /** Undefined if the upgrade is finished. Otherwise waits briefly for that, and throws `joining` with what is missing. */
  check(what: () => string, options: CallOptions | undefined): Promise<void> | undefined {
    if (this.isFinished) return undefined;
    return this.#until(() => this.isFinished || this.#isHeld, options).then(() => {
      if (!this.isFinished) throw this.#unfinished(what());
    });
  }

  /**
   * A node of 0.5.0 below the base level passes commands and checkpoints on to releases that cannot read them. A directory that
   * began empty does not show the cluster's level, so only the configuration group can rule that out.
   */
  get mayUseBase(): boolean {
    const { orderer, has } = this.#options;
    this.#hasBase ||= this.isFinished || has(baseKey);
    return this.#hasBase || orderer.hasOlderPeer?.() !== true;
  }

  /** Like `check`, for all other commands. */
  checkBase(what: () => string, options: CallOptions | undefined): Promise<void> | undefined {
    if (this.mayUseBase) return undefined;
    MARK: mark?.("upgrade: a command waits for the recorded level");
    return this.#until(() => this.mayUseBase, options).then(() => {
      if (!this.mayUseBase) throw this.belowBase(what());
    });
  }

  /** The error of every command unless `mayUseBase`. */
  belowBase(action: string): CarillonError {
    return errorFrom("joining", {
      action: `${action} yet`,
      text: `this node has peers of 0.5.0, and has not seen that the cluster has command level ${baseLevel}`,
      remark: '; nothing was written. If "carillon status" shows a lower level or a hold at those peers, ' +
        'run "carillon upgrade finish" at one of them, or stop all nodes and upgrade them together',
    }, { retryable: true, retryAfterMs: 1_000 });
  }

  /** Records the current level in spite of a hold. Throws `joining` unless every node has it, or is `lost` and silent. */
  async finish(lost: readonly string[], options: CallOptions): Promise<Level> {
    const releases = new Map<NodeId, number>();
    const isOver = (): boolean =>
      this.isFinished || this.#closed || this.#peers.every(({ id }) => releases.has(id));
    this.#surveys.add(releases);
    for (let waitedMs = 0; waitedMs < 2 * responseMs && !isOver(); waitedMs += surveyMs) {
      this.#tell(this.#peers.map(({ id }) => id), request);
      await this.#sleep(surveyMs);
    }
    this.#surveys.delete(releases);
    if (this.#closed) throw new CarillonError("closed", "Cannot finish the upgrade: the node is closed");
    if (this.isFinished) return currentLevel;
    const nodes = this.#peers
      .filter(({ id, name }) => (releases.get(id) ?? (lost.includes(name) ? currentLevel : 0)) < currentLevel)
      .map(({ name }) => name);
    if (nodes.length > 0) {
      const older = this.#peers.filter(({ id }) => releases.get(id)! < currentLevel).map(({ name }) => name);
      throw errorFrom("joining", {
        action: "finish the upgrade",
        text: older.length > 0
          ? `${older.join(", ")} must be upgraded first`
          : `${nodes.join(", ")} cannot be reached, or must be upgraded first`,
        remark: `. Nothing was changed${
          older.length > 0 ? "" : ". Only if a node is permanently lost, name it with --lost"
        }`,
      }, { retryable: false, facts: { nodes } });
    }
    await this.#options.cluster!.put(currentKey, String(currentLevel), options);
    return this.level;
  }

  /** False if etcd's clients may hold timestamps as revisions, which is how 0.1.2 stored them. */
  async isNative({ signal, timeoutMs }: CallOptions = {}): Promise<boolean> {
    const { orderer, cluster, has } = this.#options;
    if (cluster === null) return orderer.startedEmpty;
    if (!orderer.startedEmpty || has(nativeKey) || this.#hasRecord) return has(nativeKey);
    // The cluster is new and has yet to record that, or this replica is behind.
    await cluster.get(nativeKey, { ...signal && { signal }, ...timeoutMs !== undefined && { timeoutMs } });
    return has(nativeKey) ||
      !this.#hasRecord && [...this.#reported.keys()].every((id) => this.#empty.has(id));
  }

  get #hasRecord(): boolean {
    return this.#options.has(currentKey) || this.#options.has(earlierKey);
  }

  async #until(isOver: () => boolean, { signal, timeoutMs = responseMs }: CallOptions = {}): Promise<void> {
    for (let leftMs = Math.min(responseMs, timeoutMs); leftMs > 0; leftMs -= pollMsMin) {
      if (isOver() || this.#closed || signal?.aborted) return;
      await this.#sleep(Math.min(pollMsMin, leftMs));
    }
  }

  #sleep(ms: number): Promise<void> {
    return new Promise((resolve) => this.#options.after(ms, resolve));
  }

  #unfinished(action: string): CarillonError {
    if (this.#isHeld) {
      return new CarillonError("joining", `Cannot ${action} yet: ${describeHold(baseLevel)}`, {
        retryable: false,
        facts: { nodes: [] },
      });
    }
    const nodes = this.#behind.filter(({ id }) => (this.#reportedBefore.get(id) ?? 0) < currentLevel)
      .map(({ name }) => name);
    // A node that does not poll cannot tell which of the others it is.
    const which = this.#reportedBefore.size === 0 && nodes.length > 1 ? "one of " : "";
    const why = nodes.length === 0
      ? "the configuration group has not recorded that all nodes are upgraded"
      : `${which}${nodes.join(", ")} cannot be reached, or must be upgraded first`;
    return new CarillonError("joining", `Cannot ${action} yet: ${why}`, {
      retryable: true,
      retryAfterMs: 1_000,
      facts: { nodes },
    });
  }

  /** A write that fails, as on a full disk, is repeated with the next note. */
  #setHeld(isHeld: boolean): void {
    const { hold } = this.#options;
    this.#isHeld = isHeld;
    if (hold === undefined || this.#isSaving || this.#isHoldSaved === isHeld || this.#closed) return;
    this.#isSaving = true;
    hold.save(isHeld).then(() => {
      [this.#isHoldSaved, this.#isSaving] = [isHeld, false];
      this.#setHeld(this.#isHeld);
    }, () => this.#isSaving = false);
  }

  get #peers(): readonly NodeSpec[] {
    const { topology, self } = this.#options.orderer;
    return topology.nodes.filter(({ id }) => id !== self);
  }

  /** The nodes that must have the current level before it is recorded. */
  get #awaited(): readonly NodeSpec[] {
    const heard = this.#isFounder ? this.#options.orderer.heardNodes() : undefined;
    const isNew = heard !== undefined && heard.every((id) => this.#empty.has(id));
    return isNew ? this.#peers.filter(({ id }) => heard.includes(id)) : this.#peers;
  }

  /** Those of them that are not known to have it. */
  get #behind(): readonly NodeSpec[] {
    return this.#awaited.filter(({ id }) => (this.#reported.get(id) ?? 0) < currentLevel);
  }

  #tell(nodes: readonly NodeId[], kind: number): void {
    const { orderer } = this.#options;
    const isEmpty = orderer.startedEmpty ? 1 : 0;
    const note = this.held === null
      ? [kind, currentLevel, isEmpty]
      : [kind, baseLevel, isEmpty, currentLevel];
    orderer.tell(nodes, Uint8Array.from(note));
  }

  #onNote(from: NodeId, [kind, level, isEmpty, release]: Uint8Array): void {
    if (level === undefined || this.#closed || kind !== request && kind !== response) return;
    if (release !== undefined && level === baseLevel && !this.isFinished) {
      MARK: mark?.("upgrade: hold taken from a peer", !this.#isHeld);
      this.#setHeld(true);
    }
    if (kind === request) return this.#tell([from], response);
    for (const releases of this.#surveys) releases.set(from, release ?? level);
    this.#reported.set(from, level);
    if (isEmpty === 1) this.#empty.add(from);
    if (this.#cancelPoll === null || this.#isHeld || this.#behind.length > 0) return;
    this.#cancelPoll();
    this.#pollIn(0);
  }

  #pollIn(ms: number): void {
    const { orderer, cluster, has, after } = this.#options;
    // A standalone node records no level. `start` is called again when it gets a peer.
    const isDone = this.isFinished &&
      (cluster === null || has(currentKey) ||
        this.#peers.length === 0 && (!orderer.startedEmpty || has(nativeKey)));
    this.#cancelPoll = isDone || this.#closed ? null : after(ms, () => void this.#poll());
  }

  async #poll(): Promise<void> {
    const timer = this.#cancelPoll;
    const { orderer, after } = this.#options;
    const coordinator = orderer.coordinatorOf(metaId);
    // One node is enough, and all of them would have to connect to each other.
    const records = !isPartial(orderer.topology) || coordinator === orderer.self;
    if (orderer.startedEmpty && coordinator !== 0) {
      this.#cancelFounding ??= after(foundingMs, () => this.#isFounder = !this.#hasRecord);
    }
    try {
      if (records) await this.#record();
    } catch (error) {
      // No quorum, a full disk, a closing node: the next poll tries again, and a call that needs the level reports it.
      if (!(error instanceof CarillonError)) orderer.report(error);
    }
    // A response has started another poll in the meantime.
    if (timer !== this.#cancelPoll) return;
    if (records && !this.isFinished && !this.#closed) {
      [this.#reportedBefore, this.#reported] = [this.#reported, new Map()];
      this.#tell(this.#peers.map(({ id }) => id), request);
    }
    // The other nodes' polls send nothing.
    this.#pollIn(records ? this.#pollMs : Math.min(this.#pollMs, 2 * pollMsMin));
    this.#pollMs = Math.min(2 * this.#pollMs, pollMsMax);
  }

  async #record(): Promise<void> {
    const { orderer, has } = this.#options;
    const cluster = this.#options.cluster!;
    // A node that was standalone has had the current level from its start, and so have those that joined it.
    const hasCurrent = this.#isFinished || !this.#isHeld && this.#behind.length === 0;
    // In a new cluster, nodes of 0.5.0 may leave the record of their level to this one.
    const lacksBase = orderer.hasOlderPeer?.() === true && !has(baseKey) &&
      this.#awaited.every(({ id }) => this.#reported.get(id)! >= baseLevel);
    if (has(currentKey) || !hasCurrent && !lacksBase) return;
    this.#hasBase = true;
    if (orderer.startedEmpty && !has(nativeKey) && this.#awaited.every(({ id }) => this.#empty.has(id))) {
      // All nodes of an older cluster may have been replaced by empty ones.
      if (this.#peers.length > 0) await cluster.get(earlierKey);
      if (!this.#hasRecord) await cluster.put(nativeKey, "3");
    }
    const entries = hasCurrent
      ? { [currentKey]: "7" }
      : { [earlierKey]: "1", "commands/2": "2", [baseKey]: "6" };
    for (const [key, value] of Object.entries(entries)) {
      if (this.#peers.length > 0 && !has(key)) await cluster.put(key, value);
    }
  }
}
