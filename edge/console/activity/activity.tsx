/** The activity view: transactions, locks, queues and usage, as far as the token may see them. */
import type { JSX } from "preact";
import type { Cluster } from "../api/cluster.ts";
import { orderPath } from "../api/order.ts";
import { usePermissions } from "../api/rights.ts";
import { Curl } from "../parts/curl.tsx";
import { tabIn, Tabs } from "../parts/tabs.tsx";
import { Locks, scanPath } from "./locks.tsx";
import { Queues, queuesPath } from "./queues.tsx";
import { Transactions } from "./transactions.tsx";
import { usagePath, UsageTable } from "./usage.tsx";

const transactions = { name: "transactions", title: "Transactions", hint: "key or log" };
const locks = { name: "locks", title: "Locks", hint: "prefix" };
const queues = { name: "queues", title: "Queues", hint: "prefix" };
const usage = { name: "usage", title: "Usage", hint: "prefix or pattern" };

export function Activity(
  { cluster, of }: { readonly cluster: Cluster; readonly of: URLSearchParams },
): JSX.Element {
  const permissions = usePermissions();
  const { isAdmin, observes, listsLogs, homePrefix } = permissions;
  const tabs = [
    observes && transactions,
    homePrefix !== null && locks,
    listsLogs && queues,
    homePrefix !== null && usage,
  ].filter((tab) => tab !== false);
  const open = tabIn(of, tabs);
  const filter = of.get("filter") ?? (open === locks || open === usage ? homePrefix! : "");
  const { status, scope } = cluster;
  const start = of.get("start");
  return (
    <main class="tabbed">
      <section>
        <Tabs page="activity" tabs={tabs} open={open} filter={filter} hint={open.hint} />
        {open === transactions && <Transactions cluster={cluster} filter={filter} />}
        {open === locks && (
          <Locks key={scanPath(filter, start)} cluster={cluster} prefix={filter} start={start} />
        )}
        {open === queues && <Queues prefix={filter} start={start} />}
        {open === usage && <UsageTable filter={filter} />}
      </section>
      {open === transactions && isAdmin && status !== null
        ? <Curl command="-N" path={orderPath(scope.groups.map(({ name }) => name), status.merge)} />
        : (
          <Curl
            path={open === locks
              ? scanPath(filter, start)
              : open === queues
              ? queuesPath(filter, start)
              : open === usage
              ? usagePath(filter)
              : "/v1/cluster"}
          />
        )}
    </main>
  );
}
