/** A node asks its peers what they see, for its diagnosis and before each step of a recovery that cannot be undone. */
import type { Millis, NodeId } from "../../../core/ids.ts";
import type { NodeView } from "../../../core/view.ts";
import { silentIn } from "../document/placement.ts";
import { diagnose, type Diagnosis } from "./diagnosis.ts";
import { type Evidence, type NodeReport, planOf } from "./evidence.ts";
import { objectionTo, refusalFor } from "./objections.ts";

/** Peers notice a failure at different times. */
const noticeMs: Millis = 2_500;
const pollMs: Millis = 250;

export interface ReportSource {
  own(): NodeReport;
  /** Null if the peer gives none in time. It tries to contact the `missing` nodes. */
  of(peer: NodeId, missing: readonly NodeId[]): Promise<NodeReport | null>;
  now(): Millis;
}

export interface Inquiry {
  readonly reports: ReportSource;
  readonly view: () => NodeView;
  readonly known: () => Omit<Evidence, "reports">;
  readonly pause: (ms: Millis) => Promise<void>;
}

/** Sends nothing while no node is missing, and opens no further links while every group has a quorum. */
export async function diagnosisAt(inquiry: Inquiry): Promise<Diagnosis> {
  const { reports, view } = inquiry;
  const known = inquiry.known();
  const plan = planOf(known);
  const isWhole = plan === null && known.missing.silent.length === 0 && reports.own().hasLog;
  const contacts = isWhole ? [] : view().peers.filter(({ isIndirect }) => !isIndirect);
  return diagnose(await gather(inquiry, contacts, plan?.lose ?? []));
}

/**
 * Throws CarillonError `bad-request` while a fresh report shows that one of these nodes is not lost. A peer that gives no
 * certain report is asked again, but cannot prevent the recovery.
 */
export async function confirmLost(lost: readonly string[], inquiry: Inquiry): Promise<void> {
  const { reports, view, known, pause } = inquiry;
  if (!known().missing.silent.some((name) => lost.includes(name))) return;
  const start = reports.now();
  for (let unopposedSince = start;; await pause(pollMs)) {
    const evidence = await gather(inquiry, view().peers, lost);
    const objection = objectionTo(lost, evidence);
    const now = reports.now();
    if (objection !== null) {
      if (now >= start + noticeMs) throw refusalFor(objection);
      unopposedSince = now;
    } else if (evidence.isComplete || now >= unopposedSince + noticeMs) return;
  }
}

async function gather(
  { reports, view, known }: Inquiry,
  peers: NodeView["peers"],
  lost: readonly string[],
): Promise<Evidence & { readonly isComplete: boolean }> {
  const silent = silentIn(view());
  const missing = known().config.nodes.filter(({ name }) => lost.includes(name)).map(({ id }) => id);
  const all = await Promise.all(
    peers.filter(({ node }) => !silent.includes(node)).map(({ node }) => reports.of(node, missing)),
  );
  return {
    ...known(),
    reports: [reports.own(), ...all.filter((one) => one !== null)],
    isComplete: all.every((one) => one !== null && !one.isTentative),
  };
}
