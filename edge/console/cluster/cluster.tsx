/**
 * The cluster view: unmet goals, changes in progress, and a table each of regions, shards, members, groups and key ranges. For these it asks only
 * the node that served the page.
 */
import type { BalanceReport } from "../../cluster/regions/balance/report.ts";
import type { JSX } from "preact";
import type { ClusterConfig, UnmetGoal, UnmetList } from "../../cluster/document/config_view.ts";
import { fewRanges } from "../../cluster/document/range_lists.ts";
import { span } from "../../util/units.ts";
import type { Cluster } from "../api/cluster.ts";
import { usePoll } from "../api/live.ts";
import { useOwners } from "../api/placement.ts";
import { usePermissions } from "../api/rights.ts";
import { Curl } from "../parts/curl.tsx";
import { Empty, ProblemAlert } from "../parts/states.tsx";
import { Table } from "../parts/table.tsx";
import { tabIn, Tabs } from "../parts/tabs.tsx";
import { listingsOf } from "./listings.tsx";
import { Load } from "./load.tsx";

const pollMs = 2_000;
/** Each report asks every node of its region. */
const balanceMs = 10_000;
/** Each list asks every node. */
const unmetMs = 10_000;
const loadTab = { name: "load", title: "Load", hint: "key or prefix" };

export function ClusterView(
  { cluster, of }: { readonly cluster: Cluster; readonly of: URLSearchParams },
): JSX.Element {
  const { status } = cluster;
  const { isAdmin } = usePermissions();
  const { value: config, problem } = usePoll<ClusterConfig>("/v1/config", pollMs, 0, fewRanges);
  const hasShards = config?.regions?.some(({ policy }) => policy?.shards !== undefined);
  const balance =
    usePoll<{ regions: BalanceReport[] }>(hasShards ? "/v1/balance" : null, balanceMs).value?.regions ?? [];
  const goals = usePoll<UnmetList>("/v1/unmet", unmetMs).value;
  const owners = useOwners(of.get("show") === "ranges" ? config?.groups ?? [] : []);
  if (config === null || status === null) return <Empty>{problem?.message ?? "Loading…"}</Empty>;
  const filter = of.get("filter") ?? "";
  const listings = listingsOf(config, status, { owners, filter }, balance).map((one) => ({
    ...one,
    title: `${one.title} (${one.count ?? one.rows.length})`,
  }));
  // The prefixes are user data.
  const tabs = isAdmin ? [...listings, loadTab] : listings;
  const open = tabIn(of, tabs);
  const listing = listings.find((one) => one === open);
  const rows = (listing?.rows ?? []).filter(({ words, owns }) =>
    words.some((word) => word.toLowerCase().includes(filter.toLowerCase())) || owns?.(filter)
  );
  return (
    <main class="tabbed">
      <section>
        <h1>Cluster {config.cluster}</h1>
        <ProblemAlert problem={problem} />
        {goals && <Goals {...goals} />}
        <Changes config={config} goals={goals?.unmet ?? []} />
        {balance.map(({ region, state, description }) => (
          <p key={region} class={state === "stuck" ? "broken" : "dim"}>Balancer of {region}: {description}</p>
        ))}
        <Tabs page="cluster" tabs={tabs} open={open} filter={filter} hint={open.hint} />
        {listing === undefined ? <Load cluster={cluster} filter={filter} /> : (
          <Table
            headings={listing.headings}
            rows={rows}
            empty={listing.isLoading ? "Loading…" : `Nothing matches “${filter}”.`}
          />
        )}
        {listing?.note !== undefined && <p class="dim">{listing.note}</p>}
      </section>
      <Curl path={listing === undefined ? "/v1/usage" : "/v1/config"} />
    </main>
  );
}

function Goals({ unmet, omitted }: UnmetList): JSX.Element | null {
  const goals = unmet.filter(({ isPending }) => !isPending);
  return goals.length === 0 ? null : (
    <div class="goals">
      <h2>Unmet goals</h2>
      <ul>
        {goals.map((goal) => (
          <li key={goal.text} class={goal.needsOperator ? "broken" : ""}>
            {goal.text}
            <Outlook goal={goal} />
          </li>
        ))}
        {omitted > 0 && <li class="dim">and {omitted} more</li>}
      </ul>
    </div>
  );
}

function Outlook({ goal }: { readonly goal: UnmetGoal | undefined }): JSX.Element | null {
  return goal === undefined ? null : (
    <span class="dim">
      {` (for ${span(goal.ageMs)}); ${goal.outlook}${goal.next ? `; try: ${goal.next}` : ""}`}
    </span>
  );
}

/** From the configuration, which is polled more often than the goals. */
function Changes(
  { config, goals }: { readonly config: ClusterConfig; readonly goals: readonly UnmetGoal[] },
): JSX.Element {
  const moves = [...config.moves ?? [], ...config.logMoves ?? []];
  // `pending` omits the cleanup of a move while it is blocked.
  const changes = [...new Set([...config.pending, ...moves.map(({ description }) => description)])];
  const blocked = moves.filter(({ blockedBy }) => blockedBy.length > 0).map(({ description }) => description);
  if (changes.length === 0) return <p class="changes dim">No changes in progress.</p>;
  return (
    <div class="changes">
      <h2>Changes in progress</h2>
      <ul aria-live="polite">
        {changes.map((change) => (
          <li key={change} class={blocked.includes(change) ? "broken" : ""}>
            {change}
            <Outlook goal={goals.find(({ text }) => text === change)} />
          </li>
        ))}
      </ul>
    </div>
  );
}
