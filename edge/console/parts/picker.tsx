/** Lets the user choose the regions that a view reads. Renders nothing if all are shown. */
import type { JSX } from "preact";
import type { Cluster } from "../api/cluster.ts";
import { chosenRegions, regionsOf, regionsShownMax } from "../api/scope.ts";

export function RegionPicker({ cluster }: { readonly cluster: Cluster }): JSX.Element | null {
  const all = regionsOf(cluster.status!);
  if (all.length <= regionsShownMax) return null;
  const age = (name: string): number => chosenRegions.value.indexOf(name);
  const shown = cluster.scope.regions.map(({ name }) => name).sort((a, b) => age(a) - age(b));
  const toggle = (name: string): void => {
    const next = shown.includes(name) ? shown.filter((other) => other !== name) : [...shown, name];
    if (next.length > 0) chosenRegions.set(next.slice(-regionsShownMax));
  };
  return (
    <div class="picker" role="group" aria-label="Regions shown">
      <small>Showing {shown.length} of {all.length} regions (up to {regionsShownMax}):</small>
      {all.map(({ name, nodes }) => (
        <button
          key={name}
          type="button"
          class={nodes.every(({ connected }) => connected) ? "" : "broken"}
          aria-pressed={shown.includes(name)}
          onClick={() => toggle(name)}
        >
          {name}
        </button>
      ))}
    </div>
  );
}
