/** Notices the backups of an earlier cluster of the same name. They may be the only sign that this one has begun on empty disks. */
import type { Destination } from "../destinations/destination.ts";
import { listBackups } from "../stored/catalog.ts";
import { manualSeries, parseName } from "../stored/layout.ts";

/** The newest backups of a series may have been cut short by the loss. */
const triedMax = 3;

/** A warning that names the newest such backup, or none. */
export async function otherSeriesIn(
  destination: Destination,
  cluster: string,
  own: string,
): Promise<string[]> {
  const tried = new Map<string, number>();
  for (const name of (await destination.list("")).toSorted().reverse()) {
    const series = parseName(name)?.series ?? own;
    if (series === own || series === manualSeries || tried.get(series) === triedMax) continue;
    tried.set(series, (tried.get(series) ?? 0) + 1);
    const [backup] = await listBackups([destination], name);
    if (!backup?.parts.some((part) => part.cluster === cluster)) continue;
    return [
      `${destination.name} has backups of another cluster named "${cluster}", such as ${name}. If this one has started on ` +
      "empty disks, check its volumes or restore that backup. Otherwise move those backups away, since they never expire",
    ];
  }
  return [];
}
