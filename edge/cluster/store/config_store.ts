/** Reads, watches and updates the cluster configuration in the configuration group. */
import { CarillonError } from "../../../core/errors.ts";
import type { NodeId } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import { errorFrom, partsOf, reasonOf, reworded } from "../../../core/reasons.ts";
import { metaId, type Topology } from "../../../core/topology.ts";
import type { NodeView } from "../../../core/view.ts";
import type { CallOptions, Entry, Kv } from "../../../services/api.ts";
import { sleep } from "../../../services/call/activities.ts";
import type { Effects } from "../../../services/call/effects.ts";
import { defaultServiceLimits } from "../../../services/limits.ts";
import { failureLog } from "../../util/failure_log.ts";
import { ChangeQueue } from "./change_queue.ts";
import { setMetaVoters } from "../changes/membership.ts";
import type { Change } from "../document/change.ts";
import { type Base, ConfigEntries, type Written } from "./config_entries.ts";
import { type ClusterDocument, documentKey, initialDocument, type PublicKeys } from "../document/document.ts";
import type { Domains } from "../document/domains.ts";
import type { FormerRoles } from "../document/former_roles.ts";
import type { Actor, Facts } from "../rules/rule.ts";
import { doubtedVoters, withReplies } from "../rules/hosts.ts";
import { judge } from "../rules/table.ts";
import { assertAllButKeys, assertChange, assertKeys } from "../rules/invariants.ts";
import { firstVoters, silentIn } from "../document/placement.ts";
import { outlineOf, type Stored } from "../document/range_layers.ts";
import { forcedGroups, withAcceptorsRestored } from "../recovery/recovery.ts";
import { Turns } from "./turns.ts";
import { isInvited } from "../document/refusals.ts";

const retryMs = 500;
/** How long the first change waits to hear from all nodes, since it would plan without those that are just starting. */
const greetingMs = 2_000;
const greetingPollMs = 50;
const currentMs = 1_000;
/** How long a new cluster waits for its remaining machines before it places its groups without them. */
const installationMs = 600_000;

/** The others try again by themselves. */
const callers: readonly Actor[] = ["operator", "place", "recovery", "restore"];

export interface ChangeRequest extends Partial<Pick<Facts, "logHomes">> {
  readonly actor: Actor;
  readonly dryRun?: boolean;
  readonly effects?: Effects | undefined;
  readonly signal?: AbortSignal | undefined;
}

export interface ConfigStoreOptions {
  readonly kv: Kv;
  /** Without it, the store only watches the document. */
  readonly self?: NodeId;
  /** For storing the key ranges apart from the document. Without it, they stay in the document. */
  readonly layers?: { readonly inlineBytes: number };
  /** The topology that the node currently runs with. */
  readonly topology: Topology;
  /** The document that this node had when it last stopped. */
  readonly saved: Stored | null;
  /** The node keys in the configuration file. */
  readonly keys: () => PublicKeys;
  /** Includes the configuration group. */
  readonly view: () => NodeView;
  /** Whether the cluster has etcd clients. Asked only if an operator would split their keys. Default false. */
  readonly usesEtcd?: (options: CallOptions) => Promise<boolean>;
  /** Null if the node does not respond, which is the default. */
  readonly askHost?: (node: NodeId) => Promise<Domains | null>;
  /** Whether this node began empty, and has not lost a disk. Default false. */
  readonly isNew?: () => boolean;
  /** Called before a change that finds no document. It may store one, or throw. Otherwise the change starts from the topology. */
  readonly found?: (options: CallOptions, actor: Actor) => Promise<void>;
  /** Adds what follows from the rest of a document. Returns the same one if nothing is missing. */
  readonly complete?: (document: ClusterDocument, before?: ClusterDocument) => ClusterDocument;
  /** The node's limit for values. See `checkRoom`. */
  readonly valueBytesMax?: number;
  readonly quotas?: () => Facts["quotas"];
  readonly fullOfRanges?: () => Facts["room"]["full"];
  /** Applies the document to this node. */
  readonly adopt: (document: ClusterDocument, stored: Stored) => Promise<void>;
  readonly after: (ms: number, callback: () => void) => () => void;
  readonly log: (sentence: string) => void;
}

export class ConfigStore {
  readonly #options: ConfigStoreOptions;
  readonly #closing = new AbortController();
  readonly #turns: Turns;
  readonly #queue: ChangeQueue;
  readonly #entries: ConfigEntries;
  #stored: Stored | null;
  /** The last version that was adopted completely. Adoption can fail, for example on a full disk, and is retried. */
  #adopted: number;
  #adopting: Promise<void> | null = null;
  /** This node's last write or read. The watch may deliver it late, for example during a back-off. */
  #written: Stored | null = null;
  #hasGreeted = false;
  #isCurrent = false;
  #hasTriedCurrent = false;
  /** The nodes of the file, until they have had time to start. Empty if the node has started with a document. */
  #founders: readonly NodeId[];
  #cancelWait: (() => void) | null = null;

  constructor(options: ConfigStoreOptions) {
    this.#options = options;
    this.#stored = options.saved;
    this.#adopted = options.saved?.document.version ?? 0;
    this.#founders = options.saved === null ? options.topology.nodes.map(({ id }) => id) : [];
    const { kv, layers } = options;
    this.#entries = new ConfigEntries({
      kv,
      closing: this.#closing.signal,
      inlineBytes: layers?.inlineBytes ?? Infinity,
      adopted: () => this.#stored,
    });
    this.#turns = new Turns(options.kv, options.after, this.#closing.signal);
    this.#queue = new ChangeQueue({
      turns: this.#turns,
      after: options.after,
      read: (signal) => this.#read(signal),
      load: (entry, signal) => this.#load(entry, { signal }),
      stamp: (document) => ({ ...document, version: document.version + 1 }),
      write: (document, base, signal) => {
        assertKeys(base.document, document);
        return this.#write(document, base, { signal });
      },
    });
  }

  /** The document in effect on this node; null until it has adopted one. */
  get document(): ClusterDocument | null {
    return this.#stored?.document ?? null;
  }

  /** That document, and how it is stored. */
  get stored(): Stored | null {
    return this.#stored;
  }

  /** Whether that document has also been adopted completely, so that the next start will find it. */
  get isAdopted(): boolean {
    return this.#adopted === this.document?.version;
  }

  /** Whether a change that does nothing else would complete that document. */
  get isIncomplete(): boolean {
    const document = this.document;
    return document !== null && (this.#options.complete?.(document) ?? document) !== document;
  }

  /** The newest known document. It includes changes made through this node, so callers read their own writes. */
  get newest(): ClusterDocument | null {
    return this.#newest?.document ?? null;
  }

  get #newest(): Stored | null {
    return (this.#written?.document.version ?? 0) > (this.document?.version ?? 0)
      ? this.#written
      : this.#stored;
  }

  /**
   * Adopts the document that a read finds, if any. Returns false if that lacks this node, or all its peers. Unlike the
   * watch, a local read needs no quorum, whose members an empty node may know only from the document.
   */
  async catchUp(
    self: NodeId,
    consistency: "local" | "linearizable",
    options: CallOptions = {},
  ): Promise<boolean> {
    const entry = await this.#options.kv.get(documentKey, {
      signal: this.#closing.signal,
      ...options,
      consistency,
    });
    if (entry === null) return true;
    const document = outlineOf(entry.json());
    if (!document?.nodes.some(({ id }) => id === self)) return false;
    // The log may be fetched only in part, and an early document would cut this node off from the rest of it.
    const peers = this.#options.topology.nodes.filter(({ id }) => id !== self).map(({ id }) => id);
    if (peers.length > 0 && !document.nodes.some(({ id }) => peers.includes(id))) return false;
    await this.#take(entry);
    return true;
  }

  /**
   * A node can be killed before it has saved a change that it has acknowledged. So this reads the document with a quorum, once
   * after each start. Without a coordinator, as in a region that is cut off, it returns at once.
   */
  async untilCurrent(): Promise<void> {
    const { kv, view } = this.#options;
    if (this.#isCurrent) return;
    // The groups of a restarted cluster elect their coordinators at about the same time.
    const isElecting = !this.#hasTriedCurrent && view().groups.some(({ coordinator }) => coordinator !== 0);
    if (!this.#meta?.coordinator && !isElecting) return;
    try {
      const entry = await kv.get(documentKey, { timeoutMs: currentMs, signal: this.#closing.signal });
      if (entry !== null) this.#remember(await this.#load(entry, { timeoutMs: currentMs }));
      this.#isCurrent = true;
    } catch (error) {
      if (!(error instanceof CarillonError)) throw error;
    }
    this.#hasTriedCurrent = true;
  }

  start(): void {
    void this.#follow();
    if (this.#founders.length > 1) {
      this.#cancelWait = this.#options.after(installationMs, () => this.#founders = []);
    }
  }

  /** Waits for an adoption in progress, which writes to the data directory. */
  async close(): Promise<void> {
    this.#closing.abort();
    this.#cancelWait?.();
    await Promise.allSettled([this.#adopting]);
  }

  /** Stores the first document, unless another node has done so. `formerRoles`: the replicas that the nodes may still have on disk. */
  async found(topology: Topology, formerRoles: FormerRoles, options: CallOptions): Promise<void> {
    const { keys, complete, view } = this.#options;
    // A node stays a member of the groups that it has left, as after a runtime change, so that it erases their records.
    const groups = topology.groups.map((group) => {
      const left = topology.nodes.map(({ id }) => id).filter((node) => formerRoles[node]?.includes(group.id));
      return { ...group, members: [...new Set([...group.members, ...left])] };
    });
    const initial = { ...initialDocument({ ...topology, groups }, keys()), formerRoles };
    const next = { ...setMetaVoters(initial, firstVoters(initial, silentIn(view()))), version: 1 };
    await this.#write(complete?.(next, initial) ?? next, { document: initial, version: null }, options);
  }

  /** Whether nodes of a new cluster have yet to start. Its groups must not be placed without them. */
  get awaitsFounders(): boolean {
    return this.#isForming && this.#options.isNew?.() === true;
  }

  /**
   * Applies `make` to the newest document with compare-and-set, and calls it again after a conflict. An error from
   * `make` or from a rule refuses the change. Resolves to the new document, which this node may not have adopted yet. Concurrent
   * changes are committed together, so the stored document of that version may also have later ones.
   */
  async change(make: Change, request: ChangeRequest): Promise<ClusterDocument> {
    const { actor, signal } = request;
    try {
      return await this.#change(make, request, true);
    } catch (error) {
      const kind = reasonOf(error)?.kind;
      if (kind === "absent-acceptor" && this.#isForming) {
        throw errorFrom("joining", partsOf(error as CarillonError), { retryable: true, retryAfterMs: 1_000 });
      }
      // Clients of etcd may come later, so nobody else splits these keys.
      const mayInsist = kind === "etcd-keys" && (actor === "operator" || actor === "restore");
      if (!mayInsist || await this.#options.usesEtcd?.(signal ? { signal } : {})) throw error;
      return await this.#change(make, request, false);
    }
  }

  async #change(
    make: Change,
    request: ChangeRequest,
    usesEtcd: boolean,
    hosts: Facts["hosts"] = new Map(),
  ): Promise<ClusterDocument> {
    let unasked: readonly NodeId[] = [];
    const { actor, dryRun = false, logHomes = [], effects, signal } = request;
    const { valueBytesMax: bytesMax = defaultServiceLimits.valueBytesMax } = this.#options;
    const apply = (document: ClusterDocument): ClusterDocument => {
      const view = this.#options.view();
      const before = withReplies(withAcceptorsRestored(document, view), hosts);
      const [down, forced] = [silentIn(view), forcedGroups(document, view)];
      const made = make(before, down);
      unasked = doubtedVoters(before, made, hosts).map(({ id }) => id).filter((id) => !hosts.has(id));
      // The other actors relieve a full node, or continue what has been accepted.
      const full = actor === "place" || actor === "operator" ? this.#options.fullOfRanges?.() : null;
      const room = { bytesMax, full, boundsSize: this.#newest?.ranges?.size ?? 0 };
      const quotas = this.#options.quotas?.();
      judge(before, made, { actor, view, down, forced, usesEtcd, logHomes, hosts, room, quotas });
      const next = this.#options.complete?.(made, document) ?? made;
      (dryRun ? assertChange : assertAllButKeys)(document, next);
      return next;
    };
    // Each change reads for itself, so that without a quorum it fails within its own timeout.
    let entry = await this.#read(signal);
    // A recovery continues with whatever has survived.
    if (entry === null && actor !== "recovery" && !dryRun && this.#options.found !== undefined) {
      await this.#options.found(signal ? { signal } : {}, actor);
      entry = await this.#read(signal);
    }
    if (callers.includes(actor)) await this.#untilInformed(signal ?? this.#closing.signal);
    try {
      if (dryRun) return apply((await this.#load(entry, signal ? { signal } : {})).document);
      return await this.#queue.submit({ apply, entry, effects, signal });
    } catch (error) {
      if (unasked.length === 0 || reasonOf(error)?.kind !== "absent-acceptor") throw error;
    }
    const [replies, down] = [new Map(hosts), silentIn(this.#options.view())];
    await Promise.all([...new Set(unasked)].map(async (id) => {
      replies.set(id, down.includes(id) ? null : await this.#options.askHost?.(id) ?? null);
    }));
    return await this.#change(make, request, usesEtcd, replies);
  }

  /** A node serves calls before it has heard from all its peers. It waits for them only once. */
  async #untilInformed(signal: AbortSignal): Promise<void> {
    for (let ms = 0; this.#isForming && !this.#hasGreeted && !signal.aborted; ms += greetingPollMs) {
      await sleep(this.#options.after, greetingPollMs, signal);
      this.#hasGreeted ||= ms >= greetingMs;
    }
  }

  /** Whether some node of the file may have yet to start. */
  get #isForming(): boolean {
    return this.#founders.length > 1 &&
      this.#meta?.unseen?.some((node) => this.#founders.includes(node)) === true;
  }

  /** Reads the stored document with a quorum. Until there is one, it is that of the topology. */
  async read(options: CallOptions): Promise<Base> {
    return await this.#load(await this.#options.kv.get(documentKey, options), options);
  }

  /** Stores the document as it is, with its version, unless `base` has been replaced. Only a repair may do that. */
  async overwrite(document: ClusterDocument, base: Base, options: CallOptions): Promise<boolean> {
    return !("current" in await this.#write(document, base, options));
  }

  async #write(document: ClusterDocument, base: Base, options: CallOptions): Promise<Written> {
    const written = await this.#entries.write(document, base, options).catch((error) => this.#explain(error));
    if (!("current" in written)) this.#remember(written);
    return written;
  }

  #remember(stored: Stored): void {
    if (stored.document.version > (this.#written?.document.version ?? 0)) this.#written = stored;
  }

  /** The stored document, by a linearizable read. Until there is one, that of the topology. */
  async current(signal?: AbortSignal): Promise<ClusterDocument> {
    return (await this.#load(await this.#read(signal), signal ? { signal } : {})).document;
  }

  #read(signal: AbortSignal | undefined): Promise<Entry | null> {
    return this.#options.kv.get(documentKey, signal && { signal }).catch((error) => this.#explain(error));
  }

  async #load(entry: Entry | null, options: CallOptions): Promise<Base> {
    const { topology, keys } = this.#options;
    if (entry === null) return { document: initialDocument(topology, keys()), version: null };
    const base = await this.#entries.load(entry, options);
    if (base !== null) return base;
    throw new CarillonError(
      "config",
      "Cannot change the cluster: its configuration was written by a newer version; use that version",
    );
  }

  get #meta(): NodeView["groups"][number] | undefined {
    return this.#options.view().groups.find(({ group }) => group === metaId);
  }

  /** Rewords errors of the KV store, which would mention an internal key and data groups. */
  #explain(error: unknown): never {
    if (!(error instanceof CarillonError) || !["timeout", "no-quorum"].includes(error.code)) throw error;
    const { topology: { nodes, meta } } = this.#options;
    const missing = nodes.filter(({ id }) => this.#meta?.missing.includes(id)).map(({ name }) => name);
    const why = missing.length === 0
      ? "did not respond"
      : this.#meta?.emptied !== undefined
      ? `has no quorum, because ${missing.join(", ")} cannot vote`
      : `has no quorum, because ${missing.join(", ")} cannot be reached`;
    const effect = error.outcome === "none" ? "Nothing was changed" : "The change may still be applied";
    const group = `the configuration group ${meta!.name}`;
    throw reworded(error, {
      action: "change the cluster",
      text: `${group} ${why}`,
      remark: `. ${effect}`,
      next: "carillon doctor",
    }, { facts: { group: meta!.name, ...missing.length > 0 && { nodes: missing } } });
  }

  async #follow(): Promise<void> {
    const { kv, log } = this.#options;
    const { signal } = this.#closing;
    const onFailure = failureLog(log, "Cannot follow the cluster's changes");
    while (!signal.aborted) {
      const waiting = new AbortController();
      this.#learnVoters(waiting.signal).catch((error) => signal.aborted || onFailure(error));
      try {
        for await (const change of kv.watch({ prefix: documentKey }, { signal })) {
          if (signal.aborted) return;
          waiting.abort();
          this.#turns.observe(change);
          if (change.kind !== "put" || change.entry.key !== documentKey) continue;
          await this.#take(change.entry);
        }
      } catch (error) {
        if (signal.aborted || error instanceof CarillonError && error.code === "closed") return;
        onFailure(error);
        this.#turns.reset();
        await sleep(this.#options.after, retryMs, signal);
      } finally {
        waiting.abort();
      }
    }
  }

  /**
   * A watch begins by asking a quorum. If the votes have gone to nodes that joined while this one was down, it learns their
   * addresses only from the document. So it reads its own replica until the signal aborts.
   */
  async #learnVoters(signal: AbortSignal): Promise<void> {
    const { self, topology, after } = this.#options;
    while (self !== undefined) {
      await sleep(after, retryMs, signal);
      if (signal.aborted) return;
      // It has no key of a node that it knows only as invited.
      const known = this.document?.nodes.filter((node) => !isInvited(node)) ?? topology.nodes;
      if (!this.#meta?.acceptors.some((voter) => known.every(({ id }) => id !== voter))) continue;
      MARK: mark?.("configuration: a node returns to voters that it does not know");
      await this.catchUp(self, "local").catch((error) => {
        if (!(error instanceof CarillonError)) throw error;
      });
    }
  }

  async #take(entry: Entry): Promise<void> {
    // A node that replays the log passes many versions that it has adopted.
    if ((outlineOf(entry.json())?.version ?? Infinity) <= this.#adopted) return;
    const stored = await this.#entries.load(entry, { signal: this.#closing.signal });
    if (stored === null) {
      this.#options.log("The cluster configuration has a newer format: upgrade this node to see its changes");
      return;
    }
    const { document } = stored;
    while (this.#adopting !== null) await Promise.allSettled([this.#adopting]);
    if (this.#closing.signal.aborted) return;
    if (document.version <= this.#adopted || document.version < (this.document?.version ?? 0)) return;
    this.#stored = stored;
    this.#adopting = this.#options.adopt(document, stored);
    try {
      await this.#adopting;
      this.#adopted = document.version;
    } finally {
      this.#adopting = null;
    }
  }
}
