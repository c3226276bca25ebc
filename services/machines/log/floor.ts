/**
 * One number that replaces many tombstones (docs/design/services.md#sweeping-tombstones). A log whose generation is below the
 * floor counts as deleted, unless the group has some state of it. Logs that exist but were never written are exempted first.
 */
import type { DataFiles } from "../store/data_files.ts";
import { floorTag } from "../store/metadata.ts";
import { generationOf } from "./command.ts";
import { StoredMap, type StoredView } from "./stored_map.ts";

/** The key of the floor, and the prefix of each exemption. It sorts before the names of logs. */
export const floorKey = "#";

export class Floor extends StoredMap<number> {
  constructor(files: DataFiles) {
    super({ tag: floorTag, pack: (value) => [value], unpack: ([value = 0]) => value }, files);
  }

  get generation(): number {
    return this.get(floorKey) ?? 0;
  }

  covers(name: string): boolean {
    return generationOf(name) < this.generation && !this.isExempt(name);
  }

  isExempt(name: string): boolean {
    return this.get(floorKey + name) !== undefined;
  }

  setExempt(name: string, isExempt: boolean): void {
    if (isExempt) this.set(floorKey + name, 0);
    else this.delete(floorKey + name);
  }

  raise(generation: number): void {
    if (generation > this.generation) this.set(floorKey, generation);
  }
}

/** Sorted. */
export function* exemptIn(floor: StoredView<number>): Generator<string, void> {
  for (const key of floor.keys(`${floorKey}\0`)) yield key.slice(floorKey.length);
}
