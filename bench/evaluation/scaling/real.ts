/** A layout as real processes, and the CPU time that each spends under a load. */
import { open } from "../../../mod.ts";
import { RealCluster } from "../../../tests/harness/real_cluster.ts";
import { cpuMeter } from "../../systems/processes.ts";
import type { Settings } from "../experiment.ts";
import { delaysOf, type Layout } from "./layouts.ts";
import { createLogs, drive, type Driven, type Load, type Site, type Timing } from "./load.ts";

/** Shares of a core. */
export interface Usage {
  readonly nodes: readonly number[];
  readonly generator: number;
}

export interface RealSite extends AsyncDisposable {
  run(load: Load, timing: Timing): Promise<Driven<Usage>>;
}

/** TOML's inline tables differ from JSON only in the equals sign. */
const inline = (value: unknown): string => JSON.stringify(value).replaceAll('":', '" = ');

function toml(section: string, settings: object): string {
  return [
    `[${section}]`,
    ...Object.entries(settings).map(([key, value]) => `${key} = ${inline(value)}`),
  ].join("\n");
}

export async function startReal({ dir, command }: Settings, layout: Layout): Promise<RealSite> {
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
  const run: RealSite["run"] = (load, timing) =>
    drive(site, load, timing, () => {
      const meters = [process.pid, ...nodes.map(({ pid }) => pid)].map(cpuMeter);
      const startedAt = performance.now();
      return () => {
        const seconds = (performance.now() - startedAt) / 1_000;
        const [generator, ...nodes] = meters.map((used) => used() / seconds);
        return { nodes, generator: generator! };
      };
    });
  await createLogs(site);
  const owned = stack.move();
  return { run, [Symbol.asyncDispose]: () => owned.disposeAsync() };
}
