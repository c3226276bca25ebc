/** The health view: charts, groups, links, disks and events of the regions in scope, and the problems of all. */
import type { JSX } from "preact";
import { blockedIn } from "../../health/blocked_text.ts";
import { type Cluster, isAlive, problemMessages } from "../api/cluster.ts";
import type { Group } from "../api/scope.ts";
import { Curl } from "../parts/curl.tsx";
import { RegionPicker } from "../parts/picker.tsx";
import { Empty } from "../parts/states.tsx";
import { Charts } from "./charts.tsx";
import { Events } from "./events.tsx";
import { Links } from "./links.tsx";
import { backupsOf, commandRate, type Pair, rate, type Samples, sum, useSamples } from "./metrics.ts";

export function Health({ cluster }: { readonly cluster: Cluster }): JSX.Element {
  const { status, scope } = cluster;
  const reachable = scope.nodes.filter(({ connected }) => connected).map(({ name }) => name);
  const samples = useSamples(reachable);
  if (status === null) return <Empty>Loading cluster status…</Empty>;
  const wrong = problemMessages(cluster);
  return (
    <main class="health">
      <div class="tables">
        <section>
          <h1>{wrong.length === 0 ? "The cluster is healthy" : "The cluster has problems"}</h1>
          {wrong.length > 0 && (
            <ul class="wrong">{wrong.map((sentence) => <li key={sentence}>{sentence}</li>)}</ul>
          )}
          <LastBackup samples={samples} />
        </section>
        <RegionPicker cluster={cluster} />
        <Charts
          key={JSON.stringify(scope.regions.map(({ name }) => name))}
          samples={samples}
          groups={scope.groups.map(({ name }) => name)}
        />
        <Groups cluster={cluster} samples={samples} />
        <Links cluster={cluster} samples={samples} />
        <Disks cluster={cluster} samples={samples} />
      </div>
      <Events nodes={reachable} scope={scope.nodes.map(({ name }) => name)} />
      <Curl path="/v1/cluster" />
    </main>
  );
}

interface Shown {
  readonly cluster: Cluster;
  readonly samples: Samples;
}

function LastBackup({ samples }: Pick<Shown, "samples">): JSX.Element {
  const backups = backupsOf(samples, Date.now());
  if (backups === null) {
    return <p class="backup dim">{samples.size === 0 ? "Last backup: …" : "No backups are scheduled."}</p>;
  }
  const { ageMs, isOverdue } = backups;
  return (
    <p class={isOverdue ? "backup broken" : "backup dim"}>
      Last backup: {ageMs === null ? "none yet" : `${since(ageMs)} ago`}
      {isOverdue ? ", overdue" : ""}
    </p>
  );
}

function Groups({ cluster, samples }: Shown): JSX.Element {
  const { nodes } = cluster.status!;
  const { groups } = cluster.scope;
  return (
    <section>
      <h2>Groups</h2>
      <table>
        <thead>
          <tr>
            <th>group</th>
            <th>coordinator</th>
            <th class="number">commands/s</th>
            <th>merge stalled</th>
            <th>blocked</th>
          </tr>
        </thead>
        <tbody>
          {groups.map((group) => (
            <tr key={group.name} class={isAlive(group, nodes) ? "" : "broken"}>
              <th>{group.name}</th>
              <td>{isAlive(group, nodes) ? group.coordinator : "none"}</td>
              <td class="number">{commandRate(samples, group.name)?.toFixed(0) ?? "…"}</td>
              <td>{waitFor(group, cluster)}</td>
              <td>{blockedOf(group, cluster)}</td>
            </tr>
          ))}
        </tbody>
      </table>
    </section>
  );
}

function waitFor({ name }: Group, { nodes }: Cluster): string {
  const waits = [...nodes].flatMap(([node, { waits }]) =>
    waits.filter(({ on }) => on === name).map(({ forMs }) => ({ node, forMs }))
  );
  const longest = Math.max(...waits.map(({ forMs }) => forMs));
  return waits.length === 0
    ? "no"
    : `for ${(longest / 1_000).toFixed(0)} s at ${[...new Set(waits.map(({ node }) => node))].join(", ")}`;
}

function blockedOf({ name }: Group, { nodes }: Cluster): string {
  const blocked = blockedIn(nodes.values()).find(({ group }) => group === name);
  if (blocked === undefined) return "no";
  const { commands, by, sinceMs } = blocked;
  return `${commands} by ${by.join(", ")}, for ${since(Math.max(0, Date.now() - sinceMs))}`;
}

function Disks({ cluster, samples }: Shown): JSX.Element {
  return (
    <section>
      <h2>Nodes</h2>
      <table>
        <thead>
          <tr>
            <th>node</th>
            <th>region</th>
            <th class="number">journal</th>
            <th class="number">sync latency</th>
            <th>disk</th>
            <th class="number">uptime</th>
          </tr>
        </thead>
        <tbody>
          {cluster.scope.nodes.map(({ name, region, connected }) => {
            const pair = samples.get(name);
            const own = cluster.nodes.get(name);
            const isFull = pair !== undefined && sum(pair[1], "carillon_disk_full") > 0;
            return (
              <tr key={name} class={connected && !isFull ? "" : "broken"}>
                <th>{name}</th>
                <td>{region}</td>
                <td class="number">{own === undefined ? "" : megabytes(own.journalBytes)}</td>
                <td class="number">{pair === undefined ? "" : syncOf(pair)}</td>
                <td>{!connected ? "unreachable" : isFull ? "full: writes are refused" : "ok"}</td>
                <td class="number">{own === undefined ? "" : since(own.upMs)}</td>
              </tr>
            );
          })}
        </tbody>
      </table>
    </section>
  );
}

function megabytes(bytes: number): string {
  return `${(bytes / 1e6).toFixed(bytes < 1e7 ? 1 : 0)} MB`;
}

/** The mean sync latency between the two samples, or since the node started if there was no sync between them. */
function syncOf(pair: Pair): string {
  const name = "carillon_journal_sync_duration_seconds";
  const count = rate(pair, `${name}_count`) ?? 0;
  const mean = count > 0
    ? (rate(pair, `${name}_sum`) ?? 0) / count
    : sum(pair[1], `${name}_sum`) / sum(pair[1], `${name}_count`);
  return Number.isFinite(mean) ? `${(mean * 1_000).toFixed(1)} ms` : "";
}

function since(ms: number): string {
  const minutes = ms / 60_000;
  return minutes < 2
    ? `${Math.round(ms / 1_000)} s`
    : minutes < 120
    ? `${Math.round(minutes)} min`
    : minutes < 2_880
    ? `${Math.round(minutes / 60)} h`
    : `${Math.round(minutes / 1_440)} days`;
}
