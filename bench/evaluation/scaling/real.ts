/** A layout as real processes with a client for each writer. */
import { open } from "../../../mod.ts";
import { RealCluster } from "../../../tests/harness/real_cluster.ts";
import { sum } from "../../report/statistics.ts";
import { delaysOf, type Layout } from "./layouts.ts";
import { createLogs, type Site } from "./load.ts";
import type { Host } from "./region.ts";

export interface RealSite extends Site, AsyncDisposable {
  readonly pids: readonly number[];
  /** How many messages the first region's coordinator has exchanged with other nodes so far. */
  messages(): Promise<number>;
}

/** TOML's inline tables differ from JSON only in the equals sign. */
const inline = (value: unknown): string => JSON.stringify(value).replaceAll('":', '" = ');

function toml(section: string, settings: object): string {
  return [
    `[${section}]`,
    ...Object.entries(settings).map(([key, value]) => `${key} = ${inline(value)}`),
  ].join("\n");
}

export async function startReal({ dir, command }: Host, layout: Layout): Promise<RealSite> {
  await using stack = new AsyncDisposableStack();
  const { regions, groups, writers } = layout;
  const { nodes } = stack.use(
    await RealCluster.start({
      ...{
        parent: dir,
        command,
        durability: "async",
        nodes: regions.length,
        regions,
        delays: delaysOf(regions),
      },
      groups: [
        toml("cluster", layout.cluster),
        ...groups.map(({ name, ...group }) => toml(`groups.${name}`, group)),
      ],
    }),
  );
  const site: Site = {
    layout,
    clients: await Promise.all(
      writers.map(async ({ node }) => stack.use(await open(nodes[node]!.url, { nearest: false }))),
    ),
    sleep: (ms) => Bun.sleep(ms),
    async time(act) {
      const startedAt = performance.now();
      await act();
      return performance.now() - startedAt;
    },
  };
  await createLogs(site);
  const owned = stack.move();
  return {
    ...site,
    pids: nodes.map(({ pid }) => pid),
    async messages() {
      const metrics = await (await fetch(`${nodes[0]!.url}/metrics`)).text();
      const counters = metrics.matchAll(/^carillon_link_(?:sent|received)_messages_total\S* (\S+)$/gm);
      return sum([...counters].map(([, value]) => Number(value)));
    },
    [Symbol.asyncDispose]: () => owned.disposeAsync(),
  };
}
