/** Exchanges the reports from which a node diagnoses a loss. They need a link, but no quorum. */
import { CarillonError } from "../../../core/errors.ts";
import type { Millis, NodeId } from "../../../core/ids.ts";
import type { ClusterStatus } from "../../../services/api.ts";
import type { Context } from "../../../services/call/context.ts";
import { handledCall } from "../../../services/call/peers/operations.ts";
import { reportOf } from "../../admin/node_reports.ts";
import type { NodeReport } from "../../cluster/recovery/evidence.ts";
import type { ReportSource } from "../../cluster/recovery/inquiry.ts";
import type { RunningNode } from "../start_node.ts";

export interface Reporter {
  readonly status: () => ClusterStatus;
}

const timeoutMs: Millis = 1_000;
/** How long a new link may take, and for how long after a survey the node certainly keeps trying. */
const connectMs: Millis = 1_500;
const dialsMs: Millis = 5_000;

const reportCall = handledCall<readonly NodeId[], NodeReport | null>("recovery.report", null);

export class PeerReports implements ReportSource {
  readonly #context: Context;
  readonly #node: RunningNode;
  readonly #reporter: Reporter;
  readonly #dialled = new Map<NodeId, { readonly since: Millis; readonly until: Millis }>();

  constructor(context: Context, node: RunningNode, reporter: Reporter) {
    this.#context = context;
    this.#node = node;
    this.#reporter = reporter;
    context.peers.handle(reportCall, (missing) => this.about(missing));
  }

  now(): Millis {
    return this.#context.mono();
  }

  own(): NodeReport {
    const status = this.#reporter.status();
    const isUnrecorded = this.#node.membership?.isUnrecorded === true;
    return { ...reportOf(status), file: { nodes: status.nodes.map(({ name }) => name), isUnrecorded } };
  }

  /** This node may know of the `missing` ones only through the peer that asks, so it contacts them itself. */
  about(missing: readonly NodeId[]): NodeReport {
    const now = this.now();
    const peers = this.#node.view().peers.filter(({ node }) => missing.includes(node));
    for (const { node } of peers) {
      const earlier = this.#dialled.get(node);
      this.#dialled.set(node, {
        since: earlier && now < earlier.until ? earlier.since : now,
        until: now + dialsMs,
      });
    }
    // The survey fails only if this node stops.
    if (peers.length > 0) this.#node.survey(missing).catch(() => {});
    const isTentative = peers.some(({ node, isIndirect }) =>
      isIndirect && now < this.#dialled.get(node)!.since + connectMs
    );
    return { ...this.own(), isTentative };
  }

  async of(node: NodeId, missing: readonly NodeId[]): Promise<NodeReport | null> {
    const { peers } = this.#context;
    try {
      return await peers.call(reportCall, [], missing, {
        what: () => "ask a peer",
        options: { timeoutMs },
        node,
      });
    } catch (error) {
      if (!(error instanceof CarillonError)) throw error;
      return null;
    }
  }
}
