/** Polls the cluster status from the node that served the page, and from a bounded number of others in each round. */
import type { ClusterStatus } from "../../../services/api.ts";
import { fewRanges } from "../../cluster/document/range_lists.ts";
import { blockedIn, describeBlocked } from "../../health/blocked_text.ts";
import { useMemo, useRef, useState } from "preact/hooks";
import { useCell } from "./cell.ts";
import { useLive } from "./live.ts";
import { asProblem, type Problem, requestJson } from "./request.ts";
import { pause } from "./follow.ts";
import { chosenRegions, type Group, type Node, type Scope, scopeOf } from "./scope.ts";

export interface Cluster {
  /** The view of the node that served this page; null before its first response. */
  readonly status: ClusterStatus | null;
  /** Why the status could not be refreshed. */
  readonly problem: Problem | null;
  /** Each node's own view, by name. Unreachable nodes are omitted. */
  readonly nodes: ReadonlyMap<string, ClusterStatus>;
  /** Empty before the first response. */
  readonly scope: Scope;
}

/** The shortest round. `pauseMs` caps the total at four requests per second. */
const roundMs = 2_000;
const pauseMs = 250;
/** A round asks this many nodes that are in scope or have reported a problem, and this many others. */
const watchedPerRound = 8;
const othersPerRound = 2;
/** Timeout for the node that served this page. */
const silenceMs = 5_000;
/** Short, so that an unreachable node does not delay polling the others. */
export const timeoutMs = 1_500;

export function useCluster(ready: boolean): Cluster {
  const [cluster, show] = useState<Omit<Cluster, "scope">>({ status: null, problem: null, nodes: new Map() });
  const chosen = useCell(chosenRegions);
  const scope = useMemo(
    () => cluster.status === null ? { regions: [], nodes: [], groups: [] } : scopeOf(cluster.status, chosen),
    [cluster.status, chosen],
  );
  const views = useRef(cluster.nodes);
  views.current = cluster.nodes;
  useLive(async (signal) => {
    const askedAt = new Map<string, number>();
    while (ready && !signal.aborted) {
      const status = await fetchCluster(signal).catch(asProblem);
      if (signal.aborted) return;
      if (status instanceof Error) {
        show((before) => ({ ...before, problem: status }));
        await pause(roundMs, signal);
        continue;
      }
      show((before) => ({ status, problem: null, nodes: known(before.nodes, status) }));
      const others = nextToAsk(status, views.current, askedAt);
      const waitMs = Math.max(pauseMs, roundMs / (others.length + 1));
      for (const { name } of others) {
        await pause(waitMs, signal);
        askedAt.set(name, performance.now());
        const own = await requestJson<ClusterStatus>("/v1/cluster", {
          node: name,
          headers: fewRanges,
          signal,
          withinMs: timeoutMs,
        }).catch(() => null);
        if (signal.aborted) return;
        show((before) => ({ ...before, nodes: replaced(before.nodes, name, own) }));
      }
      await pause(waitMs, signal);
    }
  }, [ready]);
  return { ...cluster, scope };
}

/** The nodes of the next round: those that have waited longest. */
function nextToAsk(
  status: ClusterStatus,
  views: Cluster["nodes"],
  askedAt: ReadonlyMap<string, number>,
): Node[] {
  const { nodes } = scopeOf(status, chosenRegions.value);
  const isWatched = (node: Node): boolean => {
    const { notReady = [], blocked = [] } = views.get(node.name) ?? {};
    return nodes.includes(node) || notReady.length + blocked.length > 0;
  };
  const due = status.nodes.filter(({ name, connected }) => name !== status.node && connected)
    .sort((a, b) => (askedAt.get(a.name) ?? 0) - (askedAt.get(b.name) ?? 0));
  return [
    ...due.filter(isWatched).slice(0, watchedPerRound),
    ...due.filter((node) => !isWatched(node)).slice(0, othersPerRound),
  ];
}

/** Fetches the status from the node that served this page. */
export function fetchCluster(signal: AbortSignal): Promise<ClusterStatus> {
  return requestJson<ClusterStatus>("/v1/cluster", { signal, headers: fewRanges, withinMs: silenceMs });
}

/** Drops the statuses of unreachable nodes. */
function known(nodes: Cluster["nodes"], status: ClusterStatus): Cluster["nodes"] {
  const reachable = new Set(status.nodes.filter(({ connected }) => connected).map(({ name }) => name));
  return replaced(new Map([...nodes].filter(([name]) => reachable.has(name))), status.node, status);
}

function replaced(nodes: Cluster["nodes"], name: string, status: ClusterStatus | null): Cluster["nodes"] {
  const next = new Map(nodes);
  if (status === null) next.delete(name);
  else next.set(name, status);
  return next;
}

/** Whether a group can order something now, as far as this node knows. */
export function isAlive(group: Group, nodes: readonly Node[]): boolean {
  return nodes.some(({ name, connected }) => name === group.coordinator && connected);
}

/** One message per problem. Empty while the cluster is healthy. */
export function problemMessages({ status, problem, nodes }: Cluster): string[] {
  if (status === null) return [];
  const silent = status.nodes.filter(({ connected }) => !connected).map(({ name }) => name);
  const without = status.groups.filter((group) => !isAlive(group, status.nodes)).map(({ name }) => name);
  const own = [...nodes].flatMap(([name, { notReady }]) => notReady.map((reason) => `${name}: ${reason}`));
  return [
    ...(problem === null ? [] : [problem.message]),
    ...(silent.length > 0 ? [`no response from ${silent.join(", ")}`] : []),
    ...(without.length > 0 ? [`no coordinator for ${without.join(", ")}`] : []),
    ...blockedIn(nodes.values()).map(describeBlocked),
    ...own,
  ];
}
