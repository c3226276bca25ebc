/** Records the scrapes of a cluster, and replays them through the generated alert rules with promtool. */
import { rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { alertsFile } from "../../../../edge/cli/deploy/alerts.ts";
import type { Cluster } from "../../../harness/cluster.ts";
import { newFolder, runHere } from "./kit.ts";

/** The samples of all nodes by series. In a replay, one scrape stands for a minute. */
export type Scrape = ReadonlyMap<string, number>;

const used = new Set(alertsFile("").match(/carillon_\w+/g));
/** Only warnings use this histogram, whose series would be most of the input. */
used.delete("carillon_journal_sync_duration_seconds_bucket");

export async function scrape(cluster: Cluster): Promise<Scrape> {
  const samples = new Map<string, number>();
  await Promise.all(cluster.names.map(async (name) => {
    const page = await fetch(`${cluster.url(name)}/metrics`).then(
      (one) => one.ok ? one.text() : "",
      () => "",
    );
    samples.set(`up{instance="${name}",}`, page === "" ? 0 : 1);
    for (const [, metric, labels = "", value] of page.matchAll(/^(\w+)(?:\{(.*)\})? (\S+)$/gm)) {
      if (used.has(metric!)) samples.set(`${metric}{instance="${name}",${labels}}`, Number(value));
    }
  }));
  return samples;
}

/** As with service discovery, which drops the targets of dead nodes. */
export function discovered(samples: Scrape): Scrape {
  return new Map([...samples].filter(([series, value]) => !series.startsWith("up{") || value === 1));
}

export function held(samples: Scrape, minutes: number): Scrape[] {
  return Array(minutes).fill(samples);
}

export interface Replay {
  readonly scrapes: readonly Scrape[];
  /** From this minute to the last, exactly these critical alerts fire, as `NAME` or `NAME GROUP`. */
  readonly from: number;
  readonly critical: readonly string[];
}

/** Throws if other alerts fire. The same Prometheus has a second cluster, which stays `healthy`. */
export function checkAlerts(healthy: Scrape, replays: readonly Replay[]): void {
  const tests = replays.map(({ scrapes, from, critical }) => ({
    interval: "1m",
    input_series: [...seriesOf("one", scrapes), ...seriesOf("two", held(healthy, scrapes.length))],
    promql_expr_test: scrapes.map((_, minute) => ({
      expr: 'group by (job, alertname, group) (ALERTS{alertstate="firing",severity="critical"})',
      eval_time: `${minute}m`,
      exp_samples: critical.map((alert) => alert.split(" ")).map(([name, group]) => ({
        labels: `{job="one",alertname="Carillon${name}"${group === undefined ? "" : `,group="${group}"`}}`,
        value: 1,
      })),
    })).slice(from),
  }));
  const cwd = newFolder();
  try {
    for (const job of ["one", "two"]) writeFileSync(join(cwd, job), alertsFile(job));
    const file = { rule_files: ["one", "two"], evaluation_interval: "30s", tests };
    writeFileSync(join(cwd, "tests"), JSON.stringify(file));
    runHere(["promtool", "test", "rules", "tests"], { cwd });
  } finally {
    rmSync(cwd, { recursive: true });
  }
}

function seriesOf(job: string, scrapes: readonly Scrape[]): object[] {
  return Array.from(new Set(scrapes.flatMap((samples) => [...samples.keys()])), (series) => ({
    series: series.replace("{", `{job="${job}",`),
    values: scrapes.map((samples) => samples.get(series) ?? "stale").join(" "),
  }));
}
