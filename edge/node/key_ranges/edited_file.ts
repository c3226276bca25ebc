/**
 * Judges an edit of the configuration file that gives keys to other groups (docs/design/placement.md#edited-files). The node serves
 * none of these keys until the peers that are up have the same file, and the former owners store none and refuse them.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId, Millis, NodeId } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import { errorFrom } from "../../../core/reasons.ts";
import {
  groupName,
  hasGroup,
  type KeyRange,
  metaId,
  replaceTopology,
  type Topology,
} from "../../../core/topology.ts";
import { everyGroup } from "../../../core/view.ts";
import type { CallOptions, Kv } from "../../../services/api.ts";
import { sleep } from "../../../services/call/activities.ts";
import { partitionsOf } from "../../../services/call/partitions.ts";
import { askNodes } from "../../../services/call/peers/ask_nodes.ts";
import { handledCall } from "../../../services/call/peers/operations.ts";
import { catalogGroup } from "../../../services/log/catalog_calls.ts";
import { rangeText } from "../../cluster/changes/keys.ts";
import { withLeaseHolders } from "../../cluster/changes/regions/leases.ts";
import { documentKey } from "../../cluster/document/document.ts";
import { joinedRoles } from "../../cluster/document/former_roles.ts";
import {
  digestOf,
  layoutOf,
  meanwhile,
  misrouted,
  type Owner,
  ownershipOf,
  type Reassigned,
  reassigned,
} from "../../cluster/document/layout.ts";
import { silentIn } from "../../cluster/document/placement.ts";
import type { ReportUnmet } from "../../cluster/document/unmet.ts";
import { adviceOn, type HarmfulEdit, hidesKeys, postponeUnaccepted } from "../../cluster/rules/edits.ts";
import { type Fence, fencesAfter, logFences, unfenced } from "../../cluster/store/fences.ts";
import { layoutKey, readLayout, writeLayout } from "../../cluster/store/shared_layout.ts";
import { nameOf } from "../../health/status.ts";
import type { Clock } from "../../runtime.ts";
import { isDiskFull } from "../../runtime/system_errors.ts";
import type { LastRun, Membership } from "../../storage/journal/members.ts";
import { failureLog } from "../../util/failure_log.ts";
import { hiddenSince } from "../goals/hidden_keys.ts";
import type { Components } from "../open.ts";
import { DroppedReplicas } from "./dropped_replicas.ts";
import { mayBeOlder, type Previous, PreviousRanges } from "./previous_ranges.ts";
import { hiddenAmong, what } from "./stored_keys.ts";

export interface EditedFileOptions extends Omit<Components, "access"> {
  /** What the node runs with once its edit is accepted. */
  readonly file: Topology;
  readonly self: NodeId;
  /** Null without a disk. */
  readonly membership: Membership | null;
  readonly clock: Clock;
  readonly log: (message: string) => void;
  /** The node must stop. */
  readonly onRefused: (error: CarillonError) => void;
}

const retryMs: Millis = 20;
const retryMsMax: Millis = 500;
/** How often a node looks whether its peers have accepted an edit that it lacks. */
const idleMs: Millis = 5_000;
const timeoutMs: Millis = 2_000;
/** Before a node refuses, overdue keys get this long to expire, and peers with the same edit to find the keys too. */
const secondLookMs: Millis = 1_500;
/** A node that cannot check its edit for this long becomes ready for the other keys. */
const awaitedMs: Millis = 10_000;

const ownershipCall = handledCall<null, string>("edit.ownership", "");

export class EditedFile {
  /** A digest of who owns which keys in this node's file. */
  readonly ownership: string;
  readonly dropped: DroppedReplicas;
  readonly previous: PreviousRanges;
  readonly #options: EditedFileOptions;
  readonly #owners: readonly Owner[];
  readonly #report: ReportUnmet;
  readonly #closing = new AbortController();
  readonly #startedAt: Millis;
  /** The ranges of a peer that runs an earlier release, if this node's file takes keys from their groups. */
  #older: { readonly groups: readonly Owner[] } | undefined;
  /** A node that has found no hidden keys is in service, so it only holds the ranges back from then on. */
  #mayRefuse = true;

  constructor(options: EditedFileOptions) {
    this.#options = options;
    this.#owners = layoutOf(options.file).groups.map(({ id, name, keys }) => ({ id, name, keys }));
    this.ownership = digestOf(this.#owners);
    const { file, self, membership, services } = options;
    const peersUp = (): NodeId[] =>
      file.nodes.map(({ id }) => id).filter((id) => id !== self && !this.#isSilent(id));
    const inferred = membership?.previousOwners() ?? null;
    this.previous = new PreviousRanges(
      services.context,
      options.agent.reports,
      this.#owners,
      inferred,
      peersUp,
    );
    this.#report = options.agent.unmet.reporter();
    this.#startedAt = options.clock.now().mono;
    this.dropped = new DroppedReplicas(options, membership?.formerRoles ?? {});
    services.context.peers.handle(ownershipCall, () => this.ownership);
  }

  start(): void {
    const running = this.#run();
    this.#options.services.context.activities.add(() => {
      this.#closing.abort();
      return running;
    });
  }

  /** Call after a linearizable read of the configuration group. A node that is empty or was cut off may not have noticed an edit yet. */
  async checkMayStore(options: CallOptions): Promise<void> {
    const shared = this.#kv && await readLayout(this.#kv, { ...options, consistency: "local" });
    const fences = shared?.fences ?? [];
    const isRefused = fencesAfter(fences, [], this.#owners).some((fence) => !fences.includes(fence));
    if (isRefused || misrouted(shared?.groups ?? [], this.#owners).length > 0) postponeUnaccepted();
    // No node would do that later, and a group would go on refusing keys that have returned to it.
    const returning = fences.filter(({ back }) => back.length > 0);
    if (await this.#hasPending(returning)) {
      await logFences(this.#options.services.context, returning, options);
    }
  }

  /** Judges an edit in the restart that upgrades a standalone node, which must be ready. Throws the refusal. */
  async checkLastRun(lastRun: LastRun): Promise<void> {
    const { file, services: { context } } = this.#options;
    if (hiddenSince(lastRun, this.#owners, context).length > 0) {
      await this.#sleep(secondLookMs);
      const hidden = hiddenSince(lastRun, this.#owners, context);
      if (hidden.length > 0) {
        throw hidesKeys({ file, before: { groups: this.#owners }, ranges: hidden, hidden });
      }
    }
    await this.#record();
  }

  /** Judges an edit in the restart that upgrades a node of a cluster: its peers or its journal may show the previous ranges. */
  async #askOlderPeers(): Promise<void> {
    const { topology, file, self, membership, clock } = this.#options;
    const { signal } = this.#closing;
    const isOver = (): boolean =>
      signal.aborted || this.#isOverridden || clock.now().mono >= this.#startedAt + awaitedMs;
    let found = this.previous.inferred;
    const asking = file.nodes.filter(({ id }) => id !== self).map(async ({ id: node }) => {
      while (found === null && !isOver()) {
        const theirs = await this.previous.at(node, { timeoutMs, signal });
        if (theirs === null && !this.#isSilent(node)) await this.#sleep(10 * retryMs);
        else if (!theirs?.groups.length) break;
        else found ??= theirs;
      }
      if (found === null) throw new Error("It shows no previous ranges");
    });
    await Promise.any(asking).catch(() => {});
    if (signal.aborted || this.#isOverridden) return;
    const ranges = reassigned(found?.groups ?? [], this.#owners);
    // Inferred ranges only hold the keys back. They count if they are recorded before the cluster has run with this file.
    if (ranges.length > 0 && found!.inferredFor === undefined) this.#older = found!;
    if (ranges.length > 0 || membership!.edit !== null) {
      return this.#runWith(this.#holding([...topology.edit!.ranges, ...ranges]));
    }
    Reflect.deleteProperty(topology, "edit");
    await this.#record();
  }

  async #record(): Promise<void> {
    await this.#options.membership!.accept().catch((error) => {
      if (!isDiskFull(error)) throw error;
    });
  }

  async #run(): Promise<void> {
    const { topology, services, log } = this.#options;
    const { signal } = this.#closing;
    const onFailure = failureLog(log, `Cannot ${what()}`);
    const version = (): string =>
      JSON.stringify([
        services.movingMachines.kvs.get(metaId)?.machine.versionOf(layoutKey),
        services.commandLevel(),
      ]);
    if (this.#options.membership?.needsPeers) await this.#askOlderPeers().catch(onFailure);
    for (let ms = retryMs; !signal.aborted; ms = Math.min(1.2 * ms, retryMsMax)) {
      const seen = version();
      const isDone = await this.#round({ timeoutMs, signal }).catch((error: Error) => {
        if (signal.aborted) return false;
        if (!(error instanceof CarillonError)) onFailure(error);
        this.#onUnchecked(error.message);
        return false;
      });
      if (!isDone) await this.#sleep(ms);
      else if (this.#isOverridden || topology.nodes.length === 1) return;
      else {while (version() === seen && !signal.aborted && !this.#isOverridden) {
          await this.#sleep(idleMs, idleMs);
        }}
    }
  }

  /** Returns false if it has to be repeated. */
  async #round(options: CallOptions): Promise<boolean> {
    const { topology, file, membership, services: { context } } = this.#options;
    await this.dropped.find();
    const kv = this.#kv;
    if (kv !== null && !this.#hasCoordinator(metaId)) {
      this.#onUnchecked("the configuration group has no coordinator");
      return false;
    }
    const stored = kv && await this.#sharedLayout(kv, options);
    const shared = stored === null || this.#applies(stored) ? stored : { ...stored, groups: [] };
    const formerRoles = joinedRoles(shared?.formerRoles ?? {}, this.dropped.formerRoles);
    // A node that was down or is empty has yet to adopt the stored configuration, which overrides its file.
    const isOverridden = this.#isOverridden || Boolean(await kv?.get(documentKey, options));
    const isAccepted = shared?.isChecked && ownershipOf(shared.groups) === ownershipOf(this.#owners);
    const own = isAccepted ? [] : [this.#older, membership?.edit?.before];
    // A node that serves the ranges already, as it may below command level 6, does not stop for their fences.
    const isWaiting = topology.edit !== undefined || partitionsOf(topology).untilKnown !== null;
    const awaited = isWaiting && await this.#hasPending(shared?.fences) ? shared!.fences! : [];
    const ranges = isOverridden ? [] : [
      ...own.flatMap((before) => reassigned(before?.groups ?? [], this.#owners)),
      // The peers may have given an owner to keys that had none, which hides nothing from this node.
      ...misrouted(shared?.groups ?? [], this.#owners),
      ...unfenced(awaited, this.#owners),
    ];
    if (!isOverridden && shared) await this.#checkFirstGroup(shared.groups);
    const isHarmless = ranges.length === 0 ||
      await this.#judge(this.#older ?? membership?.edit?.before ?? shared!, ranges, options);
    const isNewest = !isOverridden && isHarmless &&
      (ranges.length > 0 || reassigned(shared?.groups ?? [], this.#owners).length === 0 &&
          (shared?.groups ?? []).every(({ id, keys }) => keys.length === 0 || hasGroup(file, id)));
    const groups = isNewest && ownershipOf(shared?.groups ?? []) !== ownershipOf(this.#owners)
      ? this.#owners
      : stored?.groups ?? [];
    const isChecked = isNewest && ranges.length > 0 || shared?.isChecked === true;
    const fences = isNewest ? fencesAfter(shared?.fences ?? [], ranges, this.#owners) : shared?.fences;
    const inferredFor = isNewest ? undefined : stored?.inferredFor;
    const layout = { groups, isChecked, formerRoles, fences, inferredFor };
    if (kv !== null && !await writeLayout(kv, layout, shared, options)) return false;
    this.dropped.onShared();
    if (!isHarmless || isOverridden && topology.edit !== undefined) return false;
    if (kv !== null && isNewest && await this.#hasPending(fences)) {
      MARK: mark?.("edited file: recorded, but not fenced");
      if (await logFences(context, fences!, options)) await this.#noteLogged(kv, fences!, options);
      else if (topology.edit !== undefined) return false;
    }
    this.#mayRefuse = false;
    this.#report([]);
    if (topology.edit !== undefined) await this.#accept();
    await membership?.confirm();
    await this.dropped.remove(options);
    return true;
  }

  /** Until an upgraded cluster has accepted a file, this first records what the nodes show of the previous ranges. */
  async #sharedLayout(kv: Kv, options: CallOptions): ReturnType<typeof readLayout> {
    const stored = await readLayout(kv, options);
    if (this.#isOverridden || stored !== null && this.#applies(stored)) return stored;
    const previous = await this.previous.find(kv, options);
    if (previous === null) return stored;
    const layout = { ...previous, isChecked: false, formerRoles: stored?.formerRoles ?? {} };
    await writeLayout(kv, layout, stored, options);
    const written = await readLayout(kv, options);
    if (written === null || this.#applies(written)) return written;
    throw new CarillonError("joining", "a peer is checking a file with other key ranges");
  }

  #applies({ inferredFor = this.ownership }: Previous): boolean {
    return inferredFor === this.ownership;
  }

  /** Whether some fences can be logged, and may not have been. */
  async #hasPending(fences: readonly Fence[] = []): Promise<boolean> {
    const { upgraded } = this.#options.services.context;
    return fences.some(({ isPending }) => isPending) && await upgraded.isRecorded(6);
  }

  /** If another node writes first, the next round repeats this. */
  async #noteLogged(kv: Kv, logged: readonly Fence[], options: CallOptions): Promise<void> {
    const shared = (await readLayout(kv, options))!;
    const fences = shared.fences?.map((fence) =>
      logged.some(({ group, number }) => group === fence.group && number === fence.number)
        ? { ...fence, isPending: false }
        : fence
    );
    await writeLayout(kv, { ...shared, fences }, shared, options);
  }

  /** Whether the edit may take effect now. */
  async #judge(
    before: HarmfulEdit["before"] & Previous,
    ranges: readonly Reassigned[],
    options: CallOptions,
  ): Promise<boolean> {
    const { topology, file, node, membership, services } = this.#options;
    const held = this.#holding(ranges);
    if (JSON.stringify(held.edit!.ranges) !== JSON.stringify(topology.edit?.ranges)) {
      this.#runWith(held);
      // Otherwise its next start would follow the file, and no fence stops a file that the cluster never had.
      if (node.orderer.startedEmpty || membership?.isUnconfirmed) await this.#revert(before);
    }
    // First, because such a peer may still write the keys in their former group.
    const outdated = await this.#peerWithOtherFile(options);
    const findHidden = (): Promise<Reassigned[]> =>
      hiddenAmong(services.context, { file, owners: this.#owners }, before.groups, ranges, options);
    const found = await findHidden();
    if (found.length > 0 && this.#mayRefuse) {
      await this.#sleep(secondLookMs);
      const hidden = await findHidden().catch(() => found);
      if (hidden.length > 0) await this.#refuse(hidesKeys({ file, before, ranges, hidden }), before);
      return false;
    }
    this.#mayRefuse = false;
    this.#becomeReady();
    if (found.length > 0) {
      const { text, remark, next } = adviceOn({ file, before, ranges, hidden: found });
      this.#tell(`the file is refused, because ${text}`, remark.slice(2), next);
    } else if (outdated !== undefined) {
      MARK: mark?.("edited file: a peer has other key ranges");
      this.#tell(
        `the file of ${outdated} has other key ranges`,
        "they are served once all nodes that are up have the same file",
      );
    }
    return found.length === 0 && outdated === undefined;
  }

  #holding(ranges: readonly KeyRange[]): Topology {
    const { topology, file } = this.#options;
    return meanwhile(file, ranges, file.groups.map(({ id }) => id).filter((id) => !hasGroup(topology, id)));
  }

  /** The name of one. A node that is down checks its file when it returns. */
  async #peerWithOtherFile(options: CallOptions): Promise<string | undefined> {
    const { file, self, agent, services: { context } } = this.#options;
    const peers = file.nodes.filter(({ id }) => id !== self);
    const replies = await askNodes(context.peers, ownershipCall, peers.map(({ id }) => id), null, {
      what,
      options,
      // Returns whether the peer agrees. An earlier release shows its ranges instead of their digest, or none.
      onFailure: async (error, node) =>
        mayBeOlder(context, error)
          ? reassigned(await agent.reports.ownersAt(node) ?? [], this.#owners).length === 0
          : this.#isSilent(node),
    });
    return peers.find((_, at) => replies[at] !== true && replies[at] !== this.ownership)?.name;
  }

  #isSilent(node: NodeId): boolean {
    return silentIn(this.#options.node.wholeView()).includes(node);
  }

  /** Only a node without a record of its own can list another group first, and it would find no logs. */
  async #checkFirstGroup(shared: readonly Owner[]): Promise<void> {
    const { file, services: { context } } = this.#options;
    const first = shared[0]?.id;
    if (!this.#mayRefuse || first === undefined || !hasGroup(file, first)) return;
    if ([first, metaId].includes(catalogGroup(context) ?? first)) return;
    const subject = groupName(file, first);
    await this.#refuse(
      errorFrom("config", {
        kind: "edited-file",
        subject,
        action: "use this configuration",
        text: `it lists group "${this.#owners[0]!.name}" first, but group "${subject}" has the list of logs`,
        remark: `. Nothing was deleted. List "${subject}" before the other groups, and start this node again`,
      }),
      { groups: shared },
    );
  }

  /** Throws, unless the stored configuration has overridden the file meanwhile. */
  async #refuse(error: CarillonError, before: Previous): Promise<void> {
    if (this.#isOverridden || this.#closing.signal.aborted) return;
    await this.#revert(before);
    MARK: mark?.("edited file: refused");
    this.#closing.abort();
    this.#options.onRefused(error);
    throw error;
  }

  /** A directory that was empty has recorded the edited file as its first, and would refuse to undo that. */
  async #revert({ groups, inferredFor }: Previous): Promise<void> {
    const { membership, node } = this.#options;
    if (membership?.edit !== null || inferredFor !== undefined) return;
    const unused = node.view().groups.filter(({ group, last }) =>
      last === 0 && groups.every(({ id }) => id !== group)
    );
    await membership.revert(groups, unused.map(({ group }) => group));
  }

  /** The directory records the new groups before this node votes in them. */
  async #accept(): Promise<void> {
    const { topology, file, membership } = this.#options;
    await membership?.accept();
    if (this.#isOverridden || this.#closing.signal.aborted) return;
    MARK: mark?.("edited file: accepted");
    Reflect.deleteProperty(topology, "firstGroups");
    this.#runWith(file);
  }

  #runWith(next: Topology): void {
    const { topology, node, services } = this.#options;
    if (this.#isOverridden) return;
    replaceTopology(topology, withLeaseHolders(next));
    node.configure();
    services.remap();
    node.connect();
  }

  #onUnchecked(why: string): void {
    const { topology, clock } = this.#options;
    if (topology.edit === undefined || clock.now().mono < this.#startedAt + awaitedMs) return;
    if (topology.nodes.length > 1) this.#becomeReady();
    this.#tell(
      `the edit cannot be checked: ${why}`,
      "they are served once their former group has confirmed that it stores none",
    );
  }

  #becomeReady(): void {
    const { topology } = this.#options;
    if (topology.edit?.isAwaited) {
      replaceTopology(topology, { ...topology, edit: { ...topology.edit, isAwaited: false } });
    }
  }

  #tell(why: string, outlook: string, next?: string): void {
    const { topology: { edit, nodes }, self } = this.#options;
    if (edit === undefined) return;
    const subject = nameOf(nodes)(self);
    const more = edit.ranges.length > 1 ? " and others" : "";
    const text = `${subject} does not serve ${
      rangeText(edit.ranges[0]!)
    }${more}, which its file gives to another group; ${why}`;
    this.#report([{
      kind: "edit-pending",
      subject,
      text,
      outlook,
      ...next !== undefined && { next, needsOperator: true },
    }]);
  }

  #hasCoordinator(id: GroupId): boolean {
    return everyGroup(this.#options.node.wholeView()).some(({ group, coordinator }) =>
      group === id && coordinator !== 0
    );
  }

  /** The store of the configuration group. Null for a node that has never had peers. */
  get #kv(): Kv | null {
    const { file, services } = this.#options;
    return file.nodes.length > 1 || Object.keys(this.dropped.formerRoles).length > 0
      ? services.cluster
      : null;
  }

  get #isOverridden(): boolean {
    return "version" in this.#options.topology;
  }

  #sleep(ms: Millis, graceMs: Millis = 0): Promise<void> {
    const { clock } = this.#options;
    return sleep((ms, wake) => clock.wakeAt(clock.now().mono + ms, wake, graceMs), ms, this.#closing.signal);
  }
}
