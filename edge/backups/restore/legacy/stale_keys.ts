/**
 * Finds the stale entries of a backup that has keys twice. A group that was recovered from a copy which had missed a move
 * still stores the keys, and 0.2.0 saved them. No entry names its group, but a file has the groups one after the other, so
 * the surrounding keys usually tell which copy is the owner's. Otherwise the newer one is, since a move keeps versions.
 */
import type { KeyRange } from "../../../../core/topology.ts";
import type { KeyHashes } from "../../../../services/backup/key_hashes.ts";
import { rangeFrom } from "../../../../services/machines/sorted_ranges.ts";
import { binaryString } from "../../../../services/memory/bytes.ts";
import { textBinary } from "../../../../services/memory/text.ts";
import type { Head, SavedEntry } from "../../file/content.ts";

export interface KeysFile {
  readonly head: Head;
  /** Yields the same entries each time. */
  entries(): AsyncIterable<readonly SavedEntry[]>;
}

export interface StaleKeys {
  /** Entries are numbered through all files, from 0. */
  readonly numbers: ReadonlySet<number>;
  /** The configured ranges with stale entries. They may also have keys that their owner had deleted. */
  readonly ranges: readonly KeyRange[];
}

interface Owned extends KeyRange {
  readonly group: string;
  /** As configured; the bounds above are binary strings. */
  readonly range: KeyRange;
}

interface Copy extends Required<Pick<SavedEntry, "version" | "expiresAtMs">> {
  readonly number: number;
  readonly file: KeysFile;
  readonly owned: Owned | undefined;
}

type Visit = (visitor: (key: string, copy: Copy) => void) => Promise<void>;

/** Reads the files three more times if some of the keys in `repeated` are there twice. */
export async function findStaleKeys(
  files: readonly KeysFile[],
  head: Head,
  repeated: KeyHashes,
): Promise<StaleKeys> {
  const visit = visitorOf(files, head);
  const byKey = new Map<string, Copy[]>();
  if (repeated.size > 0) {
    await visit((key, copy) => repeated.has(key) && byKey.set(key, [...byKey.get(key) ?? [], copy]));
  }
  const duplicates = [...byKey.values()].filter(({ length }) => length > 1);
  const numbers = new Set<number>();
  if (duplicates.length === 0) return { numbers, ranges: [] };

  // In each range, the entries of the owner have numbers between these two.
  const bounds = new Map(duplicates.map(([copy]) => [copy!.owned, { after: -1, before: Infinity }]));
  const sections = new Sections();
  await visit((_, copy) => sections.add(copy, !bounds.has(copy.owned)));
  for (const copies of duplicates) {
    const possible = copies.filter((copy) => sections.mayBeOwners(copy, copies));
    const valid = (possible.length > 0 ? possible : copies).reduce((a, b) => isNewer(b, a) ? b : a);
    const bound = bounds.get(valid.owned)!;
    for (const copy of copies.filter((copy) => copy !== valid)) {
      numbers.add(copy.number);
      // A key that is there once is dropped only if order and versions agree.
      if (possible.length !== 1 || copy.version > valid.version) continue;
      const { first, last } = copy.file === valid.file
        ? { first: copy.number, last: copy.number }
        : sections.spanOf(copy.file);
      if (copy.number < valid.number) bound.after = Math.max(bound.after, last);
      else bound.before = Math.min(bound.before, first);
    }
  }
  await visit((key, { owned, number }) => {
    const bound = bounds.get(owned);
    if (bound && !byKey.has(key) && (number <= bound.after || number >= bound.before)) numbers.add(number);
  });
  return { numbers, ranges: [...bounds.keys()].flatMap((owned) => owned?.range ?? []) };
}

/** Where the entries of each group are in the files, as far as the keys of undisputed ranges show it. */
class Sections {
  readonly #groups = new Map<string, Span>();
  readonly #files = new Map<KeysFile, Span>();

  add({ number, file, owned }: Copy, isUndisputed: boolean): void {
    extend(this.#files, file, number);
    if (isUndisputed && owned !== undefined && groupsIn(file).includes(owned.group)) {
      extend(this.#groups, owned.group, number);
    }
  }

  spanOf(file: KeysFile): Span {
    return this.#files.get(file)!;
  }

  /** `copies`: all with its key. Each is from another group. */
  mayBeOwners(copy: Copy, copies: readonly Copy[]): boolean {
    const { number, file, owned } = copy;
    const groups = groupsIn(file);
    const owner = groups.indexOf(owned?.group ?? "");
    const here = copies.filter((one) => one.file === file);
    const earlier = here.indexOf(copy);
    if (earlier > owner || here.length - earlier > groups.length - owner) return false;
    return groups.every((group, index) => {
      const span = this.#groups.get(group);
      if (span === undefined) return true;
      if (index !== owner) return index < owner ? span.last < number : number < span.first;
      const [first, last] = [Math.min(span.first, number), Math.max(span.last, number)];
      return here.every((other) => other === copy || other.number < first || other.number > last);
    });
  }
}

/** Of entry numbers, inclusive. */
interface Span {
  readonly first: number;
  readonly last: number;
}

function extend<K>(spans: Map<K, Span>, key: K, number: number): void {
  spans.set(key, { first: spans.get(key)?.first ?? number, last: number });
}

function groupsIn({ head: { part, groups, missing } }: KeysFile): readonly string[] {
  return part?.groups ?? (missing ? groups.filter((name) => !missing.groups.includes(name)) : groups);
}

/** A renewal keeps the version. */
function isNewer(a: Copy, b: Copy): boolean {
  return a.version > b.version || a.version === b.version && a.expiresAtMs > b.expiresAtMs;
}

function visitorOf(files: readonly KeysFile[], { layout }: Head): Visit {
  const ranges = (layout?.groups ?? []).flatMap(({ name: group, keys }) =>
    keys.map((range): Owned => ({
      group,
      range,
      from: textBinary(range.from),
      to: range.to && textBinary(range.to),
    }))
  ).sort((a, b) => a.from < b.from ? -1 : 1);
  return async (visitor) => {
    let number = 0;
    for (const file of files) {
      for await (const entries of file.entries()) {
        for (const { key: bytes, version, expiresAtMs = Infinity } of entries) {
          const key = binaryString(bytes);
          const next = ranges[rangeFrom(ranges, key)];
          const owned = next !== undefined && next.from <= key ? next : undefined;
          visitor(key, { number: number++, file, owned, version, expiresAtMs });
        }
      }
    }
  };
}
