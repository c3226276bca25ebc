/** Measures client latency in each region, over the HTTP API of the region's first running node. */
import type { Kv } from "../../../services/api.ts";
import { open } from "../../open.ts";
import { type DemoLayout, type DemoNode, hasGlobal } from "./layout.ts";
import { timed } from "./users.ts";

/** A call that takes longer is waiting for a missing node. */
const timeoutMs = 3_000;

export interface RegionTimes {
  readonly region: string;
  /** Null if no node of the region is running. */
  readonly url: string | null;
  /**
   * Medians in milliseconds: a write and a read of the region's own keys, a write to the keys of `farRegion`,
   * a message to all regions. Null if no node of the region is running, or if the call needs a missing node.
   */
  readonly ownPutMs: number | null;
  readonly ownGetMs: number | null;
  readonly farPutMs: number | null;
  readonly farRegion: string | null;
  readonly worldMs: number | null;
  /** A write and a linearizable read of global data; null also if the demo has none. */
  readonly globalPutMs: number | null;
  readonly globalGetMs: number | null;
}

/** `running`: names of the running nodes; without it, all nodes count as running. */
export async function measure(layout: DemoLayout, running?: ReadonlySet<string>): Promise<RegionTimes[]> {
  const living = layout.nodes.filter(({ name }) => running?.has(name) ?? true);
  // Measure one region at a time: all nodes share this machine's CPUs and would slow each other down.
  const near: Near[] = [];
  for (const region of layout.regions) near.push(await measureNear(region, living));
  // These calls mostly wait for simulated delays, so all regions can be measured concurrently.
  const far = await Promise.all(near.map(async (one) => {
    const [times, globalPutMs] = await Promise.all([
      measureFar(layout, one, living),
      measureGlobal(layout, one, 3, (kv, key) => kv.put(key, "measured", { timeoutMs })),
    ]);
    return { ...times, globalPutMs };
  }));
  // These come last, because the nodes of a new cluster take a moment to get their read leases.
  const all: RegionTimes[] = [];
  for (const one of far) {
    all.push({
      ...one,
      globalGetMs: await measureGlobal(layout, one, 9, (kv, key) => kv.get(key, { timeoutMs })),
    });
  }
  return all;
}

async function measureGlobal(
  layout: DemoLayout,
  { region, url }: Near,
  rounds: number,
  call: (kv: Kv, key: string) => Promise<unknown>,
): Promise<number | null> {
  if (url === null || !hasGlobal(layout)) return null;
  await using carillon = await open(url);
  return await medianMs(rounds, () => call(carillon.kv, `global/demo/${region}`));
}

type Near = Pick<RegionTimes, "region" | "url" | "ownPutMs" | "ownGetMs">;

async function measureNear(region: string, living: readonly DemoNode[]): Promise<Near> {
  const node = living.find((candidate) => candidate.region === region);
  if (node === undefined) return { region, url: null, ownPutMs: null, ownGetMs: null };
  const url = urlOfNode(node);
  await using carillon = await open(url);
  const key = `${region}/demo/${region}`;
  const ownPutMs = await medianMs(9, () => carillon.kv.put(key, "measured", { timeoutMs }));
  const ownGetMs = await medianMs(9, () => carillon.kv.get(key, { timeoutMs }));
  return { region, url, ownPutMs, ownGetMs };
}

async function measureFar(
  { regions }: DemoLayout,
  near: Near,
  living: readonly DemoNode[],
): Promise<Omit<RegionTimes, "globalPutMs" | "globalGetMs">> {
  const order = [
    ...regions.slice(regions.indexOf(near.region) + 1),
    ...regions.slice(0, regions.indexOf(near.region)),
  ];
  const farRegion = order.find((region) => living.some((node) => node.region === region)) ?? null;
  if (near.url === null || farRegion === null) {
    return { ...near, farPutMs: null, farRegion: null, worldMs: null };
  }
  await using carillon = await open(near.url);
  const farPutMs = await medianMs(
    3,
    () => carillon.kv.put(`${farRegion}/demo/${near.region}`, "measured", { timeoutMs }),
  );
  // The page does not show empty messages.
  const worldMs = await medianMs(3, () => carillon.multicast(regions, "", { timeoutMs }));
  return { ...near, farPutMs, farRegion, worldMs };
}

export function urlOf(layout: DemoLayout, region: string): string {
  return urlOfNode(layout.nodes.find((node) => node.region === region)!);
}

export function urlOfNode({ httpPort }: DemoNode): string {
  return `http://localhost:${httpPort}`;
}

/** Makes a call to open the connections, and then times `rounds` more. Null if a call fails. */
async function medianMs(rounds: number, call: () => Promise<unknown>): Promise<number | null> {
  const times: number[] = [];
  for (let round = 0; round <= rounds; round++) {
    const ms = await timed(call);
    if (ms === null) return null;
    if (round > 0) times.push(ms);
  }
  return times.toSorted((a, b) => a - b)[Math.floor(rounds / 2)]!;
}
