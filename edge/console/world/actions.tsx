/** The demo's buttons, and the write latency of each region. */
import type { JSX } from "preact";
import { placeOf } from "../../util/places.ts";
import { nodesToFailOver } from "../api/demo.ts";
import type { Region } from "../api/scope.ts";
import { Chart } from "../parts/chart.tsx";
import { useShortcuts } from "../parts/shortcuts.tsx";
import { type Demo, isBroken, type Times } from "./demo.ts";

/** Cluster-wide actions, with the same shortcuts as `carillon demo` has in the terminal. */
export function Actions({ demo, regions }: { readonly demo: Demo; readonly regions: string[] }): JSX.Element {
  const broken = demo.state.regions.filter(isBroken);
  const last = demo.state.regions.findLast((region) => !isBroken(region));
  const node = last?.nodes.findLast(({ state }) => state === "running");
  const repair = (): void => demo.act("repair");
  useShortcuts({
    w: () => demo.act(`write?region=${regions[0]}`),
    t: () => demo.act(`transfer?region=${regions[0]}`),
    f: () => demo.act(`failover?region=${regions[0]}`),
    k: () => node !== undefined && demo.act(`kill?node=${node.name}`),
    p: () => last !== undefined && demo.act(`cut?region=${last.name}`),
    r: repair,
  });
  return (
    <div class="actions">
      {demo.problem !== null && <span class="problem" role="alert">{demo.problem.message}</span>}
      <button
        type="button"
        class={broken.length > 0 ? "main" : ""}
        disabled={broken.length === 0 || demo.busy === "repair"}
        onClick={repair}
      >
        {demo.busy === "repair" ? "Repairing…" : "Repair"}
      </button>
    </div>
  );
}

export interface ColumnHeaderProps {
  readonly region: Region;
  readonly demo: Demo | null;
  readonly trouble: string | null;
  readonly times: Times;
  /** The highest value in any region. */
  readonly most: number;
}

/** The header of a region's column. */
export function ColumnHeader(
  { region: { name, nodes }, demo, trouble, times, most }: ColumnHeaderProps,
): JSX.Element {
  const simulated = demo?.state.regions.find((region) => region.name === name);
  const running = simulated?.nodes.filter(({ state }) => state === "running") ?? [];
  const costs = times.ms.get(name) ?? [];
  const cost = costs.at(-1);
  return (
    <>
      <h2>
        {name} <small>{trouble ?? placeOf(name)?.city ?? nodes.map((node) => node.name).join(", ")}</small>
      </h2>
      {demo !== null && simulated !== undefined && (
        <>
          <div class="buttons">
            <button
              type="button"
              disabled={demo.busy !== null}
              onClick={() => demo.act(`write?region=${name}`)}
            >
              Write
            </button>
            {demo.state.regions.length > 1 && (
              <button
                type="button"
                disabled={running.length === 0 || demo.busy !== null}
                title="Moves an amount to an account in the next region, atomically"
                onClick={() => demo.act(`transfer?region=${name}`)}
              >
                Transaction
              </button>
            )}
            {simulated.nodes.length >= nodesToFailOver && (
              <button
                type="button"
                disabled={running.length < nodesToFailOver || demo.busy !== null}
                title="Kills the coordinator of the region's group"
                onClick={() => demo.act(`failover?region=${name}`)}
              >
                Fail over
              </button>
            )}
            <button
              type="button"
              disabled={simulated.cut || running.length === 0 || demo.busy !== null}
              onClick={() => demo.act(`cut?region=${name}`)}
            >
              Cut off
            </button>
            <button
              type="button"
              disabled={running.length === 0 || demo.busy !== null}
              title={`Kills the process of ${running.at(-1)?.name ?? "a node"} immediately`}
              onClick={() => demo.act(`kill?node=${running.at(-1)!.name}`)}
            >
              Kill {running.length > 1 ? running.at(-1)!.name : "node"}
            </button>
          </div>
          <p class="cost">
            latency: <b>{cost === undefined ? "…" : cost === null ? "blocked" : `${cost.toFixed(1)} ms`}</b>
          </p>
          <Chart label={`Write latency in ${name}`} at={times.at} values={costs} max={most} height={44} />
        </>
      )}
    </>
  );
}
