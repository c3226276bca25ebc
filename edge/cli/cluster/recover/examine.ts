/** Collects the evidence for `recover`. This machine may reach nodes that the asked one cannot, so it asks those itself. */
import { CarillonError } from "../../../../core/errors.ts";
import type { CarillonWithAdmin, ClusterConfig, RecoveryStatus } from "../../../admin/api.ts";
import { relayedReport, reportOf } from "../../../admin/node_reports.ts";
import { type Evidence, type NodeReport, planOf } from "../../../cluster/recovery/evidence.ts";
import { type Objection, objectionTo } from "../../../cluster/recovery/objections.ts";
import { sleep } from "../../../util/timer.ts";
import type { Call } from "../../command.ts";
import { peerUrl, timeoutOf, withFewRanges } from "../../connect.ts";

/** How long a silent node gets to respond to this command, and then to connect to the cluster. */
const askMs = 2_000;
const connectMs = 3_000;
/** By then, a node has noticed that it is cut off. */
const noticeMs = 8_000;
const pollMs = 500;

export interface Examination extends Evidence {
  readonly missing: RecoveryStatus;
  /** The silent nodes that have responded to this command. */
  readonly running: readonly string[];
  readonly objection: Objection | null;
}

/** Looks again while the nodes contradict each other, as they do just after a failure or a start. `named`: by `--lose`. */
export async function examine(
  call: Call,
  node: CarillonWithAdmin,
  config: ClusterConfig,
  named: readonly string[],
): Promise<Examination> {
  const end = call.clock.mono() + noticeMs;
  const seen = new Set<string>();
  for (;;) {
    const evidence = await gather(call, node, config);
    const { silent } = evidence.missing;
    const running = silent.filter((name) => evidence.reports.some((report) => report.node === name));
    const lost = [...named, ...planOf(evidence)?.lose ?? []];
    const stopped = silent.find((name) => lost.includes(name) && seen.has(name) && !running.includes(name));
    const objection = objectionTo(lost, evidence) ??
      (stopped === undefined ? null : stoppedResponding(stopped));
    // A node that has just started is silent until its links are up, and a recovery would remove it.
    const isStarting = running.some((name) => !seen.has(name));
    // Waiting for the silent nodes takes seconds, in which one of them may have connected.
    const now = silent.length === 0 ? evidence.missing : await node.admin.recoveryStatus(timeoutOf(call));
    const hasReturned = silent.some((name) => !now.silent.includes(name));
    if (!isStarting && (objection === null && !hasReturned || call.clock.mono() >= end)) {
      return { ...evidence, running, objection };
    }
    for (const name of running) seen.add(name);
    await sleep(call.clock, isStarting ? connectMs : pollMs);
  }
}

async function gather(
  call: Call,
  node: CarillonWithAdmin,
  config: ClusterConfig,
): Promise<Omit<Examination, "running" | "objection">> {
  const missing = await node.admin.recoveryStatus(timeoutOf(call));
  const own = reportOf(await node.status(timeoutOf(call)));
  const others = await Promise.all(
    config.nodes.filter(({ name }) => name !== own.node).map(async ({ name, http }) => {
      if (missing.silent.includes(name)) return await directReport(call, config, name, http);
      if (!own.reaches.includes(name)) return null;
      return await relayedReport((request) => node.fetch(request), name, askMs) ??
        await directReport(call, config, name, http);
    }),
  );
  return { config, missing, reports: [own, ...others.filter((one) => one !== null)] };
}

/** Null if that node does not respond there. */
async function directReport(
  call: Call,
  { cluster }: ClusterConfig,
  name: string,
  http: string,
): Promise<NodeReport | null> {
  if (http === "") return null;
  try {
    const url = await peerUrl(call, http, askMs);
    const status = await withFewRanges(call, (node) => node.status({ timeoutMs: askMs }), [url]);
    return status.node === name && status.cluster === cluster ? reportOf(status) : null;
  } catch (error) {
    if (error instanceof CarillonError) return null;
    throw error;
  }
}

/** Only this command's request may have failed. */
function stoppedResponding(node: string): Objection {
  return {
    kind: "stopped-responding",
    subject: node,
    nodes: [node],
    text: `${node} was running a moment ago, and has stopped responding`,
    advice: "Repeat the command in a few seconds",
  };
}
