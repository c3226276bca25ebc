/** Samples the metrics that the page shows, and computes their rates. */
import { kvOperations } from "../../../services/operations/kv.ts";
import { isBackupOverdue } from "../../health/backup_age.ts";
import { type Responses, useRounds } from "./rounds.ts";

type Labels = Readonly<Record<string, string>>;

export interface Series {
  readonly labels: Labels;
  readonly value: number;
}

export interface Sample {
  readonly atMs: number;
  /** By the name of the metric. */
  readonly series: ReadonlyMap<string, readonly Series[]>;
}

/** Two samples per node, to compute rates. */
export type Samples = Responses<Sample>;
export type Pair = readonly [older: Sample | null, newer: Sample];

const used =
  /^(carillon_(?:apply_commands_total|journal_sync_duration_seconds_(?:sum|count)|disk_full|backup_\w+|link_(?:rtt_seconds|suspected|connected|loss_ratio)|http_request_duration_seconds_bucket))(?:\{(.*)\})? (\S+)$/gm;
const requests = "carillon_http_request_duration_seconds_bucket";
/** A write of one key is a request to the key's path, or to the path of its verb. */
const kvRoutes = Object.values(kvOperations).flatMap(({ verb }) => verb === undefined ? [] : `/v1/${verb}`);
/** Prefixes. Other routes administer the cluster, wait on purpose, or are counted by their parts. */
const writeRoutes = ["/v1/kv/", ...kvRoutes, "/v1/txn", "/v1/multicast", "/v1/logs/{log}/records"];

export function useSamples(nodes: readonly string[]): Samples {
  return useRounds(nodes, "/metrics", sampleIn);
}

export function sampleIn(text: string, atMs: number = performance.now()): Sample {
  const series = new Map<string, Series[]>();
  for (const [, name, list = "", value] of text.matchAll(used)) {
    const labels = Object.fromEntries(
      Array.from(list.matchAll(/(\w+)="((?:[^"\\]|\\.)*)"/g), ([, label, quoted]) => [label, quoted]),
    );
    if (!series.has(name!)) series.set(name!, []);
    series.get(name!)!.push({ labels, value: Number(value) });
  }
  return { atMs, series };
}

export function seriesOf({ series }: Sample, name: string): readonly Series[] {
  return series.get(name) ?? [];
}

type Test = (labels: Labels) => boolean;

/** The sum of a metric over all its labels, or over those that pass the test. */
export function sum(sample: Sample, name: string, test: Test = () => true): number {
  return seriesOf(sample, name).reduce((total, { labels, value }) => test(labels) ? total + value : total, 0);
}

/** A counter's increase per second; null before the second sample and after a restart of the node. */
export function rate([older, newer]: Pair, name: string, test?: Test): number | null {
  if (older === null) return null;
  const grown = sum(newer, name, test) - sum(older, name, test);
  return grown < 0 ? null : grown * 1_000 / (newer.atMs - older.atMs);
}

/** The highest apply rate among the nodes that replicate the group; null if none of them has been sampled twice. */
export function commandRate(samples: Samples, group: string): number | null {
  const name = "carillon_apply_commands_total";
  const isOwn: Test = (labels) => labels["group"] === group;
  const rates = [...samples.values()]
    .filter(([older]) => older !== null && seriesOf(older, name).some(({ labels }) => isOwn(labels)))
    .flatMap((pair) => rate(pair, name, isOwn) ?? []);
  return rates.length === 0 ? null : Math.max(...rates);
}

export interface Backups {
  /** The age of the newest complete backup; null if there is none. */
  readonly ageMs: number | null;
  readonly isOverdue: boolean;
}

/** Null if none of the sampled nodes has a schedule. */
export function backupsOf(samples: Samples, nowMs: number): Backups | null {
  const highest = (name: string): number =>
    Math.max(0, ...Array.from(samples.values(), ([, newer]) => sum(newer, `carillon_backup_${name}`)));
  const everyMs = highest("interval_seconds") * 1_000;
  if (everyMs === 0) return null;
  const lastAtMs = highest("last_success_timestamp_seconds") * 1_000;
  return {
    ageMs: lastAtMs === 0 ? null : Math.max(0, nowMs - lastAtMs),
    isOverdue: isBackupOverdue({ everyMs, lastAtMs, isFailing: highest("failing") > 0 }, nowMs),
  };
}

/** A quantile of the latency of HTTP writes, interpolated in the histogram's bucket. Null if there were no writes. */
export function writeLatencyMs(samples: Samples, quantile: number): number | null {
  const isWrite: Test = ({ route = "", method = "" }) =>
    writeRoutes.some((prefix) => route.startsWith(prefix)) && ["PUT", "POST", "DELETE"].includes(method);
  const below = new Map<number, number>();
  for (const pair of samples.values()) {
    if (rate(pair, requests, isWrite) === null) continue;
    const [older, newer] = pair as [Sample, Sample];
    for (const [sample, sign] of [[newer, 1], [older, -1]] as const) {
      for (const { labels, value } of seriesOf(sample, requests).filter((one) => isWrite(one.labels))) {
        const bound = labels["le"] === "+Inf" ? Infinity : Number(labels["le"]) * 1_000;
        below.set(bound, (below.get(bound) ?? 0) + sign * value);
      }
    }
  }
  const wanted = (below.get(Infinity) ?? 0) * quantile;
  if (wanted === 0) return null;
  let [lastBound, lastCount] = [0, 0];
  for (const [bound, count] of [...below].sort(([a], [b]) => a - b)) {
    if (bound === Infinity) break;
    if (count >= wanted) return lastBound + (bound - lastBound) * (wanted - lastCount) / (count - lastCount);
    [lastBound, lastCount] = [bound, count];
  }
  return lastBound;
}
