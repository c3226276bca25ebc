/** A layout as real processes with a client for each writer. */
import { type CarillonHandle, open as ownOpen } from "../../../mod.ts";
import { RealCluster, type RealNode } from "../../../tests/harness/real_cluster.ts";
import type { Release } from "../../compare/builds.ts";
import { sum } from "../../report/statistics.ts";
import { delaysOf, type Layout } from "./layouts.ts";
import { createLogs, type Site } from "./load.ts";
import { type Host, retried } from "./region.ts";

export interface RealSite extends Site, AsyncDisposable {
  readonly pids: readonly number[];
  /** How many messages the first region's coordinator has exchanged with other nodes so far. */
  messages(): Promise<number>;
  /** How many requests all nodes have refused so far because of overload. The library repeats them. */
  refusals(): Promise<number>;
  /** The fewest concurrent requests that any node admits. */
  room(): Promise<number>;
  /** The same site with new clients that know all nodes of their regions, as an application's do. */
  withRegionalClients(): Promise<Site & AsyncDisposable>;
}

/** TOML's inline tables differ from JSON only in the equals sign. */
const inline = (value: unknown): string => JSON.stringify(value).replaceAll('":', '" = ');

function toml(section: string, settings: object): string {
  return [
    `[${section}]`,
    ...Object.entries(settings).map(([key, value]) => `${key} = ${inline(value)}`),
  ].join("\n");
}

export interface RealHost extends Host {
  /** Default: that of this checkout's library. */
  readonly open?: Release["open"];
  readonly env?: Readonly<Record<string, string>>;
}

export async function startReal(
  { dir, command, open = ownOpen, env = {} }: RealHost,
  layout: Layout,
): Promise<RealSite> {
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
      beforeStart: (all) => Promise.resolve(all.forEach((node) => node.env = env)),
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
    sleep: (ms) => new Promise((resolve) => setTimeout(resolve, ms)),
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
    messages: messageCounter(nodes[0]!),
    refusals: async () => sum(await metric(nodes, /^carillon_admission_refused_total\S* (\S+)$/gm)),
    room: async () => Math.min(...await metric(nodes, /^carillon_admission_room\S* (\S+)$/gm)),
    async withRegionalClients() {
      await using stack = new AsyncDisposableStack();
      const clients = await Promise.all(writers.map(async ({ group, node }) => {
        const others = nodes.filter((_, at) => at !== node && regions[at] === regions[node]);
        return stack.use(await openAt(open, nodes[node]!, others, `${group}/absent`));
      }));
      const owned = stack.move();
      return { ...site, clients, [Symbol.asyncDispose]: () => owned.disposeAsync() };
    },
    [Symbol.asyncDispose]: () => owned.disposeAsync(),
  };
}

/**
 * A client picks a random node of its region, and that would decide the throughput of the reference, which has only one client.
 * So this opens clients until one has picked `wanted`. It keeps its choice for 30 s.
 */
async function openAt(
  open: Release["open"],
  wanted: RealNode,
  others: readonly RealNode[],
  key: string,
): Promise<CarillonHandle> {
  for (let attempt = 1; attempt <= 50; attempt++) {
    // It begins at the first URL, and picks a node after its second call.
    const client = await open([...others, wanted].map(({ url }) => url));
    for (let call = 0; call < 2; call++) await retried(() => client.kv.get(key));
    await Bun.sleep(20 * attempt);
    if ((await client.status()).node === wanted.name) return client;
    await client.close();
  }
  throw new Error(`Cannot measure: no client has picked ${wanted.name}`);
}

/** The counters of a link end with it, and those of the next begin at 0. */
function messageCounter({ url }: RealNode): () => Promise<number> {
  let last = new Map<string, number>();
  let total = 0;
  return async () => {
    const page = await (await fetch(`${url}/metrics`)).text();
    const lines = page.matchAll(/^(carillon_link_(?:sent|received)_messages_total\S*) (\S+)$/gm);
    const counters = new Map(lines.map(([, name, value]) => [name!, Number(value)]));
    for (const [name, value] of counters) {
      const before = last.get(name) ?? 0;
      total += value < before ? value : value - before;
    }
    last = counters;
    return total;
  };
}

async function metric(nodes: readonly RealNode[], line: RegExp): Promise<number[]> {
  const pages = await Promise.all(nodes.map(async ({ url }) => (await fetch(`${url}/metrics`)).text()));
  const values = [...pages.join("\n").matchAll(line)].map(([, value]) => Number(value));
  if (values.length === 0) throw new Error(`Cannot count: no metric matches ${line}`);
  return values;
}
