/** Keeps this node's part of the list of unmet goals, and gathers the parts of its peers. That needs no quorum. */
import { CarillonError } from "../../../core/errors.ts";
import type { Millis } from "../../../core/ids.ts";
import { askNodes } from "../../../services/call/peers/ask_nodes.ts";
import { handledCall } from "../../../services/call/peers/operations.ts";
import type { UnmetList } from "../../cluster/document/config_view.ts";
import type { ClusterDocument } from "../../cluster/document/document.ts";
import { silentIn } from "../../cluster/document/placement.ts";
import { isInvited } from "../../cluster/document/refusals.ts";
import type { ReportUnmet, UnmetReason } from "../../cluster/document/unmet.ts";
import { FailingMoves } from "../../cluster/status/failing_moves.ts";
import { derivedGoals, heldUpgrade } from "../../cluster/status/goals.ts";
import { bounded, distinctGoals, mergedGoals, type NodeGoals } from "../../cluster/status/unmet_list.ts";
import { type Aged, UnmetReports } from "../../cluster/status/unmet_reports.ts";
import type { ErasureHealth } from "../../health/health.ts";
import { nameOf } from "../../health/status.ts";
import type { Logs } from "../../state_machine/api.ts";
import { failureLog } from "../../util/failure_log.ts";
import { FailingWrites, type WriteSources } from "./failing_writes.ts";
import { HiddenKeys } from "./hidden_keys.ts";
import { PartitionWatch } from "./partitions.ts";
import { QueueWatch } from "./queue_watch.ts";
import { UnknownPeers } from "./unknown_peers.ts";

export interface UnmetOptions extends WriteSources {
  readonly carillon: Logs;
  readonly document: () => ClusterDocument | null;
  readonly erasure: () => ErasureHealth | null;
  readonly log: (message: string) => void;
}

/** The precision of ages. */
const sampleMs: Millis = 5_000;
const timeoutMs: Millis = 1_500;
/** The time that docs/design/store.md promises. */
const erasureMs: Millis = 30 * 60_000;

const listCall = handledCall<{ readonly version: 2 }, NodeGoals>("unmet.list");

export class Unmet {
  readonly #options: UnmetOptions;
  readonly #mono = (): Millis => this.#options.context.mono();
  readonly #derived = new UnmetReports(this.#mono);
  readonly #reported = new UnmetReports(this.#mono);
  readonly #setDerived = this.#derived.reporter();
  readonly #setOwn = this.#reported.reporter();
  readonly moves: FailingMoves = new FailingMoves(this.#mono);
  readonly unknownPeers: UnknownPeers;
  readonly #partitions: PartitionWatch;
  readonly #queues: QueueWatch;
  readonly #hidden: HiddenKeys;
  readonly #writes: FailingWrites;
  readonly #onFailure: (error: unknown) => void;
  #sampledAt: Millis = -Infinity;
  /** A configuration that had no unmet goals while all nodes were up. */
  #settled: ClusterDocument | null | undefined;

  constructor(options: UnmetOptions) {
    this.#options = options;
    this.#onFailure = failureLog(options.log, "Cannot list the unmet goals");
    this.#partitions = new PartitionWatch({ ...options, onFailure: this.#onFailure });
    this.#queues = new QueueWatch(options.context);
    this.#hidden = new HiddenKeys(options.context);
    this.#writes = new FailingWrites(options);
    this.unknownPeers = new UnknownPeers(options.context.orderer.topology, this.#mono);
    options.context.peers.handle(listCall, () => bounded(this.own()));
  }

  /** Each controller needs one of its own. */
  reporter(): ReportUnmet {
    return this.#reported.reporter();
  }

  /** Call this often, so that goals age while no caller asks for them. */
  poll(): void {
    this.#writes.poll();
    if (this.#mono() < this.#sampledAt + sampleMs) return;
    this.#sampledAt = this.#mono();
    void this.#partitions.pass();
    try {
      this.#sample(false);
    } catch (error) {
      this.#onFailure(error);
    }
  }

  close(): void {
    this.#partitions.close();
  }

  /** What this node knew at its last sample. It is cheap enough for the metrics. */
  sampled(): Aged[] {
    return distinctGoals(this.#lists());
  }

  own(): NodeGoals {
    this.#sample(true);
    return this.#lists();
  }

  async gather(signal?: AbortSignal): Promise<UnmetList> {
    const { context, context: { orderer: { topology, self } }, document, view } = this.#options;
    const members = document()?.nodes.filter((node) => !isInvited(node)) ?? topology.nodes;
    const peers = members.filter(({ id }) => id !== self);
    const down = silentIn(view());
    const up = peers.map(({ id }) => id).filter((id) => !down.includes(id));
    const parts = await askNodes(context.peers, listCall, up, { version: 2 }, {
      what: () => "list the unmet goals",
      options: { timeoutMs, ...signal && { signal } },
      onFailure: (error) => error instanceof CarillonError && !signal?.aborted ? null : Promise.reject(error),
    });
    return {
      ...mergedGoals(this.own(), parts.filter((part) => part !== null)),
      unasked: peers.filter(({ id }) => !parts[up.indexOf(id)]).map(({ name }) => name),
    };
  }

  #lists(): NodeGoals {
    return { derived: this.#derived.list(), reported: this.#reported.list() };
  }

  #sample(isAsked: boolean): void {
    const { context: { orderer: { topology, self }, upgraded: { held } }, erasure } = this.#options;
    const name = nameOf(topology.nodes)(self);
    const [document, view] = [this.#options.document(), this.#options.view()];
    this.#setOwn([
      ...held === null ? [] : [heldUpgrade(held)],
      ...overdueErasure(name, erasure()),
      ...this.#writes.goals(name),
      ...this.moves.goals(name),
      ...this.#partitions.goals(),
      ...this.#queues.pass(view),
      ...this.unknownPeers.goals(name),
      ...this.#hidden.goals(document, view),
    ]);
    const areAllUp = silentIn(view).length === 0 && !("sick" in view);
    // Deriving runs the planner for every shard, which an idle node should not do.
    if (!isAsked && areAllUp && document === this.#settled) return;
    const goals = derivedGoals(topology, document, view, this.#mono());
    this.#settled = areAllUp && goals.length === 0 ? document : undefined;
    this.#setDerived(goals);
  }
}

export const erasureOutlooks: Readonly<Record<ErasureHealth["waitsFor"], string>> = {
  "watches": "interrupted watches have had five minutes to resume, and earlier erasures have ended",
  "history": "no revert holds the history any more",
  "retention": "the changes are older than store.history",
  "data files": "the data files are rewritten, which needs free disk space, and the old files are removed",
  "checkpoints": "the node has written new checkpoints, which needs free disk space",
  "moves": "the moves of these keys have ended",
  "backups or transfers": "no backup or state transfer reads the old files",
  "checkpoints of other nodes":
    "a majority of each group whose log it stores has written two more checkpoints, which takes idle nodes up to 20 minutes",
};

function overdueErasure(node: string, erasure: ErasureHealth | null): UnmetReason[] {
  return erasure === null || erasure.waitsFor === "retention" || erasure.forMs <= erasureMs ? [] : [{
    kind: "erasure-overdue",
    subject: node,
    text: `${node} still stores moved or purged values, which it should have erased within ${
      erasureMs / 60_000
    } minutes`,
    outlook: `the erasure continues when ${erasureOutlooks[erasure.waitsFor]}`,
    ageMs: erasure.forMs,
  }];
}
