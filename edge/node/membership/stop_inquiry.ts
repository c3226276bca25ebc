/** Asks all peers how fit they are, to answer whether some nodes may stop. It needs links, but no quorum. */
import { CarillonError } from "../../../core/errors.ts";
import type { Millis, NodeId } from "../../../core/ids.ts";
import { reworded } from "../../../core/reasons.ts";
import type { GroupView } from "../../../core/view.ts";
import { askNodes } from "../../../services/call/peers/ask_nodes.ts";
import { handledCall } from "../../../services/call/peers/operations.ts";
import type { Services } from "../../../services/services.ts";
import { type ClusterDocument, initialDocument } from "../../cluster/document/document.ts";
import type { Change } from "../../cluster/document/change.ts";
import { domainsOf } from "../../cluster/document/domains.ts";
import { silentIn } from "../../cluster/document/placement.ts";
import { nodesCalled, preferringHosts, selectedNodes } from "../../cluster/document/selection.ts";
import { type HealthView, type Sickness, symptoms } from "../../cluster/document/sickness.ts";
import { answerTo, isOutdated } from "../../cluster/stop/answer.ts";
import type { Condition, Fitness, GroupFitness, StopAnswer, Stops } from "../../cluster/stop/report.ts";
import type { ConfigStore } from "../../cluster/store/config_store.ts";
import type { Runtime } from "../../runtime.ts";
import { sleep } from "../../util/timer.ts";
import { EvictionProbe } from "../../cluster/stop/eviction_probe.ts";
import type { Reporter } from "./peer_reports.ts";
import type { ResolvedOptions } from "../resolve.ts";
import type { RunningNode } from "../start_node.ts";

export interface StopInquiryOptions {
  readonly runtime: Runtime;
  readonly resolved: Pick<ResolvedOptions, "topology" | "self" | "durability" | "advertised" | "listedNodes">;
  readonly node: RunningNode;
  readonly services: Services;
  readonly reporter: Reporter;
  readonly view: () => HealthView;
  readonly configStore: Pick<ConfigStore, "newest"> | null;
}

/** Enough for a new link to a far region. */
const timeoutMs: Millis = 2_000;
const behindMsMax: Millis = 1_000;
/** How long this node waits for a configuration that a peer has. */
const adoptMs: Millis = 1_000;
const pollMs: Millis = 50;

const fitnessCall = handledCall<null, Fitness | null>("stop.fitness", null);

export class StopInquiry implements Stops {
  readonly #options: StopInquiryOptions;
  readonly #probe: EvictionProbe;

  constructor(options: StopInquiryOptions) {
    this.#options = options;
    const { runtime, resolved: { self, durability } } = options;
    this.#probe = new EvictionProbe({
      runtime,
      self,
      ask: async () => {
        const reports = await this.#gather();
        const document = this.#located(this.#document, reports);
        return { document, stopping: [self], reports, isDiskless: durability === "memory" };
      },
    });
    options.services.context.peers.handle(fitnessCall, () => this.own());
  }

  async mayStop(names: string): Promise<StopAnswer> {
    const { runtime: { clock }, resolved: { self, durability } } = this.#options;
    const reports = await this.#gather();
    for (let ms = 0; ms < adoptMs && isOutdated({ document: this.#document, reports }); ms += pollMs) {
      await sleep(clock, pollMs);
    }
    const document = this.#located(this.#document, reports);
    // A node that has just started on an empty disk knows only its file.
    const mayLackNames = reports.get(self)?.trouble !== null || isOutdated({ document, reports });
    if (mayLackNames && names.split(",").some((name) => nodesCalled(document.nodes, name).length === 0)) {
      const text = `the node that was asked is not ready, and does not know ${JSON.stringify(names)}`;
      return { answer: "not-yet", nodes: [], reasons: [{ kind: "outdated", text }] };
    }
    return answerTo({
      document,
      stopping: idsOf(document, names),
      reports,
      isDiskless: durability === "memory",
    });
  }

  /** A node that has been down since the cluster was founded has announced no host. So a change that names one stores them first. */
  async withHosts(names: string, change: Change): Promise<Change> {
    if (names.split(",").every((name) => this.#document.nodes.some((node) => node.name === name))) {
      return change;
    }
    const reports = await this.#gather();
    return (document, down) => {
      const located = this.#located(document, reports);
      const next = change(located, down);
      return next === located ? document : next;
    };
  }

  /** `/readyz` ignores the groups that span regions. The budget must see a voter that one of them has lost, or it grants another. */
  failsPodProbe(condition: Condition): Promise<boolean> {
    const { view, resolved: { self } } = this.#options;
    const isMissed = condition === "ready" &&
      view().groups.some(({ acceptors, coordinator }) => coordinator === 0 && acceptors.includes(self));
    return this.#probe.fails(isMissed ? "unready" : condition);
  }

  own(): Fitness {
    const { node, reporter, resolved: { advertised: { domains } } } = this.#options;
    const { groups, sick = [] } = this.#options.view();
    const status = reporter.status();
    const reason = status.notReadyReasons.find(({ kind }) => kind !== "drained");
    const trouble = reason === undefined ? null : `is not ready (${reason.text})`;
    const pod = this.#probe.state;
    return {
      version: this.#document.version,
      ...pod && { pod },
      ...domains && { domains },
      trouble: node.orderer.full ? symptoms["disk-full"] : trouble,
      reaches: status.nodes.filter(({ connected }) => connected).map(({ id }) => id),
      groups: groups.map((group) => this.#inGroup(group, sick)),
    };
  }

  /** Readiness does not tell this: it ignores the groups of other regions, and the configuration group. */
  #inGroup(view: GroupView, sick: readonly Sickness[]): GroupFitness {
    const { group: id, decided, trimmed, voting, acceptors, leaseHolders = [] } = view;
    const { replicas, context: { orderer } } = this.#options.services;
    return {
      id,
      hasCoordinator: view.coordinator !== 0,
      decided,
      trimmed,
      voting,
      isBehind: view.toReplay > 0 || view.isDiverged || (view.behind?.ms ?? 0) > behindMsMax ||
        orderer.laggingGroups()?.has(id) === true ||
        replicas.some(({ home, isHealthy }) => home === id && !isHealthy),
      epoch: { number: view.epoch, acceptors, isSettled: !view.isUnsettled },
      ...view.coordinates !== 0 && {
        leaseHolders,
        sick: sick.filter(({ group = id }) => group === id).map(({ node, symptom }) => ({
          node,
          trouble: symptoms[symptom],
        })),
      },
    };
  }

  async #gather(): Promise<ReadonlyMap<NodeId, Fitness>> {
    const { resolved: { self }, node, services: { context: { peers } } } = this.#options;
    const silent = silentIn(node.wholeView());
    const up = this.#document.nodes.map(({ id }) => id).filter((id) => !silent.includes(id));
    const reports = new Map<NodeId, Fitness>(up.includes(self) ? [[self, this.own()]] : []);
    const others = up.filter((id) => id !== self);
    const replies = await askNodes(peers, fitnessCall, others, null, {
      what: () => "ask a peer",
      options: { timeoutMs },
      onFailure: (error) => error instanceof CarillonError ? null : Promise.reject(error),
    });
    for (const [at, reply] of replies.entries()) if (reply !== null) reports.set(others[at]!, reply);
    return reports;
  }

  /** This node's file tells the host of a node that is down, and has never announced one. */
  #located(document: ClusterDocument, reports: ReadonlyMap<NodeId, Fitness>): ClusterDocument {
    const nodes = document.nodes.map((node) => {
      const listed = this.#options.resolved.listedNodes.find(({ name }) => name === node.name);
      return { ...node, ...reports.get(node.id)?.domains ?? domainsOf(node, listed) };
    });
    return { ...document, nodes };
  }

  get #document(): ClusterDocument {
    const { configStore, resolved: { topology } } = this.#options;
    return configStore?.newest ?? initialDocument(topology, {});
  }
}

function idsOf(document: ClusterDocument, names: string): NodeId[] {
  try {
    return selectedNodes(document, preferringHosts(document, names)).map(({ id }) => id);
  } catch (error) {
    if (!(error instanceof CarillonError)) throw error;
    throw reworded(error, { action: "tell whether nodes may stop", remark: undefined });
  }
}
