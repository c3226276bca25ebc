/**
 * The command level of the cluster: the newest commands that every node can apply. A replica that skips a
 * command diverges permanently, so `order.ts` proposes nothing above this level.
 *
 * It starts at level 2. The link admits no release below 0.2.0 (edge/network/link/release_gate.ts), but that one passes commands
 * on to 0.1.2. Nodes poll each other until all have the current level. The configuration group then records it, so it
 * remains known while nodes are down. Where not all nodes are linked, only the coordinator of that group polls.
 *
 * A new cluster does not wait for listed nodes that have never started, since they have nothing to upgrade.
 *
 * A node with a hold reports the held level instead of its own, so no node records a higher one. Every node that receives
 * such a note takes the hold too, so it outlasts any of them. Only `finish` records a level in spite of it.
 *
 *   note: 16 (request) or 17 (response) u8 · the sender's level u8 · it started empty u8 ·
 *         (with a hold: the level of its release u8)
 */
import { CarillonError } from "../../../core/errors.ts";
import type { NodeId } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import { errorFrom } from "../../../core/reasons.ts";
import { isPartial, metaId, type NodeSpec } from "../../../core/topology.ts";
import type { CallOptions, Consistency, Kv } from "../../api.ts";
import { currentLevel, type Level, oldestLevel } from "./command_levels.ts";
import { outageMs } from "../outages.ts";
import type { Orderer } from "../../replica/orderer.ts";

const request = 16;
const response = 17;

/**
 * The keys that record each level. 0.2.0 needs the first two before it reads its own. The later levels follow from the newest down,
 * so a cluster skips those that it does not need.
 */
const keys: readonly (readonly [Level, Readonly<Record<string, string>>])[] = [
  [2, { "commands": "1", "commands/2": "2" }],
  [6, { "commands/6": "6" }],
  [5, { "commands/5": "5" }],
  [4, { "commands/4": "4" }],
  [3, { "commands/3": "3" }],
];

/** Recorded by a cluster that no release before 0.2.0 has run. */
const nativeKey = "commands/native";

const pollMsMin = 50;
const pollMsMax = 500;
const surveyMs = 100;
/** How long a call waits for nodes that are up to report their level. */
const responseMs = 1_500;
/** How long a new cluster waits for its remaining nodes after its first election, in case they run an earlier release. */
const foundingMs = 500;

type After = (ms: number, callback: () => void) => () => void;

/** Keeps the cluster at a level although all nodes have a higher one, so that they can be rolled back. */
export interface Hold {
  /** What this node had stored when it started. */
  readonly level: Level | null;
  save(level: Level | null): Promise<void>;
  /** The level below which releases refuse this node's directory. Absent without one. */
  readonly markedLevel?: () => number;
}

/** Why a feature is not available, and what to do. */
export function describeHold(level: number): string {
  return `the upgrade is held at command level ${level}; end it with "carillon rollout finish" or "carillon upgrade finish"`;
}

export class Upgraded {
  readonly #orderer: Orderer;
  /** The store of the configuration group; null if there is none, as in a single in-memory node. */
  readonly #cluster: Kv | null;
  readonly #after: After;
  /** The level that this node may propose. Never decreases. */
  #level: Level;
  /** The level known to be recorded, or 0. A level is recorded only when the nodes that are down have it too. */
  #recorded: Level | 0 = 0;
  /**
   * The responses since the last poll. Older ones are ignored, because a node may have been downgraded since.
   */
  #reported = new Map<NodeId, number>();
  /**
   * The responses to the previous poll, so that an error does not name a node whose response is in flight.
   */
  #reportedBefore = new Map<NodeId, number>();
  /** Calls that wait for the level to change. */
  readonly #waiting = new Set<() => void>();
  readonly #listeners: ((level: Level) => void)[] = [];
  /** The nodes that have reported starting on an empty directory. */
  readonly #empty = new Set<NodeId>();
  /** A node has responded that did not start empty. */
  #hasMetData = false;
  /** This node started empty, and has found a configuration group without any recorded level. */
  #isFounder = false;
  #noting: Promise<void> | null = null;
  #cancelFounding: (() => void) | null = null;
  /** A call has already timed out waiting, so later ones do not wait. */
  #hasWaited = false;
  #pollMs = pollMsMin;
  #cancelPoll: (() => void) | null = null;
  #closed = false;
  readonly #hold: Hold | undefined;
  /** Invariant: null, or at least `#level`. */
  #held: Level | null;
  #saved: Level | null;
  #isSaving = false;
  /** For each running `finish`: the levels of the releases that have responded since it began. */
  readonly #surveys = new Set<Map<NodeId, number>>();

  constructor(orderer: Orderer, cluster: Kv | null, after: After, hold?: Hold) {
    this.#orderer = orderer;
    this.#cluster = cluster;
    this.#after = after;
    this.#hold = hold;
    this.#held = this.#saved = cluster === null ? null : hold?.level ?? null;
    this.#level = cluster === null || this.#peers.length === 0 ? this.#ownLevel : oldestLevel;
    orderer.listen((from, bytes) => this.#onNote(from, bytes));
  }

  /** Starts raising the level in the background. Call it again when the membership changes. */
  start(): void {
    // A single node records no level. If this fails, it merely counts as upgraded.
    this.#noting ??= this.#peers.length === 0 ? this.#noteNative({}).catch(() => {}) : Promise.resolve();
    if (this.#cancelPoll === null) this.#pollIn(0);
  }

  close(): void {
    this.#closed = true;
    this.#cancelPoll?.();
    this.#cancelFounding?.();
    this.#wake();
  }

  get level(): Level {
    return this.#level;
  }

  get held(): Level | null {
    return this.#held;
  }

  /** Records the current level in spite of a hold. Throws `joining` unless every node has it, or is `lost` and silent. */
  async finish(lost: readonly string[], options: CallOptions): Promise<Level> {
    const releases = new Map<NodeId, number>();
    const isOver = (): boolean =>
      this.reached(currentLevel) || this.#closed || this.#peers.every(({ id }) => releases.has(id));
    this.#surveys.add(releases);
    for (let waitedMs = 0; waitedMs < 2 * responseMs && !isOver(); waitedMs += surveyMs) {
      this.#tell(this.#peers.map(({ id }) => id), request);
      await new Promise<void>((resolve) => this.#after(surveyMs, resolve));
    }
    this.#surveys.delete(releases);
    if (this.#closed) throw new CarillonError("closed", "Cannot finish the upgrade: the node is closed");
    if (this.reached(currentLevel)) return currentLevel;
    const nodes = this.#peers
      .filter(({ id, name }) => (releases.get(id) ?? (lost.includes(name) ? currentLevel : 0)) < currentLevel)
      .map(({ name }) => name);
    if (nodes.length > 0) {
      throw errorFrom("joining", {
        action: "finish the upgrade",
        text: `${nodes.join(", ")} cannot be reached, or must be upgraded first`,
        remark: ". Nothing was changed. Only if a node is permanently lost, name it with --lost",
      }, { retryable: false, facts: { nodes } });
    }
    await this.#raise(options, "regardless");
    return this.#level;
  }

  /** Calls `listener` with each level that all nodes have, including those that are down or refused. */
  onLevel(listener: (level: Level) => void): void {
    this.#listeners.push(listener);
    const level = this.#level > oldestLevel || this.#peers.length === 0 ? this.#level : this.#recorded;
    if (level !== 0) listener(level);
  }

  /** Whether all nodes are known to have this level. May be a false negative right after startup. */
  reached(level: Level): boolean {
    return this.#level >= level;
  }

  /** Like `reached`, but asks a quorum, so that it is no false negative. */
  async isRecorded(level: Level): Promise<boolean> {
    if (!this.reached(level)) await this.#raise({}, false, "linearizable");
    return this.reached(level);
  }

  /** Whether this node has the level, and can no longer be rolled back below it. */
  hasStored(level: Level): boolean {
    return this.reached(level) && (this.#hold?.markedLevel?.() ?? level) >= level;
  }

  /**
   * Like `reached`, for calls that can fall back on older commands. Right after startup, it waits to find
   * out. `isStrict`: it throws `joining` instead of returning false while the cluster may turn out to be native.
   */
  supports(level: Level, options?: CallOptions, isStrict = false): boolean | Promise<boolean> {
    if (this.reached(level)) return true;
    return isStrict
      ? this.#supportsStrictly(level, options)
      : !this.#hasWaited && this.#reach(level, options);
  }

  async #supportsStrictly(level: Level, options: CallOptions | undefined): Promise<boolean> {
    if (await this.supports(level, options)) return true;
    if (!this.#orderer.startedEmpty || this.#hasMetData || level > this.#ownLevel) return false;
    if (this.#recorded !== 0 && !await this.isNative(options)) return false;
    await this.#require(() => "serve this call", options, level);
    return true;
  }

  /** Whether the cluster has had level 3 from its first start. May be a false negative. */
  async isNative({ signal, timeoutMs }: CallOptions = {}): Promise<boolean> {
    if (this.#cluster === null) return this.#orderer.startedEmpty;
    await this.#noting;
    const options = { ...signal && { signal }, ...timeoutMs !== undefined && { timeoutMs } };
    return await this.#cluster.get(nativeKey, { ...options, consistency: "local" }) !== null;
  }

  /** Throws `joining`, with the names of the nodes, while some may not have this level. */
  check(what: () => string, options: CallOptions | undefined, level: Level): Promise<void> | undefined {
    return this.reached(level) ? undefined : this.#require(what, options, level);
  }

  async #require(what: () => string, options: CallOptions | undefined, level: Level): Promise<void> {
    if (await this.#reach(level, options)) return;
    if (level > this.#ownLevel) {
      throw new CarillonError("joining", `Cannot ${what()} yet: ${describeHold(this.#ownLevel)}`, {
        retryable: false,
        facts: { nodes: [] },
      });
    }
    const below = this.#below(level);
    const silent = below.filter(({ id }) => (this.#reportedBefore.get(id) ?? 0) < level);
    const nodes = (silent.length > 0 ? silent : below).map(({ name }) => name);
    // A node that does not poll cannot tell which of the others it is.
    const which = this.#reportedBefore.size === 0 && nodes.length > 1 ? "one of " : "";
    throw new CarillonError(
      "joining",
      `Cannot ${what()} yet: ${which}${nodes.join(", ")} cannot be reached, or must be upgraded first`,
      { retryable: true, retryAfterMs: 1_000, facts: { nodes } },
    );
  }

  async #reach(level: Level, { signal, timeoutMs }: CallOptions = {}): Promise<boolean> {
    // The TTL and the idempotency key of the command are not meant for what is written here.
    const options = { ...signal && { signal }, ...timeoutMs !== undefined && { timeoutMs } };
    let isLate = false;
    const cancel = this.#after(Math.min(responseMs, timeoutMs ?? Infinity), () => {
      isLate = true;
      this.#wake();
    });
    // Concurrent with the wait, so that both end within the caller's timeout.
    const catchingUp = this.#orderer.startedEmpty && !this.#hasWaited ? this.#catchUp(options) : null;
    catchingUp?.catch(() => {});
    try {
      for (;;) {
        try {
          await this.#raise(options, true);
          if (this.reached(level)) return true;
          if (this.#level === this.#held) break;
          if (level <= this.#ownLevel && this.#below(level).length === 0) continue;
          if (isLate || this.#hasWaited || this.#closed) break;
        } catch (error) {
          if (isLate || this.#closed || !this.#isElecting(error)) throw error;
        }
        await new Promise<void>((resolve) => this.#waiting.add(resolve));
      }
      await catchingUp;
      if (this.reached(level)) return true;
    } catch (error) {
      // Whether the level was recorded has no bearing on the caller's command, which has not been proposed.
      if (!(error instanceof CarillonError) || error.outcome === "none") throw error;
      throw errorFrom(error.code, {
        action: "record that all nodes are upgraded",
        text: "the configuration group did not respond",
        remark: "; nothing was written",
      }, { retryable: true, cause: error });
    } finally {
      cancel();
    }
    this.#hasWaited = true;
    return false;
  }

  /**
   * A new or wiped node may serve calls before its replica of the configuration group has the record. Some fallbacks are final,
   * such as a watch that ends with `compacted`, so it asks that group first. Calls fall back if that has no quorum, and fail
   * if the read times out.
   */
  async #catchUp(options: CallOptions): Promise<void> {
    try {
      await this.#raise(options, false, "linearizable");
    } catch (error) {
      if (!(error instanceof CarillonError) || error.code !== "no-quorum") throw error;
    }
  }

  /** A node is ready before the configuration group has a coordinator, and may refuse writes to it until then. */
  #isElecting(error: unknown): boolean {
    if (!(error instanceof CarillonError) || error.code !== "no-quorum") return false;
    return (this.#orderer.outage(metaId)?.forMs ?? 0) < outageMs;
  }

  /** Adopts the recorded levels and, if `records`, records those that all nodes have. */
  async #raise(
    options: CallOptions,
    records: boolean | "regardless",
    consistency: Consistency = "local",
  ): Promise<void> {
    const cluster = this.#cluster!;
    levels: for (const [level, entries] of keys) {
      if (this.#recorded >= level) continue;
      for (const [key, value] of Object.entries(entries)) {
        if (await cluster.get(key, { ...options, consistency }) !== null) continue;
        // A node that started standalone has had the current level from the start, and so have those that joined it.
        const isEarly = this.#level < currentLevel &&
          (level > this.#ownLevel || this.#below(level).length > 0);
        if (!records || isEarly && records !== "regardless") {
          if (level === oldestLevel) return;
          continue levels;
        }
        if (key === "commands") await this.#noteNative(options);
        await cluster.put(key, value, options);
      }
      if (level <= this.#recorded) continue;
      this.#recorded = level;
      if (level > this.#level) this.#level = level;
      if (level > this.#ownLevel) this.#setHeld(null);
      for (const listener of this.#listeners) listener(level);
      this.#wake();
    }
  }

  async #noteNative(options: CallOptions): Promise<void> {
    const cluster = this.#cluster;
    if (
      cluster === null || !this.#orderer.startedEmpty || this.#awaited.some(({ id }) => !this.#empty.has(id))
    ) return;
    // All nodes of an older cluster may have been replaced by empty ones.
    if (this.#peers.length > 0 && await cluster.get("commands", options) !== null) return;
    await cluster.put(nativeKey, "3", options);
  }

  /** The highest level that this node agrees to. */
  get #ownLevel(): Level {
    return this.#held ?? currentLevel;
  }

  /** A write that fails, as on a full disk, is repeated with the next note. */
  #setHeld(level: Level | null): void {
    this.#held = level;
    if (this.#hold === undefined || this.#isSaving || this.#saved === level || this.#closed) return;
    this.#isSaving = true;
    this.#hold.save(level).then(() => {
      [this.#saved, this.#isSaving] = [level, false];
      this.#setHeld(this.#held);
    }, () => this.#isSaving = false);
  }

  get #peers(): readonly NodeSpec[] {
    const { topology, self } = this.#orderer;
    return topology.nodes.filter(({ id }) => id !== self);
  }

  /** The nodes that must have a level before it is recorded. */
  get #awaited(): readonly NodeSpec[] {
    const heard = this.#isFounder ? this.#orderer.heardNodes() : undefined;
    const isNew = heard !== undefined && heard.every((id) => this.#empty.has(id));
    return isNew ? this.#peers.filter(({ id }) => heard.includes(id)) : this.#peers;
  }

  /** The nodes that are not known to have this level. */
  #below(level: Level): readonly NodeSpec[] {
    return this.#awaited.filter(({ id }) => (this.#reported.get(id) ?? 0) < level);
  }

  #ask(): void {
    [this.#reportedBefore, this.#reported] = [this.#reported, new Map()];
    this.#tell(this.#peers.map(({ id }) => id), request);
  }

  #tell(nodes: readonly NodeId[], kind: number): void {
    const release = this.#held === null ? [] : [currentLevel];
    this.#orderer.tell(
      nodes,
      Uint8Array.of(kind, this.#ownLevel, this.#orderer.startedEmpty ? 1 : 0, ...release),
    );
  }

  #onNote(from: NodeId, [kind, level, isEmpty, release]: Uint8Array): void {
    if (level === undefined || this.#closed || kind !== request && kind !== response) return;
    if (release !== undefined && level >= (this.#held ?? this.#level) && level < currentLevel) {
      MARK: mark?.("upgrade: hold taken from a peer", this.#held === null);
      this.#setHeld(level as Level);
    }
    if (kind === request) return this.#tell([from], response);
    for (const releases of this.#surveys) releases.set(from, release ?? level);
    this.#reported.set(from, level);
    if (isEmpty === 1) this.#empty.add(from);
    else this.#hasMetData = true;
    if (this.#cancelPoll === null || this.#held !== null || this.#below(currentLevel).length > 0) return;
    this.#wake();
    this.#cancelPoll();
    this.#pollIn(0);
  }

  #wake(): void {
    for (const resolve of this.#waiting) resolve();
    this.#waiting.clear();
  }

  #pollIn(ms: number): void {
    const isDone = this.#cluster === null || this.#recorded === currentLevel ||
      this.#peers.length === 0 && this.#held === null;
    this.#cancelPoll = isDone || this.#closed ? null : this.#after(ms, () => void this.#poll());
  }

  async #poll(): Promise<void> {
    const timer = this.#cancelPoll;
    const orderer = this.#orderer;
    const coordinator = orderer.coordinatorOf(metaId);
    // One node is enough, and all of them would have to connect to each other.
    const records = !isPartial(orderer.topology) || coordinator === orderer.self;
    if (orderer.startedEmpty && coordinator !== 0) {
      this.#cancelFounding ??= this.#after(foundingMs, () => this.#isFounder = this.#recorded === 0);
    }
    try {
      await this.#raise({}, records);
    } catch (error) {
      // No quorum, a full disk, a closing node: the next poll tries again, and a call that needs the level reports it.
      if (!(error instanceof CarillonError)) this.#orderer.report(error);
    }
    // A response has started another poll in the meantime.
    if (timer !== this.#cancelPoll) return;
    if (records && this.#recorded < currentLevel && !this.#closed) this.#ask();
    // The other nodes' polls send nothing.
    this.#pollIn(!records ? Math.min(this.#pollMs, 2 * pollMsMin) : this.#pollMs);
    this.#pollMs = Math.min(2 * this.#pollMs, pollMsMax);
  }
}
