/** A layout as real processes, and the CPU time that each spends under a load. */
import { open } from "../../../mod.ts";
import { RealCluster } from "../../../tests/harness/real_cluster.ts";
import { cpuMeter } from "../../systems/processes.ts";
import type { Settings } from "../experiment.ts";
import { delaysOf, type Layout } from "./layouts.ts";
import { createLogs, drive, type Driven, type Load, type Site, standardLoad, type Timing } from "./load.ts";

export interface RealSite extends AsyncDisposable {
  /** Meters the share of a core that each node uses. */
  run(load: Load, timing: Timing): Promise<Driven<number[]>>;
}

/** TOML's inline tables differ from JSON only in the equals sign. */
const inline = (value: unknown): string => JSON.stringify(value).replaceAll('":', '" = ');

function toml(section: string, settings: object): string {
  return [
    `[${section}]`,
    ...Object.entries(settings).map(([key, value]) => `${key} = ${inline(value)}`),
  ].join("\n");
}

export async function startReal({ dir, command, ms }: Settings, layout: Layout): Promise<RealSite> {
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
      const [meters, startedAt] = [nodes.map(({ pid }) => cpuMeter(pid)), performance.now()];
      return () => meters.map((used) => used() * 1_000 / (performance.now() - startedAt));
    });
  await createLogs(site);
  await run(standardLoad, { leadMs: 0, measureMs: ms(10, 1.2) });
  const owned = stack.move();
  return { run, [Symbol.asyncDispose]: () => owned.disposeAsync() };
}
