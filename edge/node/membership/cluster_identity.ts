/**
 * Which cluster this node belongs to, and what it does when it meets another (docs/design/recovery.md). The configuration group
 * holds a random id. A node stores the one that it reads from its own replica, and never one that a peer merely reports: an empty
 * node could otherwise carry a survivor's id into a history that others have just begun.
 *
 * An id that was stored beside the node key would be lost with the volume. If a recovery continues from a copy that is
 * older than the id, the coordinator stores the id of its settings, or that of peers with the same history. If it knows
 * neither, the cluster gets a new id, and old directories stay out.
 */
import type { CarillonError } from "../../../core/errors.ts";
import type { Founded } from "../../../core/effects.ts";
import type { GroupId, Millis, NodeId } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import type { Durability } from "../../../core/node.ts";
import { allGroups, metaId, type Topology } from "../../../core/topology.ts";
import type { GroupView } from "../../../core/view.ts";
import type { Kv } from "../../../services/api.ts";
import { sleep } from "../../../services/call/activities.ts";
import { Backoff, policies } from "../../../services/call/retry.ts";
import { newClusterId } from "../../codec/cluster_id.ts";
import type { Happening } from "../../health/event.ts";
import { nameOf } from "../../health/status.ts";
import { ClusterGate } from "../../network/link/cluster_gate.ts";
import type { Runtime } from "../../runtime.ts";
import type { Journal } from "../../storage/journal/journal.ts";
import { failureLog } from "../../util/failure_log.ts";
import { begunAgain, notAsSet, withoutData } from "./founding.ts";
import type { Host } from "../host/host.ts";

const key = "cluster-id";
/** What the survivor of a cluster that never had an id shows before it stops. */
const noId = "f".repeat(32);
const timeoutMs: Millis = 2_000;
/** Before a node stops among those of another cluster, they get this long to notice it too. */
const noticeMs: Millis = 1_500;
/** An empty node has found its peers by then, if they are up. */
const searchMs: Millis = 5_000;

export interface ClusterIdentityOptions {
  readonly runtime: Runtime;
  readonly topology: Topology;
  readonly self: NodeId;
  readonly durability: Durability;
  readonly data?: string;
  /** The setting `cluster.id`. */
  readonly clusterId?: string | undefined;
  readonly log: (sentence: string) => void;
}

export class ClusterIdentity {
  readonly gate: ClusterGate;
  readonly #options: ClusterIdentityOptions;
  readonly #journal: Journal;
  readonly #host: Host;
  readonly #closing = new AbortController();
  /** The id with which each refused peer was reported. */
  readonly #reported = new Map<NodeId, string>();
  /** The groups whose rollback has yet to begin. The core reports a divergence only once. */
  readonly #invalid = new Set<GroupId>();
  #tell: ((event: Happening) => void) | null = null;
  #founded: Founded | null = null;
  #hasWarned = false;
  /** It has no id, and has found that its peers have begun another cluster. It rolls nothing back, and is about to stop. */
  #isStranger = false;

  constructor(options: ClusterIdentityOptions, journal: Journal, host: Host) {
    this.#options = options;
    this.#journal = journal;
    this.#host = host;
    this.gate = new ClusterGate({
      own: () => this.#isStranger ? noId : this.id ?? options.clusterId ?? "",
      now: () => options.runtime.clock.now().mono,
      onClaim: () => this.#review(),
    });
  }

  /** Undefined until it is durable. A node without a disk has nothing to protect, and goes by its peers. */
  get id(): string | undefined {
    return this.#options.durability === "memory" ? this.gate.followed || undefined : this.#journal.clusterId;
  }

  /** The members that belonged to another cluster when they were last seen, with its id. */
  foreigners(): ReadonlyMap<NodeId, string> {
    const refused = this.#options.topology.nodes.filter(({ id }) => this.gate.refuses(id));
    return new Map(refused.map(({ id }) => [id, this.gate.claims.get(id)!.id]));
  }

  /** Call before the core's first step. */
  begin(): void {
    const { runtime, clusterId, data, log } = this.#options;
    const { signal } = this.#closing;
    this.#review();
    if (clusterId === undefined || this.id !== undefined) return;
    void sleep(runtime.clock.after, searchMs, signal).then(() => {
      if (!signal.aborted && !this.#founded?.isFound && !this.#meta?.decided) {
        log(withoutData(data!, clusterId).message);
      }
    });
  }

  /** Also reports the peers that were refused before. */
  reportTo(tell: (event: Happening) => void): void {
    this.#tell = tell;
    this.#review();
  }

  /** `kv`: the store of the configuration group. */
  start(kv: Kv | null): void {
    if (kv !== null && this.#options.durability !== "memory") void this.#learn(kv);
  }

  close(): void {
    this.#closing.abort();
  }

  /** Passes the host's event of this name on, unless it would roll back to what may be another cluster. */
  behind(group: GroupId, isInvalid: boolean, passOn: (isInvalid: boolean) => void): void {
    if (isInvalid) this.#invalid.add(group);
    if (this.#mayRollBack(group)) passOn(this.#invalid.delete(group));
  }

  /** A diverged replica looks for a checkpoint by itself. It must find none while its rollback waits. */
  ignoresOffer(replica: string): boolean {
    if (this.#invalid.size === 0) return false;
    // The name of a replica lists its groups, and an offer may add a suffix.
    return allGroups(this.#options.topology).some(({ id, name }) =>
      this.#invalid.has(id) && this.#group(id)?.isDiverged &&
      (replica.startsWith(name) || replica.includes(`+${name}`, 1))
    );
  }

  /**
   * Whether this node may give up its history of the group for that of its peers. While only one side has an id, it waits for
   * the other. If that is this node, and its configuration group has diverged too, it will never get one, and stops.
   */
  #mayRollBack(id: GroupId): boolean {
    const { durability, data } = this.#options;
    const group = this.#group(id);
    if (this.#isStranger) return false;
    if (durability === "memory" || !group?.isDiverged) return true;
    const theirs = this.#idsOf(group.divergent);
    // A peer that restarts is no longer listed as divergent.
    if (group.divergent.length === 0) theirs.push(...this.#idsOf([...this.gate.claims.keys()]));
    if (this.id !== undefined) return theirs.includes(this.id);
    // With `async`, a power failure in the first moments of an earlier release looks like a new beginning.
    const isForeign = theirs.length > 0
      ? this.#meta?.isDiverged
      : durability === "sync" && this.#meta?.isBegunAgain;
    if (isForeign && theirs.length > 0) void this.#stopAsStranger();
    else if (isForeign) this.#host.crash(begunAgain(data!));
    return !isForeign && theirs.length === 0;
  }

  /** Without an id, this node would look like an empty one to its peers, and they would raise no alert. */
  async #stopAsStranger(): Promise<void> {
    const { runtime, data } = this.#options;
    const { signal } = this.#closing;
    this.#isStranger = true;
    await sleep(runtime.clock.after, noticeMs, signal);
    if (!signal.aborted) this.#host.crash(begunAgain(data!));
  }

  async #learn(kv: Kv): Promise<void> {
    const { runtime, log } = this.#options;
    const { signal } = this.#closing;
    const onFailure = failureLog(log, "Cannot store the cluster's id");
    const backoff = new Backoff(runtime, policies.replica);
    while (!signal.aborted) {
      try {
        const entry = await kv.get(key, { consistency: "local", signal });
        if (entry !== null) return await this.#store(entry.text());
        if (this.#meta?.coordinates) {
          this.#warnIfFromSetting();
          if ((await kv.put(key, this.#proposal, { ifVersion: null, timeoutMs, signal })).ok) continue;
        }
      } catch (error) {
        if (!signal.aborted) onFailure(error);
      }
      await backoff.pause(undefined, signal);
    }
  }

  /** It cannot be refused: a survivor that has missed the end of an upgrade has the setting, and no stored id either. */
  #warnIfFromSetting(): void {
    const { clusterId, log } = this.#options;
    if (clusterId === undefined || this.id !== undefined || this.#hasWarned) return;
    this.#hasWarned = true;
    log(
      `This node has no record of the cluster's id, and proposes ${clusterId} from cluster.id. That is expected after a recovery. ` +
        "If the setting was copied from another cluster, the id cannot keep the two apart",
    );
  }

  /** A recovery may continue from a copy that lacks the entry. A cluster that has just begun is still in its first epoch. */
  get #proposal(): string {
    const { own, followed } = this.gate;
    const { epoch, divergent } = this.#meta!;
    const inherited = epoch > 0 && !this.#idsOf(divergent).includes(followed) ? followed : "";
    return own || inherited || newClusterId(() => this.#options.runtime.entropy());
  }

  async #store(id: string): Promise<void> {
    if (this.#host.stopped || id === this.id) return;
    if (this.gate.own !== "" && this.gate.own !== id) return this.#host.crash(this.#mismatch(id));
    MARK: mark?.("identity: the id is decided, but not stored");
    await this.#journal.markCluster(id).catch((error) => this.#host.crash(error));
    this.#review();
  }

  #review(): void {
    const foreigners = this.foreigners();
    this.#tellCore();
    this.#report(foreigners);
    if (foreigners.size > 0) this.#stopIfOutnumbered(foreigners);
  }

  #tellCore(): void {
    if (this.#options.durability === "memory") return;
    const { gate } = this;
    const [id] = gate.own === "" ? this.#idsOf([...gate.claims.keys()]) : [gate.own];
    const isFound = this.id !== undefined ||
      [...gate.claims].some(([peer, { hasLog }]) => hasLog && !gate.refuses(peer));
    const founded = id === undefined ? null : { id, isFound };
    if (founded?.id === this.#founded?.id && founded?.isFound === this.#founded?.isFound) return;
    this.#host.submit({ kind: "founded", founded: this.#founded = founded });
  }

  #report(foreigners: ReadonlyMap<NodeId, string>): void {
    if (this.#tell === null) return;
    const name = nameOf(this.#options.topology.nodes);
    for (const peer of this.#reported.keys()) if (!foreigners.has(peer)) this.#reported.delete(peer);
    for (const [peer, clusterId] of foreigners) {
      if (this.#reported.get(peer) === clusterId) continue;
      this.#reported.set(peer, clusterId);
      this.#tell({
        kind: "other-cluster",
        peer: name(peer),
        clusterId,
        own: this.gate.own || this.gate.followed,
      });
    }
  }

  /** If most acceptors of the configuration group run another cluster, this node's will not return without an operator. */
  #stopIfOutnumbered(foreigners: ReadonlyMap<NodeId, string>): void {
    const { gate } = this;
    if (gate.own === "" || this.#isStranger || this.#options.durability === "memory") return;
    const acceptors = this.#options.topology.meta?.acceptors ?? [];
    const others = acceptors.filter((node) => foreigners.has(node)).map((node) => gate.claims.get(node)!)
      .filter((claim) => claim.hasLog && gate.isLive(claim) && claim.lastAt >= claim.since + noticeMs);
    if (others.length > acceptors.length / 2) this.#host.crash(this.#mismatch(others[0]!.id));
  }

  #mismatch(theirs: string): CarillonError {
    const { data, clusterId } = this.#options;
    return this.id === undefined
      ? notAsSet(clusterId!, "the other nodes belong", theirs)
      : begunAgain(data!, { own: this.id, theirs });
  }

  #idsOf(peers: readonly NodeId[]): string[] {
    return peers.flatMap((peer) => this.gate.claims.get(peer)?.id || []);
  }

  get #meta(): GroupView | undefined {
    return this.#group(metaId);
  }

  #group(id: GroupId): GroupView | undefined {
    return this.#host.view().groups.find(({ group }) => group === id);
  }
}
