/** The frame around the views: navigation, cluster status and the token prompt. */
import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { type Access, access, forgetToken, keepToken } from "./api/access.ts";
import { type Cluster, problemMessages, useCluster } from "./api/cluster.ts";
import { type Permissions, PermissionsContext, useCaller } from "./api/rights.ts";
import { Activity } from "./activity/activity.tsx";
import { ClusterView } from "./cluster/cluster.tsx";
import { Keys } from "./data/keys.tsx";
import { Logs } from "./data/logs.tsx";
import { Health } from "./health/health.tsx";
import { Jobs } from "./jobs/jobs.tsx";
import { useCell } from "./api/cell.ts";
import { useFocus } from "./parts/focus.ts";
import { addressOf, go, type PageName, type Route, useRoute } from "./parts/route.ts";
import { ShortcutSheet, useShortcuts } from "./parts/shortcuts.tsx";
import { Empty } from "./parts/states.tsx";
import { World } from "./world/world.tsx";

const names: readonly (readonly [page: PageName, name: string])[] = [
  ["world", "World"],
  ["keys", "Keys"],
  ["logs", "Logs"],
  ["health", "Health"],
  ["cluster", "Cluster"],
  ["activity", "Activity"],
];

export function App(): JSX.Element {
  const allowed = useCell(access);
  // The key discards everything that an earlier token has read.
  return <Frame key={allowed === "fine"} allowed={allowed} />;
}

function Frame({ allowed }: { readonly allowed: Access }): JSX.Element {
  const wanted = useRoute();
  const { identity, permissions, problem } = useCaller(allowed === "fine");
  const observes = permissions?.observes === true;
  const cluster = useCluster(allowed === "fine" && observes);
  const [sheet, show] = useState(false);
  const offered = names.filter(([page]) => permissions !== null && mayOpen(page, permissions));
  const [page, title] = offered.find(([page]) => page === wanted.page) ?? offered[0] ?? [null, "Console"];
  useShortcuts({
    ...Object.fromEntries(offered.map((one) => [String(names.indexOf(one) + 1), () => go(one[0])])),
    "?": () => show(true),
  });
  useEffect(() => void (document.title = `${title} · Carillon`), [title]);
  return (
    <>
      <header class="top">
        <a class="brand" href="#/">
          <svg viewBox="0 0 16 16" width="16" height="16" aria-hidden="true">
            <rect x="1" y="2" width="3" height="12" rx="1" />
            <rect x="6.5" y="2" width="3" height="9" rx="1" />
            <rect x="12" y="2" width="3" height="6" rx="1" />
          </svg>
          Carillon
        </a>
        <nav>
          {offered.map(([target, name]) => (
            <a key={target} href={addressOf(target)} aria-current={target === page ? "page" : undefined}>
              {name}
            </a>
          ))}
        </nav>
        {observes ? <State cluster={cluster} /> : <span class="state" />}
        {identity !== null && (
          <span class="caller">
            <span>{identity.subject ?? identity.name}</span>
            <button type="button" onClick={forgetToken}>Sign out</button>
          </span>
        )}
        <button type="button" aria-label="Keyboard shortcuts" onClick={() => show(true)}>?</button>
      </header>
      {allowed !== "fine"
        ? <Token isRefused={allowed === "refused"} />
        : permissions === null
        ? <Empty>{problem === null ? "Loading…" : `${problem.message}; retrying`}</Empty>
        : page === null
        ? <Empty>This token may not read keys, logs or the state of the cluster.</Empty>
        : (
          <PermissionsContext.Provider value={permissions}>
            <Page route={{ page, of: wanted.of }} cluster={cluster} />
          </PermissionsContext.Provider>
        )}
      {sheet && <ShortcutSheet onClose={() => show(false)} />}
    </>
  );
}

function mayOpen(page: PageName, permissions: Permissions): boolean {
  const { isAdmin, keyGrants, listsLogs, observes, homePrefix } = permissions;
  // The order of commands shows the keys of all callers.
  return isAdmin ||
    {
      world: false,
      keys: keyGrants.length > 0,
      logs: listsLogs,
      health: observes,
      cluster: observes,
      activity: observes || listsLogs || homePrefix !== null,
    }[page];
}

function Page(
  { route: { page, of }, cluster }: { readonly route: Route; readonly cluster: Cluster },
): JSX.Element {
  switch (page) {
    case "world":
      return <World cluster={cluster} />;
    case "keys":
      return <Keys of={of} groups={cluster.status?.groups ?? []} />;
    case "logs":
      return of.has("log") && of.get("show") === "jobs" ? <Jobs of={of} /> : <Logs of={of} />;
    case "health":
      return <Health cluster={cluster} />;
    case "cluster":
      return <ClusterView cluster={cluster} of={of} />;
    case "activity":
      return <Activity cluster={cluster} of={of} />;
  }
}

function State({ cluster }: { readonly cluster: Cluster }): JSX.Element {
  const { status, problem } = cluster;
  const wrong = problemMessages(cluster);
  const text = problem !== null
    ? `${problem.message}; retrying`
    : status === null
    ? "connecting…"
    : wrong.length === 0
    ? `${status.nodes.length} ${status.nodes.length === 1 ? "node" : "nodes"}, healthy`
    : wrong[0]!;
  const kind = problem !== null || wrong.length > 0
    ? "state broken"
    : status === null
    ? "state"
    : "state well";
  return (
    <span class={kind} role="status">
      <a href={addressOf("health")} title={wrong.join("\n")}>{text}</a>
    </span>
  );
}

function Token({ isRefused }: { readonly isRefused: boolean }): JSX.Element {
  const [text, write] = useState("");
  const field = useFocus();
  return (
    <main class="token">
      <form
        onSubmit={(event) => {
          event.preventDefault();
          keepToken(text);
        }}
      >
        <h1>This node requires an access token</h1>
        <p>
          {isRefused ? "The node rejected that token. " : ""}
          Enter a token from <code>carillon token create</code>, a JWT, or the node's{" "}
          <code>listen.token</code>. It is kept until you close this tab.
        </p>
        <input
          type="password"
          aria-label="Token"
          ref={field}
          value={text}
          onInput={({ currentTarget }) => write(currentTarget.value)}
        />
        <button type="submit" class="main" disabled={text === ""}>Continue</button>
      </form>
    </main>
  );
}
