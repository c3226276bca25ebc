/**
 * Reads, watches and updates the cluster configuration in the configuration group. The configuration files apply
 * until the first change.
 */
import { CarillonError, restated } from "../../core/errors.ts";
import type { NodeId } from "../../core/ids.ts";
import { metaId, type Topology } from "../../core/topology.ts";
import type { NodeView } from "../../core/view.ts";
import type { Entry, Kv } from "../../services/api.ts";
import { sleep } from "../../services/call/activities.ts";
import type { Effects } from "../../services/call/effects.ts";
import { defaultServiceLimits } from "../../services/limits.ts";
import { failureLog } from "../util/failure_log.ts";
import { ChangeQueue } from "./change_queue.ts";
import type { Change } from "./changes.ts";
import {
  type ClusterDocument,
  documentKey,
  initialDocument,
  type PublicKeys,
  readDocument,
} from "./document.ts";
import { checkRoom } from "./document_size.ts";
import { assertChange } from "./invariants.ts";
import { silentIn } from "./placement.ts";
import { withAcceptorsRestored } from "./recovery.ts";
import { Turns } from "./turns.ts";

const retryMs = 500;

export interface ConfigStoreOptions {
  readonly kv: Kv;
  /** The topology that the node currently runs with. */
  readonly topology: Topology;
  /** The document that this node had when it last stopped. */
  readonly saved: ClusterDocument | null;
  /** The node keys in the configuration file. */
  readonly keys: () => PublicKeys;
  /** Includes the configuration group. */
  readonly view: () => NodeView;
  /** Whether no node is older than 0.1.2, not even one that is down. Default false. */
  readonly isUnmixed?: () => boolean;
  /** Adds what follows from the rest of a document. Returns the same one if nothing is missing. */
  readonly complete?: (document: ClusterDocument) => ClusterDocument;
  /** The node's limit for values. See `checkRoom`. */
  readonly valueBytesMax?: number;
  /** Applies the document to this node. */
  readonly adopt: (document: ClusterDocument) => Promise<void>;
  readonly after: (ms: number, callback: () => void) => () => void;
  readonly log: (sentence: string) => void;
}

export class ConfigStore {
  readonly #options: ConfigStoreOptions;
  readonly #closing = new AbortController();
  readonly #turns: Turns;
  readonly #queue: ChangeQueue;
  #document: ClusterDocument | null;
  /** The last version that was adopted completely. Adoption can fail, for example on a full disk, and is retried. */
  #adopted: number;
  #adopting: Promise<void> | null = null;
  /** This node's last write. The watch may deliver it late, for example during a back-off. */
  #written: ClusterDocument | null = null;

  constructor(options: ConfigStoreOptions) {
    this.#options = options;
    this.#document = options.saved;
    this.#adopted = options.saved?.version ?? 0;
    this.#turns = new Turns(options.kv, options.after, this.#closing.signal);
    this.#queue = new ChangeQueue({
      turns: this.#turns,
      read: (signal) => this.#read(signal),
      decode: (entry) => this.#decode(entry),
      stamp: (document) => {
        const version = document.version + 1;
        return { ...document, version, ...options.isUnmixed?.() && { unmixedVersion: version } };
      },
      write: async (document, { version }, signal) => {
        const result = await options.kv.put(documentKey, { json: document }, { ifVersion: version, signal })
          .catch((error) => this.#explain(error));
        if (result.ok && document.version > (this.#written?.version ?? 0)) this.#written = document;
        return result;
      },
    });
  }

  /** The document in effect on this node; null until the first change. */
  get document(): ClusterDocument | null {
    return this.#document;
  }

  /** Whether that document has also been adopted completely, so that the next start will find it. */
  get isAdopted(): boolean {
    return this.#adopted === this.#document?.version;
  }

  /** Whether a change that does nothing else would complete that document. */
  get isIncomplete(): boolean {
    const document = this.#document;
    return document !== null && (this.#options.complete?.(document) ?? document) !== document;
  }

  /** The newest known document. It includes changes made through this node, so callers read their own writes. */
  get newest(): ClusterDocument | null {
    return (this.#written?.version ?? 0) > (this.#document?.version ?? 0) ? this.#written : this.#document;
  }

  /**
   * Adopts the document that a read finds, if any. Returns false if that lacks this node, or all its peers. Unlike the
   * watch, a local read needs no quorum, whose members an empty node may know only from the document.
   */
  async catchUp(self: NodeId, consistency: "local" | "linearizable"): Promise<boolean> {
    const entry = await this.#options.kv.get(documentKey, { consistency, signal: this.#closing.signal });
    if (entry === null) return true;
    const document = readDocument(entry.json());
    if (!document?.nodes.some(({ id }) => id === self)) return false;
    // The log may be fetched only in part, and an early document would cut this node off from the rest of it.
    const peers = this.#options.topology.nodes.filter(({ id }) => id !== self).map(({ id }) => id);
    if (peers.length > 0 && !document.nodes.some(({ id }) => peers.includes(id))) return false;
    await this.#take(document);
    return true;
  }

  start(): void {
    void this.#follow();
  }

  /** Waits for an adoption in progress, which writes to the data directory. */
  async close(): Promise<void> {
    this.#closing.abort();
    await Promise.allSettled([this.#adopting]);
  }

  /**
   * Applies `make` to the newest document with compare-and-set, and calls it again after a conflict. An error from
   * `make` refuses the change. Resolves to the new document, which this node may not have adopted yet. Concurrent
   * changes are committed together, so the stored document of that version may also have later ones.
   * `lost`: permanently lost nodes. Only a recovery passes it, and may then use the space that is reserved in the document.
   */
  async change(
    make: Change,
    { dryRun = false, lost, effects, signal }: {
      readonly dryRun?: boolean;
      readonly lost?: readonly string[];
      readonly effects?: Effects | undefined;
      readonly signal?: AbortSignal | undefined;
    } = {},
  ): Promise<ClusterDocument> {
    const { valueBytesMax = defaultServiceLimits.valueBytesMax } = this.#options;
    // Before the first change, nodes of an earlier release may not be members of the configuration group.
    if (this.#document === null) this.#checkAllSeen(lost);
    const apply = (document: ClusterDocument): ClusterDocument => {
      if (document.version === 0) this.#checkAllSeen(lost);
      const view = this.#options.view();
      const made = make(withAcceptorsRestored(document, view), silentIn(view));
      const next = this.#options.complete?.(made) ?? made;
      assertChange(document, next);
      if (lost === undefined) checkRoom(document, made, valueBytesMax);
      return next;
    };
    // Each change reads for itself, so that without a quorum it fails within its own timeout.
    const entry = await this.#read(signal);
    return dryRun ? apply(this.#decode(entry)) : await this.#queue.submit({ apply, entry, effects, signal });
  }

  /** The stored document, by a linearizable read. Before the first change, that of the configuration files. */
  async current(signal?: AbortSignal): Promise<ClusterDocument> {
    return this.#decode(await this.#read(signal));
  }

  #read(signal: AbortSignal | undefined): Promise<Entry | null> {
    return this.#options.kv.get(documentKey, signal && { signal }).catch((error) => this.#explain(error));
  }

  #decode(entry: Entry | null): ClusterDocument {
    const { topology, keys } = this.#options;
    const document = entry === null ? initialDocument(topology, keys()) : readDocument(entry.json());
    if (document !== null) return document;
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
    throw restated(error, `Cannot change the cluster: ${group} ${why}. ${effect}; try: carillon doctor`, {
      facts: { group: meta!.name, ...missing.length > 0 && { nodes: missing } },
    });
  }

  async #follow(): Promise<void> {
    const { kv, log } = this.#options;
    const { signal } = this.#closing;
    const onFailure = failureLog(log, "Cannot follow the cluster's changes");
    while (!signal.aborted) {
      try {
        for await (const change of kv.watch({ prefix: documentKey }, { signal })) {
          if (signal.aborted) return;
          this.#turns.observe(change);
          if (change.kind !== "put" || change.entry.key !== documentKey) continue;
          await this.#take(readDocument(change.entry.json()));
        }
      } catch (error) {
        if (signal.aborted || error instanceof CarillonError && error.code === "closed") return;
        onFailure(error);
        this.#turns.reset();
        await sleep(this.#options.after, retryMs, signal);
      }
    }
  }

  async #take(document: ClusterDocument | null): Promise<void> {
    if (document === null) {
      this.#options.log("The cluster configuration has a newer format: upgrade this node to see its changes");
      return;
    }
    while (this.#adopting !== null) await Promise.allSettled([this.#adopting]);
    if (this.#closing.signal.aborted) return;
    if (document.version <= this.#adopted || document.version < (this.#document?.version ?? 0)) return;
    this.#document = document;
    this.#adopting = this.#options.adopt(document);
    try {
      await this.#adopting;
      this.#adopted = document.version;
    } finally {
      this.#adopting = null;
    }
  }

  /** Throws CarillonError `joining` while another node does not take part in the configuration group. */
  #checkAllSeen(lost: readonly string[] = []): void {
    const { topology } = this.#options;
    const gone = topology.nodes.filter(({ name }) => lost.includes(name)).map(({ id }) => id);
    const unseen = (this.#meta?.unseen ?? []).filter((node) => !gone.includes(node));
    if (unseen.length === 0) return;
    const names = topology.nodes.filter(({ id }) => unseen.includes(id)).map(({ name }) => name);
    throw new CarillonError(
      "joining",
      `Cannot change the cluster yet: ${
        names.join(", ")
      } cannot be reached, or must be upgraded first; nothing was changed`,
      { retryable: true, retryAfterMs: 1_000 },
    );
  }
}
