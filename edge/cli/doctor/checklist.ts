/**
 * The checks of docs/operating/checklist.md that concern choices and not failures. They only warn, since a trial or a cache may
 * rightly choose otherwise. A check for which no node has the facts has no finding.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { CarillonWithAdmin, ClusterConfig, CredentialList } from "../../admin/api.ts";
import { quoted } from "../../cluster/document/refusals.ts";
import { isPlaced } from "../../cluster/regions/owner.ts";
import { partitionsAmong } from "../../state_machine/status.ts";
import { count } from "../../util/units.ts";
import { openFiles } from "../deploy/platform.ts";
import { type Finding, fine, type Report, warning } from "./findings.ts";

const what = "checklist";
const timeoutMs = 2_000;
const namesMax = 5;
const logsMax = 10_000;
/** As in the alert for a filling disk. */
export const freeShareMin = 0.2;
const unscrapedSecondsMax = 300;

interface NodeCheck {
  /** Undefined if the node cannot tell, or the check does not apply. */
  readonly passes: (report: Report) => boolean | undefined;
  readonly passed: string;
  /** The names of the nodes follow. */
  readonly failed: string;
  readonly remedy: string;
}

const nodeChecks: readonly NodeCheck[] = [{
  passes: ({ durability }) => durability === "sync",
  passed: "writes are synced",
  failed: "writes are acknowledged without a sync at",
  remedy: 'unless a power failure may lose them, set durability.ack = "sync"',
}, {
  passes: ({ setup }) => ifKnown(setup?.isVolatile, (is) => !is),
  passed: "the data is on volumes",
  failed: "the data directory is in memory, or is deleted with its container, at",
  remedy: "put node.data on a persistent volume",
}, {
  passes: ({ setup }) => ifKnown(setup?.freeShare, (share) => share >= freeShareMin),
  passed: "the disks have room",
  failed: `less than ${100 * freeShareMin} % of the disk is free at`,
  remedy: "add space, delete keys, trim logs or shorten store.history",
}, {
  passes: ({ setup }) => ifKnown(setup?.openFilesMax, (limit) => limit >= openFiles),
  passed: "the open-file limit is high",
  failed: `the open-file limit is below ${openFiles} at`,
  remedy:
    "each connection needs a file: raise LimitNOFILE= of systemd, --ulimit nofile of Docker, or ulimit -n",
}, {
  passes: ({ backups }) => Boolean(backups),
  passed: "backups are scheduled",
  failed: "no backups are scheduled at",
  remedy: "set backup.to; see docs/operating/backup.md#scheduled-backups",
}, {
  passes: ({ setup }) => setup?.encryptsBackups,
  passed: "backups are encrypted",
  failed: "backups are not encrypted at",
  remedy: "set backup.recipients; see docs/operating/backup.md#encryption",
}, {
  passes: ({ history, status }) =>
    status?.merge === "rr" ? undefined : ifKnown(history?.[0], ({ keepMs }) => keepMs !== undefined),
  passed: "the history lasts for a set time",
  failed: "the history is bounded only by its size, so it may be too short to undo a mistake, at",
  remedy: 'set store.history, such as to "24h"; deleted values then stay readable for that long',
}, {
  passes: ({ setup, status }) =>
    (status?.upMs ?? 0) < unscrapedSecondsMax * 1_000
      ? undefined
      : ifKnown(setup?.unscrapedSeconds, (seconds) => seconds < unscrapedSecondsMax),
  passed: "the metrics are scraped",
  failed: `nothing has scraped /metrics for ${unscrapedSecondsMax / 60} minutes at`,
  remedy: "run Prometheus with the generated alerts; see docs/operating/monitoring.md",
}];

export function checklistFindings(reports: readonly Report[], cluster: ClusterConfig | null): Finding[] {
  const answering = reports.filter(({ trouble }) => trouble === null);
  return [
    ...cluster === null
      ? []
      : [...ofAcceptors(cluster), ...ofMachines(cluster, answering), ...ofTogether(cluster)],
    ...nodeChecks.flatMap(({ passes, passed, failed, remedy }) => {
      const failing = answering.filter((report) => passes(report) === false);
      if (failing.length > 0) return warning(what, `${failed} ${namesOf(failing)}`, remedy);
      return answering.some(passes) ? fine(what, passed) : [];
    }),
  ];
}

/** The checks of stored data. They need the right `admin`, without which the list of logs would be incomplete. */
export async function storedFindings(
  carillon: CarillonWithAdmin,
  reports: readonly Report[],
): Promise<Finding[]> {
  const findings: Finding[] = [];
  let unchecked = "tokens and logs";
  try {
    const credentials = await carillon.admin.credentials({ local: true, timeoutMs });
    if (reports.some(({ listener }) => listener?.token)) findings.push(...ofTokens(credentials));
    unchecked = "logs";
    findings.push(...await ofLogs(carillon));
  } catch (error) {
    if (!(error instanceof CarillonError)) throw error;
    const why = error.code === "forbidden"
      ? "that needs the right admin"
      : `the request has failed (${error.code})`;
    findings.push(warning(what, `${unchecked} are unchecked: ${why}`, null));
  }
  return findings;
}

/** Fewer than three have a finding of their own, and a policy chooses those of its groups. */
function ofAcceptors(cluster: ClusterConfig): Finding[] {
  if (cluster.nodes.length === 1) {
    return [
      warning(
        what,
        "the cluster has one node, so it survives no failure",
        "add two machines: carillon nodes invite --help",
      ),
    ];
  }
  return cluster.groups.flatMap(({ name, acceptors: { length }, q1, q2 }) =>
    length < 4 || length % 2 === 1 || q1 !== q2 || isPlaced(cluster, name) ? [] : warning(
      what,
      `group ${name} has ${length} acceptors, which survive no more failures than ${length - 1}`,
      "choose three or five: carillon groups set --help",
    )
  );
}

function ofMachines({ nodes }: ClusterConfig, reports: readonly Report[]): Finding[] {
  const known = reports.filter(({ setup }) => setup?.machine !== undefined);
  const hostOf = ({ name }: Report): string => nodes.find((node) => node.name === name)?.host ?? name;
  const undeclared = [...Map.groupBy(known, ({ setup }) => setup!.machine).values()]
    .filter((sharing) => new Set(sharing.map(hostOf)).size > 1);
  if (undeclared.length === 0) {
    return known.length < 2 ? [] : [fine(what, "no machine counts as several hosts")];
  }
  return undeclared.map((sharing) =>
    warning(
      what,
      `${namesOf(sharing)} run on one machine, but count as several hosts`,
      "use separate machines, or give them the same node.host",
    )
  );
}

function ofTogether({ regions = [] }: ClusterConfig): Finding[] {
  return regions.filter(({ policy }) => policy?.shards !== undefined && !policy.together?.length).map((
    { name },
  ) =>
    warning(
      what,
      `region ${name} has shards but no "together", so related keys may be divided between shards`,
      `if it has tenants, name their prefixes: carillon regions set ${quoted(name)} --together ${
        quoted(`${name}/tenants/*/`)
      }`,
    )
  );
}

function ofTokens({ credentials, configured }: CredentialList): Finding[] {
  const all = [...credentials, ...configured];
  const admins = all.filter(({ grants }) =>
    grants.some((grant) => grant.kind === "cluster" && grant.rights.includes("admin"))
  );
  const hasScoped = all.some((one) =>
    !admins.includes(one) && one.grants.some(({ kind }) => kind !== "cluster")
  );
  const lacking = [...hasScoped ? [] : ["applications"], ...admins.length > 0 ? [] : ["operators"]];
  return [
    lacking.length === 0
      ? fine(what, "applications and operators have tokens of their own")
      : warning(what, `${lacking.join(" and ")} have no tokens of their own`, "carillon token create --help"),
  ];
}

async function ofLogs(carillon: CarillonWithAdmin): Promise<Finding[]> {
  const logs = await carillon.logs({ limit: logsMax, timeoutMs });
  // The replicas of a state machine trim these, and refuse to start if they have a retention.
  const managed = new Set(
    partitionsAmong(logs.map(({ name }) => name)).flatMap((
      name,
    ) => [`${name}/commands`, `${name}/snapshots`]),
  );
  const growing = logs.filter(({ name, retention, first }) =>
    retention === undefined && first === 0 && !managed.has(name)
  );
  const among = logs.length < logsMax ? "" : ` among the first ${logsMax}`;
  if (growing.length === 0) {
    return logs.length === 0 ? [] : [fine(what, `every log${among} has a retention, or is trimmed`)];
  }
  return [warning(
    what,
    `neither a retention nor a trim bounds ${count(growing.length, "log")}${among}: ${
      namesOf(growing.toSorted((a, b) => b.bytes - a.bytes))
    }`,
    "carillon log retain --help",
  )];
}

function ifKnown<T>(value: T | undefined, passes: (value: T) => boolean): boolean | undefined {
  return value === undefined ? undefined : passes(value);
}

function namesOf(all: readonly { readonly name: string }[]): string {
  const names = all.slice(0, namesMax).map(({ name }) => name).join(", ");
  return all.length <= namesMax ? names : `${names} and ${all.length - namesMax} more`;
}
