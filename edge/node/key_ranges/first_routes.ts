/**
 * A node that began empty has only its file, which may be outdated or wrong. So its first calls for keys wait until it has what
 * the cluster has stored or accepted (docs/design/placement.md#empty-nodes). So do those of a node that has just been
 * upgraded, until `EditedFile` has asked its peers.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { Millis } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import { errorFrom } from "../../../core/reasons.ts";
import { groupName, metaId, type Topology } from "../../../core/topology.ts";
import type { NodeView } from "../../../core/view.ts";
import type { CallOptions, Kv } from "../../../services/api.ts";
import type { Context } from "../../../services/call/context.ts";
import { prolongedOutage } from "../../../services/call/outages.ts";
import { partitionsOf } from "../../../services/call/partitions.ts";
import { askNodes } from "../../../services/call/peers/ask_nodes.ts";
import { type PeerCall, peerCall } from "../../../services/call/peers/operations.ts";
import { digestOf, layoutOf, misrouted } from "../../cluster/document/layout.ts";
import { unfenced } from "../../cluster/store/fences.ts";
import { readLayout, writeLayout } from "../../cluster/store/shared_layout.ts";
import type { ClusterAgent } from "../cluster_agent.ts";
import { mayBeOlder } from "./previous_ranges.ts";

const pollMsMin: Millis = 2;
const pollMsMax: Millis = 50;
/** As long as a command waits for an election. */
const leaderlessMs: Millis = 2_000;
const options: CallOptions = { timeoutMs: 1_000 };
const cause =
  "this node waits for the configuration group, or a peer with the same file, to confirm its key ranges";

/** The version of a stored configuration, or else a digest of the key ranges that a node serves. */
type Routes = number | string;

/** Null if the node cannot tell either. A node that has no reason to doubt its routes registers no handler. */
const routesCall: PeerCall<null, Routes | null> = peerCall(
  "edit.routes",
  async ({ peers, orderer }, _, options) => {
    const handler = peers.handlerOf(routesCall);
    return handler === undefined ? routesOf(orderer.topology) : await handler(null, options);
  },
);

export class FirstRoutes {
  readonly #context: Context;
  /** The store of the configuration group. */
  readonly #kv: Kv;
  readonly #agent: ClusterAgent;
  readonly #view: () => NodeView;
  readonly #startedAt: Millis;
  /** What each waiting request is for, in the order of the calls. */
  readonly #waiting = new Map<number, () => string>();
  readonly #hasRestarted: boolean;
  #isKnown = false;
  /** After a restart, the local replica has no ranges. It may only be behind. */
  #lacksLayout = false;
  #isLearning = false;
  #isAsking = false;

  /** Call before the node serves. `hasRestarted`: it began empty in an earlier run, which ended before the check. */
  constructor(context: Context, kv: Kv, agent: ClusterAgent, view: () => NodeView, hasRestarted: boolean) {
    this.#hasRestarted = hasRestarted;
    this.#context = context;
    this.#kv = kv;
    this.#agent = agent;
    this.#view = view;
    this.#startedAt = context.mono();
    context.peers.handle(
      routesCall,
      async () => await this.checkLocally() ? routesOf(context.orderer.topology) : null,
    );
    partitionsOf(context.orderer.topology).untilKnown = (what, options) =>
      context.requests.ask({ what, options, write: false, cause }, (request) => {
        if (this.#isKnown) return context.requests.settle(request, undefined);
        this.#waiting.set(request, what);
        if (!this.#isLearning) void this.#learn();
      });
  }

  /** Whether the routes are known without asking another node. */
  async checkLocally(): Promise<boolean> {
    if (!this.#isKnown && !this.#context.orderer.isUnreliable(metaId)) await this.#check("local");
    // A new cluster may have crashed before it recorded any ranges. Its nodes then confirm each other.
    return this.#isKnown || this.#lacksLayout;
  }

  async #learn(): Promise<void> {
    const { orderer, after } = this.#context;
    this.#isLearning = true;
    for (let ms = pollMsMin; this.#waiting.size > 0; ms = Math.min(1.2 * ms, pollMsMax)) {
      try {
        if (!orderer.isUnreliable(metaId)) await this.#check("local");
        else if (orderer.coordinatorOf(metaId) !== 0) await this.#check("linearizable");
        const needsPeer = this.#lacksLayout ||
          orderer.isUnreliable(metaId) && orderer.coordinatorOf(metaId) === 0;
        if (needsPeer && !this.#isKnown && !this.#isAsking) this.#askPeers().catch(this.#onFailure);
      } catch (error) {
        this.#onFailure(error);
      }
      this.#endFutileWaits();
      if (this.#waiting.size > 0) await new Promise<void>((resolve) => after(ms, resolve));
    }
    this.#isLearning = false;
  }

  /** If the file differs from the accepted ranges, `EditedFile` will hold the keys in question, or stop the node. */
  async #check(consistency: "local" | "linearizable"): Promise<void> {
    const { orderer, orderer: { topology }, upgraded } = this.#context;
    if (topology.edit?.isUnknown) return;
    const shared = await readLayout(this.#kv, { ...options, consistency });
    if (!await this.#adopt()) return;
    if ("version" in topology) return this.#open();
    const owners = layoutOf(topology).groups.map(({ id, name, keys }) => ({ id, name, keys }));
    this.#lacksLayout = shared === null && this.#hasRestarted && orderer.coordinatorOf(metaId) === 0;
    if (this.#lacksLayout) return;
    if (shared === null) {
      // `EditedFile` will record these.
      if (topology.edit === undefined && await this.#agent.editedFile?.previous.find(this.#kv, options)) {
        return;
      }
      // The first files of a cluster may differ too, and only one of them can be recorded.
      const mayRecord = topology.edit === undefined && orderer.coordinatorOf(metaId) !== 0;
      const layout = { groups: owners, isChecked: false, formerRoles: {} };
      const isRecorded = !mayRecord || await writeLayout(this.#kv, layout, null, options)
        .catch((error: CarillonError) => error.code === "disk-full" || Promise.reject(error));
      if (isRecorded) this.#open();
      return;
    }
    const isUnfenced = unfenced(shared.fences ?? [], owners).some(({ target }) => target !== undefined) &&
      await upgraded.supports(6, options);
    const differs = misrouted(shared.groups, owners).length > 0;
    MARK: mark?.("empty node: its file differs from the accepted ranges", differs);
    if (!differs && !isUnfenced) this.#open();
  }

  /** A region must serve without the configuration group, so a peer that routes in the same way will do. */
  async #askPeers(): Promise<void> {
    const { orderer, peers } = this.#context;
    const what = (): string => "ask for the key ranges";
    this.#isAsking = true;
    const theirs = await askNodes(peers, routesCall, orderer.heardNodes(), null, {
      what,
      options,
      onFailure: async (error, node) => {
        const older = mayBeOlder(this.#context, error) && await this.#agent.reports.ownersAt(node);
        return older ? digestOf(older) : null;
      },
    });
    const version = Math.max(0, ...theirs.filter((routes) => typeof routes === "number"));
    if (version > 0) await this.#adopt();
    this.#isAsking = false;
    if (orderer.topology.edit?.isUnknown) return;
    const own = routesOf(orderer.topology);
    const ranges = digestOf(layoutOf(orderer.topology).groups);
    if (version > 0 ? typeof own !== "number" || own < version : !theirs.includes(ranges)) return;
    MARK: mark?.("empty node: a peer confirms its routes");
    this.#open();
  }

  /** False if the local replica has a configuration that the node cannot adopt yet. */
  #adopt(): Promise<boolean> {
    return Promise.all([...this.#context.adopters].map((adopt) => adopt())).then(() => true, () => false);
  }

  #open(): void {
    const { orderer, requests, after } = this.#context;
    if (this.#isKnown) return;
    this.#isKnown = true;
    for (const request of this.#waiting.keys()) requests.settle(request, undefined);
    this.#waiting.clear();
    // Until then a new call takes the same steps as those that have waited, and so cannot overtake them.
    after(0, () => partitionsOf(orderer.topology).untilKnown = null);
  }

  #endFutileWaits(): void {
    const { requests } = this.#context;
    for (const [request, what] of this.#waiting) {
      const error = requests.has(request) && this.#outage(what);
      if (error) requests.fail(request, error);
      if (error !== null) this.#waiting.delete(request);
    }
  }

  /** If none of this node's groups has a coordinator, the call fails as it would have after the wait. */
  #outage(what: () => string): CarillonError | null {
    const { orderer, mono } = this.#context;
    if (mono() < this.#startedAt + leaderlessMs) return null;
    const { groups } = this.#view();
    if (groups.some(({ coordinator }) => coordinator !== 0)) return null;
    const id = groups.find(({ group }) => group !== metaId)?.group ?? metaId;
    const toStart = orderer.nodesToStart();
    return prolongedOutage(orderer, id, what()) ?? errorFrom("no-quorum", {
      kind: toStart === null ? "no-quorum" : "unconfirmed",
      action: what(),
      text: `group ${groupName(orderer.topology, id)} has no coordinator: ${
        toStart ?? "too few of its acceptors can be reached"
      }`,
    }, { retryable: true, retryAfterMs: 100 });
  }

  readonly #onFailure = (error: unknown): void => {
    if (!(error instanceof CarillonError)) this.#context.orderer.report(error);
  };
}

function routesOf(topology: Topology & { readonly version?: number }): Routes {
  return topology.version ?? digestOf(layoutOf(topology).groups);
}
