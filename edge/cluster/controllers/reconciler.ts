/**
 * Carries out committed configuration changes in the background. It announces this node's keys and addresses, hands
 * over groups while the node is drained, reports when a new replica has caught up, removes leaving nodes, drives moves,
 * starts and removes groups, and places the configuration group and the groups of regions.
 */
import type { GroupId, NodeId } from "../../../core/ids.ts";
import { allGroups, type GroupSpec, hasRole, type LostGroup, metaId } from "../../../core/topology.ts";
import { everyGroup, type NodeView } from "../../../core/view.ts";
import { closedSuccessor } from "../../../services/call/restore/restoring.ts";
import { announceLoss } from "../../../services/losses/announce.ts";
import type { Replica } from "../../../services/replica/replica.ts";
import type { Services } from "../../../services/services.ts";
import { failureLog } from "../../util/failure_log.ts";
import { announce, dismiss, type NodeInfo, setMetaVoters } from "../changes/membership.ts";
import type { ClusterDocument } from "../document/document.ts";
import { markFenced, settleLoss } from "../recovery/give_up.ts";
import { markReady } from "../changes/learners.ts";
import { givenUp, successorOf } from "../recovery/losses.ts";
import { chosenAmong, MoveDriver, type MoveDriverOptions } from "./move_driver.ts";
import { betterVoters, silentIn } from "../document/placement.ts";
import { type KeeperOptions, pollMs, RegionKeeper, sampleMs } from "./keeper.ts";
import { newGroupSets } from "../changes/new_groups.ts";
import { GroupRemover, type GroupRemoverOptions } from "./group_remover.ts";
import { GroupStarter } from "./group_starter.ts";
import { hasSettled } from "../document/voters.ts";
import { unfitFor } from "../document/sickness.ts";

/** Votes move only after this many consecutive polls have found the same better acceptors. */
const stablePolls = 8;

export interface ReconcilerOptions
  extends
    MoveDriverOptions,
    Pick<KeeperOptions, "survey" | "onRepair" | "reportRepairs">,
    Pick<GroupRemoverOptions, "makeCheckpoints" | "logsIn"> {
  /** Sees each attempt at a step of a move, and settles like it. */
  readonly watchMove?: (step: string, attempt: Promise<void>) => Promise<void>;
  /** This node's current keys and addresses. */
  readonly facts: () => NodeInfo;
  /** `fallbacks` may take over even if they have recently handed the group over themselves. */
  readonly handOver: (group: GroupId, fallbacks: readonly NodeId[]) => void;
  readonly services:
    & MoveDriverOptions["services"]
    & GroupRemoverOptions["services"]
    & Pick<Services, "hasLoggedCommits" | "replicas">;
  readonly balancer?: (KeeperOptions["balancer"] & { wake(): void }) | undefined;
  readonly after: (ms: number, callback: () => void) => () => void;
  /** Reports unexpected failures. */
  readonly log: (sentence: string) => void;
}

export class Reconciler {
  readonly #options: ReconcilerOptions;
  readonly #keeper: RegionKeeper;
  readonly #starter: GroupStarter;
  readonly #remover: GroupRemover;
  #cancel: (() => void) | null = null;
  #cancelSample: (() => void) | null = null;
  readonly #closing = new AbortController();
  /** Tasks that outlast a poll. */
  readonly #inProgress = new Set<Replica | string>();
  /** The lost groups whose loss this node has announced. */
  readonly #announced = new Set<GroupId>();
  readonly #moves: MoveDriver;
  /** The tasks of moves that have been started since the last poll. */
  readonly #tried = new Set<string>();
  /** The better acceptors that the latest polls have found, and how many polls agreed. */
  #planned = { voters: "", polls: 0 };
  readonly #onFailure = failureLog(
    (sentence) => this.#options.log(sentence),
    "Cannot continue a cluster change",
  );

  constructor(options: ReconcilerOptions) {
    this.#options = options;
    this.#keeper = new RegionKeeper(options);
    this.#starter = new GroupStarter(options);
    this.#remover = new GroupRemover(options);
    this.#moves = new MoveDriver(options);
  }

  close(): void {
    this.#closing.abort();
    this.#moves.close();
    this.#cancel?.();
    this.#cancelSample?.();
  }

  /** Call this when the configuration or the node's own keys have changed. */
  wake(): void {
    const { configStore: { document }, self, after } = this.#options;
    if (document === null) return;
    const hasMoves = this.#moves.review(document);
    if (hasMoves && !this.#closing.signal.aborted) this.#driveMoves(document);
    for (const [group] of newGroupSets(document)) {
      this.#begin(`start ${group!.id}`, () => this.#starter.start(group!, this.#closing.signal));
    }
    this.#remover.review(document);
    this.#sampleLater(document);
    this.#options.balancer?.wake();
    const own = document.nodes.find(({ id }) => id === self);
    const isBusy = document.nodes.some(({ isLeaving }) => isLeaving) || hasMoves ||
      document.groups.some(({ next, closed, isNew }) =>
        next !== undefined || closed !== undefined || isNew
      ) ||
      document.lostGroups?.some(({ fenced }) => fenced !== undefined) ||
      own?.isDrained || this.#hasNewInfo(document) || this.#maySpread(document) ||
      this.#keeper.isBusy(document) || this.#options.configStore.isIncomplete;
    if (!isBusy || this.#cancel !== null || this.#closing.signal.aborted) return;
    this.#cancel = after(pollMs, () => {
      this.#cancel = null;
      // The next poll retries whatever fails.
      void this.#act().catch(this.#onFailure).finally(() => this.wake());
    });
  }

  /** A new stage begins immediately. Only a poll repeats one, so that a failing step does not run with every change. */
  #driveMoves(document: ClusterDocument): void {
    if (this.#isDraining()) return;
    for (const [name, run] of this.#moves.tasks(document)) {
      if (this.#tried.has(name)) continue;
      this.#tried.add(name);
      this.#begin(name, () => this.#options.watchMove?.(name, run()) ?? run());
    }
  }

  /**
   * Unvoted commands in the journals of 0.1.x need the state of all their groups, so this node neither moves data nor removes a
   * group before it has applied them. At other nodes, the steps follow them in the logs.
   */
  #isDraining(): boolean {
    return this.#options.view().subscriptions.some(({ isDraining }) => isDraining);
  }

  #sampleLater(document: ClusterDocument): void {
    if (this.#cancelSample !== null || this.#closing.signal.aborted) return;
    if (!this.#keeper.measures(document)) return this.#keeper.rest();
    const { configStore, after } = this.#options;
    this.#cancelSample = after(sampleMs, () => {
      this.#cancelSample = null;
      if (!configStore.awaitsFounders) {
        this.#begin("sample", () => this.#keeper.sample(configStore.document!));
      }
      this.#sampleLater(configStore.document!);
    });
  }

  #hasNewInfo(document: ClusterDocument): boolean {
    const { self, facts } = this.#options;
    const isKnown = document.nodes.some(({ id }) => id === self);
    return isKnown && announce(self, facts())(document) !== document;
  }

  /** Whether the configuration group could have better acceptors if all nodes were up, or waits for new ones. */
  #maySpread(document: ClusterDocument): boolean {
    const { epoch = 0 } = this.#options.view().groups.find(({ group }) => group === metaId) ?? {};
    return epoch < (document.meta.epoch?.number ?? 0) ||
      document.meta.acceptors.includes(this.#options.self) && betterVoters(document, []) !== null;
  }

  /** Only the coordinator of the configuration group moves its votes. */
  async #spread(document: ClusterDocument): Promise<void> {
    const { configStore, view } = this.#options;
    const plan = (current: ClusterDocument): readonly NodeId[] | null => {
      const seen = view();
      const meta = seen.groups.find(({ group }) => group === metaId);
      if (!meta?.coordinates) return null;
      return betterVoters(current, [...silentIn(seen), ...unfitFor(seen, current.meta)], meta.acceptors);
    };
    const voters = plan(document);
    const key = voters?.join() ?? "";
    this.#planned = { voters: key, polls: key === this.#planned.voters ? this.#planned.polls + 1 : 1 };
    if (voters === null || this.#planned.polls < stablePolls) return;
    this.#planned.polls = 0;
    await configStore.change(
      (current) => plan(current)?.join() === key ? setMetaVoters(current, voters) : current,
      { actor: "keeper" },
    );
  }

  async #act(): Promise<void> {
    const { configStore, self, facts, view, handOver, services } = this.#options;
    const document = configStore.document!;
    const own = document.nodes.find(({ id }) => id === self);
    if (this.#hasNewInfo(document)) {
      await configStore.change(announce(self, facts()), { actor: "reconciler" });
    }
    const { groups } = view();
    if (own?.isDrained) {
      // Two drained nodes would pass a group back and forth.
      const undrained = document.nodes.filter(({ isDrained }) => !isDrained).map(({ id }) => id);
      for (const { group, coordinates } of groups) {
        if (coordinates !== 0) handOver(group, undrained);
      }
    }
    for (const group of document.groups) {
      const { id, next, closed } = group;
      const replica = services.replicas.find(({ home }) => home === id);
      if (next?.learners.includes(self) && !next.ready.includes(self) && replica !== undefined) {
        this.#begin(replica, () => this.#learn(replica));
      }
      if (closed !== undefined && !this.#isDraining()) {
        this.#begin(`close ${id}`, () => this.#remover.poll(document, group, this.#closing.signal));
      }
    }
    for (const lost of document.lostGroups ?? []) {
      if (lost.fenced !== undefined) this.#begin(`give up ${lost.id}`, () => this.#giveUp(document, lost));
    }
    this.#tried.clear();
    this.#driveMoves(document);
    if (!configStore.awaitsFounders) {
      this.#begin("spread", () => this.#spread(document));
      this.#begin("regions", () => this.#keeper.poll(document));
    }
    const leads = groups.some(({ group, coordinates }) => group === metaId && coordinates !== 0);
    const gone = leads ? this.#unneeded(document) : [];
    if (gone.length > 0 || leads && configStore.isIncomplete) {
      await configStore.change(dismiss(gone), { actor: "reconciler" });
    }
  }

  /** Runs a task in the background unless it is already running. The next poll restarts it after a failure. */
  #begin(what: Replica | string, act: () => Promise<void>): void {
    if (this.#inProgress.has(what)) return;
    this.#inProgress.add(what);
    void act().catch(this.#onFailure).finally(() => this.#inProgress.delete(what));
  }

  /** One node completes a give-up. */
  #removes(document: ClusterDocument): boolean {
    const { self, view } = this.#options;
    return chosenAmong(document, view(), [], metaId) === self;
  }

  /** Waits until this replica has caught up and is checkpointed, and reports that. */
  async #learn(replica: Replica): Promise<void> {
    const { configStore, makeCheckpoints, self } = this.#options;
    await new Promise<void>((resolve) => void replica.confirm(replica.groups, () => resolve()));
    await makeCheckpoints();
    if (!this.#closing.signal.aborted) {
      await configStore.change(markReady(replica.home, self), { actor: "reconciler" });
    }
  }

  /** Every node acknowledges the loss. One announces it, deletes the group's logs, and settles it once all have. */
  async #giveUp(document: ClusterDocument, lost: LostGroup): Promise<void> {
    const { id, fenced = [] } = lost;
    const { configStore, self, services } = this.#options;
    const removes = this.#removes(document);
    const successor = successorOf(document, lost);
    if (removes && successor !== undefined && !this.#announced.has(id)) {
      // The other groups' commands must not wait for the successor's quorum.
      this.#begin(`announce ${id}`, async () => {
        await announceLoss(services.context, successor, givenUp);
        this.#announced.add(id);
      });
    }
    if (removes && closedSuccessor(document, id) === undefined) await services.logMover.forget(id);
    if (!fenced.includes(self)) {
      if (await services.hasLoggedCommits(id)) {
        await configStore.change(markFenced(id, self), { actor: "reconciler" });
      }
    } else if (removes && settleLoss(id)(document) !== document) {
      await configStore.change(settleLoss(id), { actor: "reconciler" });
    }
  }

  /** Returns the leaving nodes whose groups have settled in the epoch without them, and have their new learners. */
  #unneeded(document: ClusterDocument): NodeId[] {
    const view = this.#options.view();
    const changing = allGroups(document).filter((group) =>
      group.next !== undefined || !hasSettled(group, view)
    );
    return document.nodes.filter(({ id, isLeaving }) =>
      isLeaving && !changing.some((group) => mayNeed(group, id, view))
    ).map(({ id }) => id);
  }
}

/** Whether a group that is changing may depend on the node. Its change can wait for ever for another, which is dead. */
function mayNeed(group: GroupSpec, node: NodeId, view: NodeView): boolean {
  const seen = everyGroup(view).find((one) => one.group === group.id);
  // The node may vote in an epoch before the one that is seen, or between that and the wanted one.
  const knowsVoters = seen !== undefined && seen.coordinator !== 0 && !seen.isUnsettled &&
    seen.epoch >= (group.epoch?.number ?? 0) - 1;
  return !knowsVoters || seen.acceptors.includes(node) || hasRole(group, node);
}
