/** Turns the nodes' reports into findings: problems and their remedies. */
import type { Blocked, ClusterStatus } from "../../../services/api.ts";
import type { HistoryStatus, MemoryStatus } from "../../../services/api/status.ts";
import type { IssuerStatus, Listener } from "../../access/telemetry.ts";
import type { WriteReport } from "../../admin/api.ts";
import type { LinkReport, LinkStatus } from "../../admin/api.ts";
import { blockedIn, describeBlocked } from "../../health/blocked_text.ts";
import type { BackupStatus } from "../../health/health.ts";
import { exactBytes } from "../../network/link/udp/mtu.ts";
import { shellWord } from "../../util/escape.ts";
import { span } from "../../util/units.ts";
import { startCommand } from "./deployed.ts";
import type { Quantiles } from "./samples.ts";
import { deploymentOf, type Setup } from "./setup.ts";
import type { RecordTurnover } from "./idempotency.ts";
import type { SharedResource } from "./shares.ts";
import { ofStates, type States } from "./states.ts";

export interface Report {
  readonly name: string;
  /** Empty if the configuration has no HTTP address for the node. */
  readonly url: string;
  /** Why the node did not respond; null if it did. */
  readonly trouble: string | null;
  /** What to do about `trouble`, if the node is known to be running. */
  readonly remedy?: string;
  /** The checks of `/readyz` that failed. */
  readonly notReady: readonly string[];
  readonly status?: ClusterStatus;
  readonly durability: string;
  readonly links: Pick<LinkReport, "links" | "counts"> | null;
  /** The node's clock minus ours, exact to ± `clockErrorMs`. */
  readonly clockAheadMs: number;
  readonly clockErrorMs: number;
  readonly time?: { readonly errorMs: number; readonly shiftMs: number };
  /** Latency of journal syncs. */
  readonly syncs: Quantiles | null;
  readonly diskFull: boolean;
  readonly listener?: Listener | null;
  /** In Unix time; null without TLS. */
  readonly certificateExpiresAtMs?: number | null;
  readonly caExpiries?: readonly (readonly [setting: string, atMs: number])[];
  readonly blocked?: readonly Blocked[];
  readonly issuers?: readonly IssuerStatus[];
  readonly backups?: BackupStatus | null;
  readonly setup?: Setup;
  readonly states?: States;
  readonly shares?: readonly SharedResource[];
  readonly turnovers?: readonly RecordTurnover[];
  readonly memory?: MemoryStatus;
  readonly history?: readonly HistoryStatus[];
  readonly writes?: WriteReport | null;
  /** The node has refused no further connection while it was examined. */
  readonly refusalsHaveStopped?: boolean;
  readonly isDrained?: boolean;
  /** It is drained and has stopped, which is no error. */
  readonly isStopped?: boolean;
  readonly heldLevel?: number;
  /** The peers that it refuses because of their release. */
  readonly refusals?: readonly { readonly name: string; readonly refusal: string }[];
}

export interface Finding {
  readonly level: "fine" | "warning" | "wrong";
  readonly what: string;
  readonly text: string;
  /** What to do about it. */
  readonly remedy: string | null;
}

/** The merge waits for the slowest clock. Smaller differences do not matter. */
const clocksApartMs = 50;
const slowSyncMs = 50;
const lossRatioMax = 0.02;
/** Every IPv6 path must carry datagrams of this size, so a smaller MTU means that the path drops them. */
const smallMtuBytes = 1_252;

export function findingsOf(reports: readonly Report[]): Finding[] {
  const answering = reports.filter(({ trouble }) => trouble === null);
  const silent = reports.filter(({ url, trouble }) => url !== "" && trouble !== null).map(({ name }) => name);
  return [
    ...ofReleases(answering),
    ...ofNodes(reports, answering),
    ...ofBlocked(answering),
    ...ofStates(answering),
    ...ofClocks(answering),
    ...ofDisks(answering),
    ...ofLinks(answering),
    ...ofJoins(answering),
    ...ofHandshakes(answering, silent),
  ];
}

function ofNodes(reports: readonly Report[], answering: readonly Report[]): Finding[] {
  const findings = reports.flatMap(({ name, url, trouble, remedy, notReady, isStopped }): Finding[] => {
    if (isStopped) return [];
    const what = `node ${name}`;
    if (url === "") {
      return [
        warning(
          what,
          "cannot be queried: its entry in the configuration has no http address",
          `add http = "http://${name}:4100" to its [[nodes]] entry`,
        ),
      ];
    }
    if (trouble !== null) {
      return [
        wrong(
          what,
          `does not respond at ${url}: ${trouble}`,
          remedy ?? `if it is not running, start it: ${startCommand(name, deploymentOf(reports))}`,
        ),
      ];
    }
    return notReady.map((reason) =>
      wrong(what, `is not ready: ${reason}`, `carillon status --url ${shellWord(url)}`)
    );
  });
  if (findings.length > 0 || reports.some(({ isDrained }) => isDrained)) return findings;
  return [
    fine(
      "nodes",
      answering.length === 1
        ? `${answering[0]!.name} is ready`
        : `all ${answering.length} respond and are ready`,
    ),
  ];
}

function ofReleases(reports: readonly Report[]): Finding[] {
  const byNode = new Map(
    reports.flatMap(({ refusals = [] }) => refusals.map((one) => [one.name, one.refusal])),
  );
  return [...byNode].map(([name, refusal]) =>
    wrong("release", `node ${name} is refused for its release`, refusal)
  );
}

function ofBlocked(reports: readonly Report[]): Finding[] {
  return blockedIn(reports).map((blocked) =>
    wrong(
      "blocked",
      describeBlocked(blocked),
      quorumRemedy(reports, `start or reconnect the acceptors of ${blocked.by.join(", ")}`),
    )
  );
}

/** A node that is refused for its release seems lost. But it has its data, which a recovery would discard. */
export function quorumRemedy(reports: readonly Report[], start: string): string {
  const refused = new Set(reports.flatMap(({ refusals = [] }) => refusals.map(({ name }) => name)));
  return refused.size === 0
    ? `${start}; if they are permanently lost, see: carillon recover`
    : `follow the upgrade steps above first: nodes that are refused for their release (${
      [...refused].join(", ")
    }) are not lost`;
}

function ofClocks(reports: readonly Report[]): Finding[] {
  if (reports.length < 2) return [];
  const ordered = reports.toSorted((a, b) => a.clockAheadMs - b.clockAheadMs);
  const [slow, fast] = [ordered[0]!, ordered.at(-1)!];
  const apartMs = fast.clockAheadMs - slow.clockAheadMs;
  const errorMs = fast.clockErrorMs + slow.clockErrorMs;
  const measured = `measured to ± ${span(errorMs)}`;
  if (apartMs - errorMs <= clocksApartMs) {
    return [fine("clock", `${span(apartMs)} apart at most, ${measured}`)];
  }
  return [
    warning(
      "clock",
      `${fast.name} is ${span(apartMs)} ahead of ${slow.name}, ${measured}`,
      `run a time service such as chrony on ${slow.name} and ${fast.name}`,
    ),
  ];
}

function ofDisks(reports: readonly Report[]): Finding[] {
  const full = reports.filter(({ diskFull }) => diskFull)
    .map(({ name }) =>
      wrong(
        "disk",
        `${name} refuses writes: its disk is full`,
        `free some space on its disk; df -h shows the usage`,
      )
    );
  const timed = reports.flatMap(({ name, syncs }) => syncs === null ? [] : [{ name, ...syncs }]);
  const text = ({ name, p50Ms, p99Ms, count }: (typeof timed)[number]): string =>
    `${name}: fdatasync p50 ≤ ${span(p50Ms)}, p99 ≤ ${span(p99Ms)} (${count} calls)`;
  const slow = timed.filter(({ p99Ms }) => p99Ms > slowSyncMs)
    .map((one) =>
      warning(
        "disk",
        text(one),
        "every write waits for this: use a faster or dedicated disk",
      )
    );
  if (full.length + slow.length > 0) return [...full, ...slow];
  if (timed.length > 0) {
    const worst = timed.reduce((a, b) => b.p99Ms > a.p99Ms ? b : a);
    return [
      fine("disk", timed.length === 1 ? text(worst) : `the slowest of ${timed.length} is ${text(worst)}`),
    ];
  }
  const inMemory = reports.filter(({ durability }) => durability === "memory");
  return inMemory.length > 0 && inMemory.length === reports.length
    ? [fine("disk", "no node writes to its disk (durability memory)")]
    : [];
}

function ofLinks(reports: readonly Report[]): Finding[] {
  const all = reports.flatMap(({ name, links }) =>
    (links?.links ?? []).map((link) => ({ from: name, link }))
  );
  if (all.length === 0) return [];
  const findings = all.flatMap(({ from, link }) => ofLink(from, link));
  const connected = all.filter(({ link }) => link.connected);
  const over = (driver: string): number => connected.filter(({ link }) => link.driver === driver).length;
  const trips = connected.flatMap(({ link }) => link.rttMs ?? []);
  const rtt = trips.length === 0
    ? ""
    : `, round trips ${Math.min(...trips).toFixed(1)} to ${Math.max(...trips).toFixed(1)} ms`;
  const summary = `${connected.length} of ${all.length} connected: ${over("udp")} over UDP, ${
    over("h2")
  } over HTTP/2${rtt}`;
  return [...(connected.length === all.length ? [fine("links", summary)] : []), ...findings];
}

function ofLink(from: string, link: LinkStatus): Finding[] {
  const direction = `${from}→${link.peer}`;
  const { udp, address = "", heardMsAgo = null, lossRatio = null } = link;
  const port = /:(\d+)$/.exec(address)?.[1] ?? address;
  const findings: Finding[] = [];
  if (!link.connected) {
    const silence = heardMsAgo === null ? "never connected" : `last contact ${span(heardMsAgo)} ago`;
    const why = udp?.failure === null || udp?.failure === undefined ? "" : `; over UDP: ${udp.failure}`;
    findings.push(
      wrong(
        `link ${direction}`,
        `no connection to ${address || link.peer}, ${silence}${why}`,
        `if ${link.peer} is running, check that it lists the key of ${from}, and that ${from} can reach its ${
          port === "" ? "link port" : `port ${port}`
        } over TCP and UDP`,
      ),
    );
    // Do not blame the path for packets that a stopped node leaves unanswered.
    return findings;
  }
  if (udp?.state === "failing" && link.driver === "h2") {
    const since = udp.failingMs === null ? "" : `, for ${span(udp.failingMs)} now`;
    findings.push(
      wrong(
        `udp ${direction}`,
        `UDP does not work${since}${
          udp.failure === null ? "" : `: ${udp.failure}`
        }; the link uses HTTP/2 instead`,
        `allow UDP from ${from} to port ${port} of ${link.peer}, and check that its link.driver is not h2`,
      ),
    );
  }
  const small = isNarrow(link);
  const lossy = lossRatio !== null && lossRatio > lossRatioMax;
  if (!small && !lossy) return findings;
  const parts: string[] = [];
  if (lossy) parts.push(`${Math.round(lossRatio! * 100)} % packet loss`);
  if (small) {
    parts.push(
      `datagrams of ${udp!.stuckBytes} bytes are dropped, so it sends at most ${link.mtuBytes}`,
    );
  }
  findings.push(
    warning(
      `udp ${direction}`,
      parts.join("; "),
      small
        ? `set link.mtu = ${link.mtuBytes} in the configuration of ${from} to skip path MTU discovery`
        : null,
    ),
  );
  return findings;
}

/**
 * A connection starts with small datagrams, and falls back to them while its peer is silent. Only a completed MTU
 * search says anything about the path.
 */
function isNarrow({ mtuBytes = null, udp }: LinkStatus): boolean {
  const stuckBytes = udp?.stuckBytes ?? null;
  if (mtuBytes === null || stuckBytes === null) return false;
  return mtuBytes < smallMtuBytes && stuckBytes - mtuBytes <= exactBytes;
}

/**
 * Reports nodes that are known only by a join token. Two keys for one node yield two findings, because one of them
 * belongs to a party that should not have the token.
 */
function ofJoins(reports: readonly Report[]): Finding[] {
  const learned = reports.flatMap(({ name, links }) =>
    (links?.links ?? []).flatMap(({ peer, learnedKey }) =>
      learnedKey ? [{ by: name, peer, key: learnedKey }] : []
    )
  );
  const first = learned.filter((one, index) =>
    learned.findIndex(({ peer, key }) => peer === one.peer && key === one.key) === index
  );
  return first.map(({ peer, key }) => {
    const by = learned.filter((one) => one.peer === peer && one.key === key).map((one) => one.by);
    const text = `${by.join(", ")} ${by.length === 1 ? "has" : "have"} learned its key from its join token`;
    return warning(
      `join ${peer}`,
      text,
      `replace "join" with key = "${key}" in its [[nodes]] entry`,
    );
  });
}

function ofHandshakes(reports: readonly Report[], silent: readonly string[]): Finding[] {
  return reports.flatMap(({ name, links, refusalsHaveStopped }) => {
    const refused = links?.counts?.handshakesRefused ?? 0;
    // Joins cause a few refusals, which do not explain why a node has stopped later.
    const isExplained = ({ connected, peer, heardMsAgo = null }: LinkStatus): boolean =>
      connected || silent.includes(peer) && heardMsAgo !== null;
    if (refused === 0 || refusalsHaveStopped && links!.links.every(isExplained)) return [];
    const text = `${name} has refused ${refused} ${
      refused === 1 ? "connection" : "connections"
    } since its start: the key was not listed, or the handshake was invalid`;
    return [
      warning(
        "keys",
        text,
        `check that [[nodes]] is the same on every node; the standard error of ${name} identifies the peer`,
      ),
    ];
  });
}

export function fine(what: string, text: string): Finding {
  return { level: "fine", what, text, remedy: null };
}

export function warning(what: string, text: string, remedy: string | null): Finding {
  return { level: "warning", what, text, remedy };
}

export function wrong(what: string, text: string, remedy: string): Finding {
  return { level: "wrong", what, text, remedy };
}
