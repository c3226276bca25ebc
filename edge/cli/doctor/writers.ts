/** Findings about keys that are mostly written from another region than the one that orders them. */
import { covers } from "../../../core/key_ranges.ts";
import { sampleWindowMs } from "../../access/key_samples.ts";
import type { ClusterConfig, GroupConfig, PrefixWrites, WriteReport } from "../../admin/api.ts";
import { prefixRange } from "../../cluster/document/prefixes.ts";
import { quote, quoted } from "../../cluster/document/refusals.ts";
import { regionOfGroup } from "../../cluster/regions/owner.ts";
import { layoutOf } from "../../cluster/regions/view.ts";
import { type Finding, type Report, warning } from "./findings.ts";

const shareMin = 0.8;
/** Samples are compared only if they cover nearly the same time. */
const sampledShareMin = 0.8;
/** Fewer samples could be chance. */
const samplesMin = 20;
/** Fewer writes are not worth a move. */
const writesMin = 80;
/** A prefix is named instead of those below it if there are more of them. */
const partsMax = 4;
const findingsMax = 10;

interface Writes extends PrefixWrites {
  /** Where they entered the cluster. */
  readonly region: string;
}

/** Keys of which one region writes most. */
interface Dominated {
  readonly prefix: string;
  readonly region: string;
  readonly writes: number;
  readonly share: number;
}

/** For how long each node has sampled its writes. A restart empties the sample. */
export function sampledTimes(
  reports: readonly Pick<Report, "name" | "status" | "writes">[],
): ReadonlyMap<string, number> {
  return new Map(
    reports.map((
      { name, status, writes },
    ) => [name, status && writes ? Math.min(status.upMs, sampleWindowMs) : 0]),
  );
}

export function writerFindings(
  cluster: ClusterConfig,
  reports: readonly WriteReport[],
  sampledMs: ReadonlyMap<string, number> = new Map(),
): Finding[] {
  const times = cluster.nodes.flatMap(({ name, region }) =>
    sampledMs.has(name) ? { region, ms: sampledMs.get(name)! } : []
  );
  // A region only seems to write most if a node elsewhere has lost its sample, or could not be asked.
  const isComparable = (region: string): boolean => {
    const longestMs = Math.max(0, ...times.filter((one) => one.region === region).map(({ ms }) => ms));
    return times.every((one) => one.region === region || one.ms >= sampledShareMin * longestMs);
  };
  const all = reports.flatMap(({ node, prefixes }) => {
    const region = cluster.nodes.find(({ name }) => name === node)?.region;
    return region === undefined ? [] : prefixes.map((writes) => ({ ...writes, region }));
  });
  // Global data belongs to no region, so it should not move to its writers.
  return cluster.groups.filter(({ name }) => name !== cluster.global?.group).flatMap((group) =>
    ofGroup(cluster, group, all.filter((one) => one.group === group.name))
  )
    .filter(({ region }) => isComparable(region))
    .sort((a, b) => b.writes - a.writes).slice(0, findingsMax).map(({ finding }) => finding);
}

function ofGroup(
  cluster: ClusterConfig,
  group: GroupConfig,
  writes: readonly Writes[],
): { readonly finding: Finding; readonly writes: number; readonly region: string }[] {
  const { nodes } = cluster;
  const owner = regionOfGroup(cluster, group.name);
  const home = owner?.name ?? layoutOf(cluster, group).home;
  const whole = dominated("", writes);
  const near = group.acceptors.filter((name) =>
    nodes.some((node) => node.name === name && node.region === whole?.region)
  );
  if (whole !== null && whole.region !== home && owner === undefined && near.length > 0) {
    const acceptors = [...new Set([...near, ...group.acceptors])];
    const text = `is coordinated in ${home}, but ${percent(whole)} of its writes come from ${whole.region}`;
    const finding = warning(
      `group ${group.name}`,
      text,
      `carillon groups set ${group.name} --acceptors ${acceptors.join()}`,
    );
    return [{ finding, writes: whole.writes, region: whole.region }];
  }
  if (cluster.merge !== "ts") return [];
  const found = search(group, home, "", writes).map((keys) => ({
    finding: warning(
      "keys",
      `${percent(keys)} of the writes to ${
        quote(keys.prefix)
      } come from ${keys.region}, but group ${group.name} orders them in ${home}`,
      moveCommand(cluster, keys),
    ),
    writes: keys.writes,
    region: keys.region,
  }));
  if (found.length > 0 || whole === null || whole.region === home) return found;
  const text = `is coordinated in ${home}, but ${percent(whole)} of its writes come from ${whole.region}`;
  const remedy =
    `give these keys a prefix of that region, or move their range there: carillon keys move --help`;
  return [{
    finding: warning(`group ${group.name}`, text, remedy),
    writes: whole.writes,
    region: whole.region,
  }];
}

/** The prefixes at or below `prefix` to move. They are as specific as the sample allows, so that few other keys move. */
function search(group: GroupConfig, home: string, prefix: string, writes: readonly Writes[]): Dominated[] {
  if (isTooFew(writes)) return [];
  const below = new Map<string, Writes[]>();
  for (const one of writes) {
    const segment = /^[^/:]*[/:]/.exec(one.prefix.slice(prefix.length))?.[0];
    if (segment === undefined) continue;
    if (!below.has(segment)) below.set(segment, []);
    below.get(segment)!.push(one);
  }
  const parts = [...below].flatMap(([segment, some]) => search(group, home, prefix + segment, some));
  const whole = dominated(prefix, writes);
  const isMovable = prefix !== "" && covers(group.keys, prefixRange(prefix));
  if (whole === null || whole.region === home || !isMovable) return parts;
  const isMixed = [...below.values()].some((some) =>
    (dominated(prefix, some) ?? whole).region !== whole.region
  );
  const isCovered = parts.length <= partsMax && sum(parts, "writes") >= shareMin * whole.writes;
  return isMixed || isCovered ? parts : [whole];
}

function dominated(prefix: string, writes: readonly Writes[]): Dominated | null {
  if (isTooFew(writes)) return null;
  const byRegion = new Map<string, number>();
  for (const one of writes) byRegion.set(one.region, (byRegion.get(one.region) ?? 0) + one.writes);
  const [region, most] = [...byRegion].reduce((a, b) => b[1] > a[1] ? b : a);
  const share = most / sum(writes, "writes");
  return share < shareMin ? null : { prefix, region, writes: most, share };
}

function isTooFew(writes: readonly Writes[]): boolean {
  return sum(writes, "samples") < samplesMin || sum(writes, "writes") < writesMin;
}

function moveCommand({ regions = [], groups }: ClusterConfig, { region, prefix }: Dominated): string {
  const { policy = null, groups: [first] = [] } = regions.find(({ name }) => name === region) ?? {};
  const isShadowed = policy?.group !== region && groups.some(({ name }) => name === region);
  const target = policy === null || isShadowed ? first : region;
  // A word that begins with a dash would be taken for a flag.
  const flag = `--prefix${prefix.startsWith("-") ? "=" : " "}${quoted(prefix)}`;
  return target === undefined
    ? `carillon regions add ${quoted(region)} ${flag}`
    : `carillon keys move ${quoted(target)} ${flag}`;
}

function sum<Field extends string>(items: readonly Readonly<Record<Field, number>>[], field: Field): number {
  return items.reduce((total, item) => total + item[field], 0);
}

function percent({ share }: Dominated): string {
  return `${Math.round(100 * share)} %`;
}
