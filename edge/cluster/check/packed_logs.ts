/** The lists of logs that a check has received. As objects, they would take several times the memory of the logs themselves. */
import type { GroupId } from "../../../core/ids.ts";
import { type CatalogEntry, catalogLayout } from "../../../services/machines/log/catalog_items.ts";
import { plainName } from "../../../services/machines/log/command.ts";
import { orderedKey, PackedMap } from "../../../services/memory/packed_map.ts";
import type { HeldLog } from "../../../services/move/logs/holdings.ts";

export interface LogCopy extends HeldLog {
  readonly group: GroupId;
}

const holdings = ["live", "handed-over", "none"] as const;

export class PackedCatalog {
  readonly #rows = new PackedMap();

  add(entry: CatalogEntry): void {
    this.#rows.set(entry.name, catalogLayout.pack(entry));
  }

  get(name: string): CatalogEntry | undefined {
    const row = this.#rows.get(name);
    return row && catalogLayout.unpack(row, name);
  }

  /** Sorted. */
  names(): Iterable<string> {
    return this.#rows.keys();
  }
}

export class PackedCopies {
  /** By name, group, and the rest of the stored name. */
  readonly #rows = new PackedMap();

  add(group: GroupId, { name, data, moves, isDeleted, next, batch }: HeldLog): void {
    const plain = plainName(name);
    const row = [group, holdings.indexOf(data), moves, Number(isDeleted), next];
    this.#rows.set(
      prefixOf(plain, group) + name.slice(plain.length),
      batch === undefined ? row : [...row, batch],
    );
  }

  /** All generations of the log, in all groups. */
  of(name: string): LogCopy[] {
    return Array.from(this.#rows.entries(`${name}\0`, `${name}\x01`), ([key, row]) => ({
      name: name + key.slice(prefixOf(name, row[0]!).length),
      group: row[0]!,
      data: holdings[row[1]!]!,
      moves: row[2]!,
      isDeleted: row[3] === 1,
      next: row[4]!,
      batch: row[5],
    }));
  }

  /** Sorted, without generations. */
  *names(): Generator<string, void> {
    let last = "";
    for (const key of this.#rows.keys()) {
      const name = key.slice(0, key.indexOf("\0"));
      if (name !== last) yield last = name;
    }
  }
}

function prefixOf(name: string, group: GroupId): string {
  return `${name}\0${orderedKey(group)}`;
}
