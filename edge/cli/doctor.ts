/** carillon doctor: queries every reachable node, and reports problems with their remedies. */
import { CarillonError } from "../../core/errors.ts";
import { nextOf, reworded } from "../../core/reasons.ts";
import type { ClusterStatus } from "../../services/api.ts";
import type { Admin, AdminOptions, CarillonWithAdmin, ClusterConfig, WriteReport } from "../admin/api.ts";
import { relayedReport, reportOf } from "../admin/node_reports.ts";
import { quoted } from "../cluster/document/refusals.ts";
import { type Evidence, nothingMissing } from "../cluster/recovery/evidence.ts";
import { sleep } from "../util/timer.ts";
import { balanceOf } from "./cluster/shards.ts";
import { unmetAt } from "./unmet.ts";
import { type Call, exits } from "./command.ts";
import { peerUrl, timeoutOf, urlsOf, withFewRanges, withNode } from "./connect.ts";
import { backupFindings, backupsIn, storageFindings } from "./doctor/backups.ts";
import { authorityFindings, caExpiriesIn, certificateFindings } from "./doctor/certificates.ts";
import { checkFindings } from "./doctor/check.ts";
import { checklistFindings, storedFindings } from "./doctor/checklist.ts";
import { configurationFindings } from "./doctor/configuration.ts";
import { forDeployment } from "./doctor/deployed.ts";
import { exposureFindings, listenerIn } from "./doctor/exposure.ts";
import { type Finding, findingsOf, type Report } from "./doctor/findings.ts";
import { historyFindings } from "./doctor/history.ts";
import { issuerFindings, issuersIn } from "./doctor/issuers.ts";
import { invitedIn, membershipFindings, stoppedIn, withoutExpected } from "./doctor/membership.ts";
import { memoryFindings } from "./doctor/memory.ts";
import { causesFirst, outageFindings, renewal, withLinksFolded } from "./doctor/outages.ts";
import { queueFindings } from "./doctor/queues.ts";
import { patternFindings } from "./doctor/quota_patterns.ts";
import { regionFindings } from "./doctor/regions.ts";
import { restoringFindings } from "./doctor/restoring.ts";
import { certificateExpiryIn, isDiskFullIn, syncsIn, timeIn } from "./doctor/samples.ts";
import { deploymentOf, setupIn } from "./doctor/setup.ts";
import { shardFindings } from "./doctor/shards.ts";
import { turnoverFindings, turnoversIn } from "./doctor/idempotency.ts";
import { leaseFindings, shareFindings, sharesIn } from "./doctor/shares.ts";
import { statesIn } from "./doctor/states.ts";
import { tenantFindings } from "./doctor/tenants.ts";
import { timeFindings } from "./doctor/time.ts";
import { inferredList, unmetFindings } from "./doctor/unmet.ts";
import { sampledTimes, writerFindings } from "./doctor/writers.ts";
import { nextForTls } from "./failure.ts";
import { isSilence, withOutageAdvice } from "./no_response.ts";
import { authoritiesOf } from "./trust.ts";
import { clusterFindings } from "./doctor/clusters.ts";

/** Timeout for all requests to one node, so that an unresponsive node does not delay the others. */
const nodeMs = 5_000;
/** A node whose connection is refused retries within a second. */
const retryMs = 1_500;

export async function doctor(call: Call): Promise<number> {
  const [status, cluster] = await withFewRanges(
    call,
    async (carillon) =>
      [
        await carillon.status(timeoutOf(call)),
        await withNode(call, ({ admin }) => clusterOf(admin)),
      ] as const,
  ).catch((error: unknown) => Promise.reject(withAdvice(error)));
  const { node: first, nodes } = status;
  const invited = invitedIn(cluster);
  const members = nodes.filter(({ name }) => !invited.includes(name));
  const examined = Promise.all(
    members.map(async ({ name, http }) => {
      const urls = name === first ? urlsOf(call) : http === "" ? [] : [await peerUrl(call, http, nodeMs)];
      return urls.length === 0 ? unanswered(name, "", "") : examine(call, name, urls);
    }),
  );
  const urlFlag = ` --url ${quoted(urlsOf(call)[0])}`;
  const [reports, checked, storage, balance, listed, queues] = await Promise.all([
    examined,
    cluster === null ? [] : withNode(call, ({ admin }) => checkFindings(admin, urlFlag)),
    storageFindings(call, { ...status, nodes: members }, urlFlag),
    cluster === null ? [] : withNode(call, ({ admin }) => balanceOf(call, admin, cluster)),
    withNode(call, ({ admin }) => unmetAt(admin)),
    withNode(call, queueFindings),
  ]);
  const goals = listed ?? inferredList(cluster, reports);
  const evidence = cluster && await evidenceOf(call, cluster, status, reports);
  const deployment = deploymentOf(reports);
  const stopped = stoppedIn(cluster, reports);
  const findings = causesFirst([
    ...evidence === null ? [] : outageFindings(evidence, urlFlag),
    // The survivor of a contested recovery would only exit again, so it gets no advice to start.
    ...findingsOf(reports.map((report) => withoutExpected(report, cluster, stopped)))
      .concat(unmetFindings(goals, call.output.human))
      .filter(({ what }) => !evidence?.missing.contested?.some((name) => what === `node ${name}`)),
    ...checked,
    ...timeFindings(reports),
    ...memoryFindings(reports),
    ...await withNode(
      call,
      (carillon) => tenantFindings(carillon, reports, urlFlag, () => call.clock.mono()),
    ),
    ...shareFindings(reports, urlFlag),
    ...turnoverFindings(reports, urlFlag),
    ...await withNode(call, (carillon) => leaseFindings(carillon, reports, urlFlag)),
    ...queues,
    ...historyFindings(reports),
    ...exposureFindings(reports),
    ...issuerFindings(reports),
    ...clusterFindings(reports),
    ...backupFindings(reports, call.clock.unixMs()),
    ...storage,
    ...certificateFindings(reports, call.clock.unixMs()),
    ...authorityFindings(reports, await authoritiesOf(call, urlsOf(call)), call.clock.unixMs()),
    ...(cluster === null ? [] : [
      ...restoringFindings(cluster, urlFlag),
      ...membershipFindings(cluster, deployment, stopped),
      ...configurationFindings(cluster, status, reports),
      ...regionFindings(cluster, status),
      ...shardFindings(cluster, status, balance),
      ...writerFindings(cluster, reports.flatMap(({ writes }) => writes ?? []), sampledTimes(reports)),
    ]),
    // While nodes are missing, the checklist would only distract.
    ...evidence !== null ? [] : [
      ...checklistFindings(reports, cluster),
      ...await withNode(call, ({ admin }) => patternFindings(admin, urlFlag)),
      ...await withNode(call, (carillon) => storedFindings(carillon, reports)),
    ],
  ]).map((finding) => forDeployment(finding, deployment));
  const { output } = call;
  if (output.format !== "text") await output.json({ findings, unmet: goals.unmet });
  else await show(call, output.human ? withLinksFolded(findings) : findings);
  return findings.some(({ level }) => level === "wrong") ? exits.failed : exits.fine;
}

/** Null if the node is not part of a cluster. */
async function clusterOf(admin: Admin): Promise<ClusterConfig | null> {
  try {
    return await admin.config();
  } catch (error) {
    if (error instanceof CarillonError && error.code === "config") return null;
    throw error;
  }
}

function withAdvice(error: unknown): unknown {
  if (isSilence(error)) return withOutageAdvice(error);
  const isExpired = error instanceof CarillonError && error.facts["tls"] === "expired";
  return isExpired ? reworded(error, renewal("NODE")) : error;
}

/** Null if nothing is amiss. `first`: of the node that was asked. It relays the request to those that only it can reach. */
function evidenceOf(
  call: Call,
  config: ClusterConfig,
  first: ClusterStatus,
  examined: readonly Report[],
): Promise<Evidence | null> {
  return withNode(call, async (node) => {
    const own = reportOf(examined.find(({ name }) => name === first.node)?.status ?? first);
    const others = await Promise.all(
      examined.filter(({ name }) => name !== own.node).map(async ({ name, status }) => {
        if (status !== undefined) return reportOf(status);
        return own.reaches.includes(name)
          ? await relayedReport((request) => node.fetch(request), name, retryMs)
          : null;
      }),
    );
    const reports = [own, ...others.filter((one) => one !== null)];
    const isServed = reports.every(({ groups }) => groups.every(({ coordinator }) => coordinator !== null));
    if (
      isServed && examined.every(({ name }) => reports.every(({ reaches }) => reaches.includes(name))) &&
      !others.includes(null)
    ) return null;
    const missing = await node.admin.recoveryStatus({ timeoutMs: nodeMs }).catch(() => nothingMissing);
    return { config, reports, missing };
  });
}

async function examine(call: Call, name: string, urls: readonly string[]): Promise<Report> {
  try {
    return await withFewRanges(call, (carillon) => ask(call, carillon, name, urls[0]!), urls);
  } catch (error) {
    const report = unanswered(name, urls[0]!, error instanceof Error ? error.message : String(error));
    if (!(error instanceof CarillonError)) return report;
    const remedy = error.facts["tls"] === "expired"
      ? nextOf({ text: "", ...renewal(name) })!
      : nextForTls(error, name);
    return remedy === null ? report : { ...report, remedy };
  }
}

async function ask(call: Call, carillon: CarillonWithAdmin, name: string, url: string): Promise<Report> {
  const { admin } = carillon;
  const end = call.clock.mono() + nodeMs;
  const timeLeft = (): AdminOptions => ({ timeoutMs: Math.max(1, end - call.clock.mono()) });
  const status = await carillon.status({ timeoutMs: nodeMs });
  const { node, durability, nodes, blocked = [], memory, heldLevel, history } = status;
  if (node !== name) return unanswered(name, url, `node ${node} responds at that address`);
  const askedAt = call.clock.unixMs();
  const links = await admin.links(timeLeft());
  const answeredAt = call.clock.unixMs();
  const metrics = await admin.metrics(timeLeft());
  return {
    name,
    url,
    trouble: null,
    notReady: await failedChecks(admin, status, timeLeft()),
    status,
    durability,
    refusals: nodes.flatMap(({ name, refusal }) => refusal === undefined ? [] : [{ name, refusal }]),
    links,
    clockAheadMs: Date.parse(links.at) - (askedAt + answeredAt) / 2,
    // The node read its clock between request and response, and reports whole milliseconds.
    clockErrorMs: (answeredAt - askedAt) / 2 + 1,
    time: timeIn(metrics),
    syncs: syncsIn(metrics),
    diskFull: isDiskFullIn(metrics),
    issuers: issuersIn(metrics),
    backups: backupsIn(metrics),
    listener: listenerIn(metrics),
    certificateExpiresAtMs: certificateExpiryIn(metrics),
    caExpiries: caExpiriesIn(metrics),
    blocked,
    ...memory && { memory },
    ...heldLevel !== undefined && { heldLevel },
    ...history && { history },
    setup: setupIn(metrics),
    states: statesIn(metrics),
    shares: sharesIn(metrics),
    turnovers: turnoversIn(metrics),
    writes: await writesOf(admin, timeLeft()),
    refusalsHaveStopped: await haveRefusalsStopped(call, admin, links.counts?.handshakesRefused ?? 0),
  };
}

/** Null for a token that may not see keys, or a node that sheds load. */
async function writesOf(admin: Admin, options: AdminOptions): Promise<WriteReport | null> {
  try {
    return await admin.writes(options);
  } catch (error) {
    if (error instanceof CarillonError && ["forbidden", "overloaded"].includes(error.code)) {
      return null;
    }
    throw error;
  }
}

/** The count never falls, and every join adds to it: a new node connects before the others have learned its key. */
async function haveRefusalsStopped(call: Call, admin: Admin, refused: number): Promise<boolean> {
  if (refused === 0) return true;
  await sleep(call.clock, retryMs);
  return (await admin.links({ timeoutMs: nodeMs })).counts?.handshakesRefused === refused;
}

/** Returns the failed checks of `/readyz`. Unlike `/v1/cluster`, they also cover replication lag and the journal. */
async function failedChecks(admin: Admin, status: ClusterStatus, options: AdminOptions): Promise<string[]> {
  const { checks } = await admin.readiness(options);
  // A drain has a finding of its own.
  const drained = status.notReadyReasons.find(({ kind }) => kind === "drained");
  return checks.filter(({ ok, reason }) => !ok && reason !== drained?.text).map(({ name, reason }) =>
    `${name}: ${reason}`
  );
}

function unanswered(name: string, url: string, trouble: string): Report {
  return {
    name,
    url,
    trouble,
    notReady: [],
    durability: "",
    links: null,
    clockAheadMs: 0,
    clockErrorMs: 0,
    syncs: null,
    diskFull: false,
  };
}

const marks = { fine: ["green", "✓"], warning: ["yellow", "!"], wrong: ["red", "✗"] } as const;

/** The remedy follows on the next line on a terminal, and in the last column otherwise. */
async function show({ output }: Call, findings: readonly Finding[]): Promise<void> {
  const width = Math.max(...findings.map(({ what }) => what.length));
  for (const { level, what, text, remedy } of findings) {
    const [tone, mark] = marks[level];
    if (output.human) {
      await output.line(`${output.paint(tone, mark)} ${what.padEnd(width)}  ${text}`);
      if (remedy !== null) await output.line(`  ${" ".repeat(width)}  ${output.paint("dim", "→")} ${remedy}`);
    } else await output.line([mark, what, text, ...(remedy === null ? [] : [remedy])].join("\t"));
  }
}
