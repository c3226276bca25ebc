/** The first view: the live delivery order in every region in scope, and a map of the regions. */
import type { JSX } from "preact";
import type { Cluster } from "../api/cluster.ts";
import { streamsMax } from "../api/follow.ts";
import { orderPath } from "../api/order.ts";
import { type Region, regionsOf } from "../api/scope.ts";
import { scaleFor } from "../parts/chart.tsx";
import { Curl } from "../parts/curl.tsx";
import { RegionPicker } from "../parts/picker.tsx";
import { Empty } from "../parts/states.tsx";
import { Columns } from "./columns.tsx";
import { type Demo, useDemo, useTimes } from "./demo.ts";
import { Actions, ColumnHeader } from "./actions.tsx";
import { Groups } from "./groups.tsx";
import { WorldMap } from "./map.tsx";
import { Multicast } from "./multicast.tsx";
import { type Order, useOrder } from "./order.ts";
import { Writes } from "./writes.tsx";

export function World({ cluster }: { readonly cluster: Cluster }): JSX.Element {
  const { status, scope } = cluster;
  const demo = useDemo();
  const regions = scope.regions;
  const times = useTimes(regions.map(({ name }) => name), demo !== null);
  const order = useOrder(cluster, demo === null ? streamsMax : streamsMax - 1);
  if (status === null || order === null) return <Empty>Loading cluster status…</Empty>;
  const trouble = (region: Region): string | null => troubleOf(region, demo);
  const groups = scope.groups.map(({ name }) => name);
  const own = new Set(demo?.written.map(({ key }) => key));
  const most = scaleFor([...times.ms.values()].flat());
  return (
    <main class="world">
      {demo !== null && <Multicast />}
      <section class="order">
        <header>
          <h1>
            Total order {demo !== null && <small>as a reader of all groups sees it in each region</small>}
          </h1>
          <p aria-live="polite">
            {sentence(order, regions, trouble, scope.nodes.length === status.nodes.length)}
          </p>
          {demo !== null && <Actions demo={demo} regions={regions.map(({ name }) => name)} />}
        </header>
        <RegionPicker cluster={cluster} />
        {order.timeline.buckets.length === 0 && (
          <Empty>
            No recent writes. New ones appear here as they are delivered:
            <Curl command="-X PUT" path="/v1/kv/hello" more="-d world" />
          </Empty>
        )}
        <Columns
          timeline={order.timeline}
          regions={regions}
          groups={groups}
          own={own}
          trouble={trouble}
          head={(region) => (
            <ColumnHeader region={region} demo={demo} trouble={trouble(region)} times={times} most={most} />
          )}
        />
      </section>
      <aside>
        <WorldMap
          regions={regions}
          all={regionsOf(status)}
          trouble={trouble}
          timeline={order.timeline}
          roundTrip={(a, b) => roundTrip(cluster, a, b)}
        />
        {demo !== null && <Writes demo={demo} />}
        <Groups groups={scope.groups} nodes={status.nodes} />
      </aside>
      <Curl path={orderPath(groups, status.merge)} command="-N" />
    </main>
  );
}

function troubleOf({ name, nodes }: Region, demo: Demo | null): string | null {
  const simulated = demo?.state.regions.find((region) => region.name === name);
  if (simulated?.cut === true) return "cut off";
  const dead = simulated?.nodes.filter(({ state }) => state !== "running") ?? [];
  if (dead.length > 0) return dead.map((node) => `${node.name} ${node.state}`).join(", ");
  const silent = nodes.filter(({ connected }) => !connected);
  return silent.length === 0 ? null : `${silent.map((node) => node.name).join(", ")} unreachable`;
}

/** A one-line summary of the columns. */
function sentence(
  { timeline, leftOut, problems }: Order,
  regions: readonly Region[],
  trouble: (region: Region) => string | null,
  isWhole: boolean,
): string {
  if (timeline.different > 0) {
    return `The regions differ in ${timeline.different} intervals. This must never happen.`;
  }
  const behind = regions.filter((region) => trouble(region) !== null);
  if (behind.length > 0) {
    const names = behind.map((region) => `${region.name} (${trouble(region)})`).join(" and ");
    return leftOut.length === 0
      ? `Degraded: ${names}. Ordering continues.`
      : `Ordering continues without ${names}, which will catch up after the repair.`;
  }
  const [problem] = problems.values();
  if (problem !== undefined) return problem.message;
  const late = regions.find(({ name }) => timeline.isLate(name));
  if (late !== undefined) {
    return `${late.name} is catching up: ${timeline.missing(late.name)} commands behind.`;
  }
  if (regions.length < 2) return "Every command, in the order in which it was delivered.";
  return `Every region ${isWhole ? "" : "shown "}delivers the same commands in the same order. ${
    timeline.equal.toLocaleString("en")
  } compared, none differs.`;
}

function roundTrip({ status, nodes }: Cluster, a: string, b: string): number | null {
  for (const [from, to] of [[a, b], [b, a]]) {
    const inside = status!.nodes.filter(({ region }) => region === from).map(({ name }) => nodes.get(name));
    for (const seen of inside) {
      const peer = seen?.nodes.find(({ region, rttMs }) => region === to && rttMs !== null);
      if (peer !== undefined) return peer.rttMs;
    }
  }
  return null;
}
