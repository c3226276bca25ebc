/**
 * Tells a new node from one that has lost its disk (docs/design/recovery.md). The configuration group records the first
 * journal of every node. A journal that began empty is *unconfirmed* until it turns out to be that one, and no group
 * begins on it meanwhile.
 */
import type { Millis, NodeId } from "../../../core/ids.ts";
import { metaId, type Topology } from "../../../core/topology.ts";
import type { GroupView } from "../../../core/view.ts";
import type { Kv } from "../../../services/api.ts";
import { sleep } from "../../../services/call/activities.ts";
import type { ConfigStore } from "../../cluster/store/config_store.ts";
import { failureLog } from "../../util/failure_log.ts";
import type { RunningNode } from "../start_node.ts";
import { recordDurability } from "../../../services/call/ordering/synced.ts";

const pollMsMin: Millis = 5;
const pollMsMax: Millis = 250;
/** A wiped node may never see its put applied. It learns of its loss from the next read, so the put must not wait long. */
const timeoutMs: Millis = 1_000;
/** Stands for a journal of an earlier release, whose id is unknown. */
const earlierJournal = "earlier";

export interface DiskRegistryOptions {
  /** The store of the configuration group. */
  readonly kv: Kv;
  readonly topology: Topology;
  readonly self: NodeId;
  readonly node: Pick<
    RunningNode,
    "recovery" | "standing" | "confirmDisk" | "noteWiped" | "wholeView" | "cluster" | "orderer"
  >;
  readonly configStore: Pick<ConfigStore, "catchUp">;
  /** No group may begin with the acceptors of a file that the cluster has not stored. */
  readonly knowsCluster: () => boolean;
  readonly after: (ms: number, callback: () => void) => () => void;
  readonly log: (sentence: string) => void;
}

export class DiskRegistry {
  readonly #options: DiskRegistryOptions;
  readonly #closing = new AbortController();
  #hasStarted = false;
  #isRefilled = false;
  #isDone = false;

  constructor(options: DiskRegistryOptions) {
    this.#options = options;
  }

  /** Call again when the membership changes, because a standalone node has nothing to register. */
  start(): void {
    if (this.#hasStarted || this.#options.topology.nodes.length === 1) return;
    this.#hasStarted = true;
    void this.#run();
  }

  /**
   * Whether the replica of the configuration group has everything that was decided before this journal began. Until then it
   * may list tokens that were revoked long ago.
   */
  get isFilled(): boolean {
    return this.#options.node.standing === "trusted" || this.#isRefilled;
  }

  /** Whether this node began empty in a cluster that existed, and may still have the configuration of its file or invitation. */
  get isCatchingUp(): boolean {
    const { standing, cluster } = this.#options.node;
    return !this.#isDone && (standing === "wiped" || standing === "unconfirmed" && cluster.gate.isLatecomer);
  }

  close(): void {
    this.#closing.abort();
  }

  async #run(): Promise<void> {
    const { kv, self, node: { recovery: { journal }, orderer }, after, log } = this.#options;
    const { signal } = this.#closing;
    const onFailure = failureLog(log, "Cannot register this node's data directory");
    for (let ms = pollMsMin; !signal.aborted; ms = Math.min(1.1 * ms, pollMsMax)) {
      try {
        this.#isDone ||= await (journal === undefined ? this.#learnRoles() : this.#register(String(journal)));
        if (this.#isDone) return await recordDurability(kv, self, orderer.journal?.isAsync === true, signal);
      } catch (error) {
        if (!signal.aborted) onFailure(error);
      }
      await sleep(after, ms, signal);
    }
  }

  /** Returns false if it has to be repeated. */
  async #register(journal: string): Promise<boolean> {
    const { kv, self, node, configStore, knowsCluster } = this.#options;
    const { signal } = this.#closing;
    const key = `journals/${self}`;
    // The entry never changes, so a wiped node can learn of its loss without a quorum.
    const first = await kv.get(key, { consistency: "local", signal });
    // After that read, so that the configuration is at least as new as the entry.
    const knowsRoles = node.standing === "trusted" ||
      knowsCluster() && this.#meta.toReplay === 0 && await configStore.catchUp(self, "local");
    if (first === null) {
      if (this.#meta.coordinator === 0) return false;
      if (node.standing === "trusted") await this.#registerFounders();
      await kv.put(key, journal, { ifVersion: null, timeoutMs, signal });
      return false;
    }
    if (node.standing === "trusted") return true;
    if (first.text() !== journal) {
      node.noteWiped();
      this.#isRefilled =
        (await kv.get(`${key}/latest`, { consistency: "local", signal }))?.text() === journal;
      if (!this.#isRefilled) {
        if (this.#meta.coordinator !== 0) await kv.put(`${key}/latest`, journal, { timeoutMs, signal });
        return false;
      }
    } else if (knowsRoles) node.confirmDisk();
    return knowsRoles && this.#meta.coordinator !== 0;
  }

  /**
   * A journal that is trusted without an entry is older than the registry. So are those of the other nodes that have
   * founded groups, and they may be wiped before they are upgraded.
   */
  async #registerFounders(): Promise<void> {
    const { kv, self, topology: { groups } } = this.#options;
    const founders = new Set(
      groups.flatMap((group) => group.founders?.lives ? [] : (group.founders ?? group).acceptors),
    );
    founders.delete(self);
    const options = { ifVersion: null, signal: this.#closing.signal };
    await Promise.all([...founders].map((node) => kv.put(`journals/${node}`, earlierJournal, options)));
  }

  /** A node without a disk is expected to restart empty, but not with roles that the cluster has changed. */
  async #learnRoles(): Promise<boolean> {
    const { self, node, configStore, knowsCluster } = this.#options;
    if (node.standing === "trusted") return true;
    const { coordinator, emptied, toReplay } = this.#meta;
    if (toReplay > 0 || !await configStore.catchUp(self, "local")) return false;
    // After too many restarts, the configuration group never has a quorum again, so its log is final.
    const isFinal = emptied !== undefined;
    if (
      !isFinal && (coordinator === 0 || !knowsCluster() || !await configStore.catchUp(self, "linearizable"))
    ) return false;
    node.confirmDisk();
    return true;
  }

  get #meta(): GroupView {
    return this.#options.node.wholeView().groups.find(({ group }) => group === metaId)!;
  }
}
