/**
 * The stored form of a configuration with many key ranges, so that a change costs what it changes. The document has only
 * the recent edits of ranges. Older ones are in immutable layers, which are merged as in an LSM tree. See
 * docs/design/placement.md.
 *
 * With one entry for each range, giving up a group would need a transaction of unbounded size, and each start would scan all
 * entries. Fixed pages of ranges would rewrite a page for each tenant in a batch.
 */
import { assert } from "../../../core/assert.ts";
import type { GroupId } from "../../../core/ids.ts";
import {
  compareKeys,
  differenceOf,
  type KeyRange,
  rangeAt,
  withDifference,
} from "../../../core/key_ranges.ts";
import { type ClusterDocument, readDocument } from "./document.ts";

const format = 2;

/** Sets the group's range that begins at `from`, or without `to` deletes it. */
type Edit = readonly [group: GroupId, from: string, to?: string | null];

/** A JSON array of edits. */
export interface Layer {
  /** The version of the document that added it, and a checksum. Names sort by age. */
  readonly name: string;
  readonly bytes: number;
}

/** Sums over all ranges. They follow from the differences, and verify every result of applying edits. */
interface Totals {
  readonly checksum: number;
  /** The length of all bounds, in UTF-16 units. */
  readonly size: number;
}

export interface StoredRanges extends Totals {
  /** Oldest first. The first has all ranges of its version. */
  readonly layers: readonly Layer[];
  readonly recent: readonly Edit[];
}

/** The groups' `keys` are empty. */
interface LayeredDocument extends Omit<ClusterDocument, "format"> {
  readonly format: typeof format;
  readonly ranges: StoredRanges;
}

/** The bytes of layers, by name. */
export type Contents = ReadonlyMap<string, Uint8Array>;

/** A complete document, and how it is stored. */
export interface Stored {
  readonly document: ClusterDocument;
  /** Absent while the ranges are in the document. */
  readonly ranges?: StoredRanges;
  readonly contents?: Contents;
}

/** The JSON value for the configuration group and the node's file. */
export function jsonOf({ document, ranges }: Stored): ClusterDocument | LayeredDocument {
  return ranges === undefined ? document : { ...withoutRanges(document), format, ranges };
}

export function withoutRanges(document: ClusterDocument): ClusterDocument {
  return { ...document, groups: document.groups.map((group) => ({ ...group, keys: [] })) };
}

/** The document in a stored value, which may lack its ranges. Null for a format that this release cannot read. */
export function outlineOf(json: unknown): ClusterDocument | null {
  if (!isLayered(json)) return readDocument(json);
  const { ranges: _, ...rest } = json;
  return { ...rest, format: 1 };
}

/** The layers that `unpack` needs. */
export function layersOf(json: unknown): readonly Layer[] {
  return isLayered(json) ? json.ranges.layers : [];
}

export function isIntact({ name, bytes }: Layer, content: Uint8Array): boolean {
  return content.length === bytes && name.endsWith(`-${checksumOf(content)}`);
}

/**
 * Completes a stored value. `known` is any other version: unchanged ranges keep its identities, and if it is an
 * earlier one, only the newer edits are applied. Null if the value is unreadable, or its ranges fail their checksum.
 */
export function unpack(json: unknown, contents: Contents, known: Stored | null): Stored | null {
  const outline = outlineOf(json);
  if (outline === null) return null;
  if (!isLayered(json)) return { document: reusing(outline, known) };
  const { ranges } = json;
  const own = new Map(ranges.layers.map(({ name }) => [name, contents.get(name)!]));
  const build = (base: Stored | null, skipped: number): ClusterDocument | null => {
    const edits = byGroup([...ranges.layers.slice(skipped).map((one) => editsIn(one, own)), ranges.recent]);
    const groups = outline.groups.map((group) => ({
      ...group,
      keys: edited(keysOf(base?.document, group.id), edits.get(group.id)?.values() ?? []),
    }));
    const document = { ...outline, groups };
    const { checksum, size } = changesOf(base, document).totals;
    return checksum === ranges.checksum && size === ranges.size ? document : null;
  };
  const shared = ranges.layers.filter(({ name }, at) => known?.ranges?.layers[at]?.name === name).length;
  // This fails if `known` is newer, or from a history that a recovery has lost.
  const updated = shared > 0 ? build(known, shared) : null;
  if (updated !== null) return { document: updated, ranges, contents: own };
  const rebuilt = build(null, 0);
  return rebuilt && { document: reusing(rebuilt, known), ranges, contents: own };
}

/**
 * The stored form of the document that follows `before`. It adds at most one layer, which is then the last.
 * `inlineBytes`: how much of the ranges the document itself may hold.
 */
export function pack(document: ClusterDocument, before: Stored, inlineBytes: number): Stored {
  if (before.ranges === undefined) {
    const fits = inlineBytes === Infinity ||
      rangeCountOf(document) < inlineBytes &&
        encode(document.groups.map(({ keys }) => keys)).length <= inlineBytes;
    if (fits) return { document };
  }
  const { edits, totals } = changesOf(before.ranges === undefined ? null : before, document);
  const layers = [...before.ranges?.layers ?? []];
  const contents = new Map(before.contents);
  let recent = merged([before.ranges?.recent ?? [], edits]);
  let content = encode(recent);
  if (layers.length === 0 || content.length > inlineBytes) {
    // Each layer is less than half as large as the one before, so an edit is rewritten a logarithmic number of times.
    while (layers.length > 0 && layers.at(-1)!.bytes <= 2 * content.length) {
      const last = layers.pop()!;
      recent = layers.length > 0
        ? merged([editsIn(last, contents), recent])
        : changesOf(null, document).edits;
      content = encode(recent);
    }
    const name = `${String(document.version).padStart(12, "0")}-${checksumOf(content)}`;
    layers.push({ name, bytes: content.length });
    contents.set(name, content);
    recent = [];
  }
  // What every node will read must be what was meant.
  const stored = unpack(jsonOf({ document, ranges: { ...totals, layers, recent } }), contents, before);
  assert(
    stored !== null,
    "Cannot change the cluster: its key ranges would not be stored correctly; nothing was changed. Please report this bug",
  );
  return stored;
}

export function rangeCountOf({ groups }: Pick<ClusterDocument, "groups">): number {
  return groups.reduce((sum, { keys }) => sum + keys.length, 0);
}

function isLayered(json: unknown): json is LayeredDocument {
  return (json as LayeredDocument | null)?.format === format;
}

const none: readonly KeyRange[] = [];

function keysOf(document: ClusterDocument | undefined, id: GroupId): readonly KeyRange[] {
  return document?.groups.find((group) => group.id === id)?.keys ?? none;
}

/** The edits that lead from `before`, which has totals, to the document; and the totals afterwards. */
function changesOf(before: Stored | null, document: ClusterDocument): { edits: Edit[]; totals: Totals } {
  const edits: Edit[] = [];
  let { checksum = 0, size = 0 } = before?.ranges ?? {};
  const count = (group: GroupId, { from, to }: KeyRange, sign: number): void => {
    checksum = checksum + sign * hashOf(to ?? "", hashOf(from, group)) >>> 0;
    size += sign * (from.length + (to?.length ?? 0));
  };
  for (const id of new Set([...before?.document.groups ?? [], ...document.groups].map(({ id }) => id))) {
    const { removed, added } = differenceOf(keysOf(before?.document, id), keysOf(document, id));
    for (const range of removed) {
      count(id, range, -1);
      edits.push([id, range.from]);
    }
    for (const range of added) {
      count(id, range, 1);
      edits.push([id, range.from, range.to]);
    }
  }
  return { edits, totals: { checksum, size } };
}

/** The last edit of each range. */
function byGroup(lists: readonly (readonly Edit[])[]): Map<GroupId, Map<string, Edit>> {
  const groups = new Map<GroupId, Map<string, Edit>>();
  for (const edits of lists) {
    for (const edit of edits) {
      if (!groups.has(edit[0])) groups.set(edit[0], new Map());
      groups.get(edit[0])!.set(edit[1], edit);
    }
  }
  return groups;
}

function merged(lists: readonly (readonly Edit[])[]): Edit[] {
  return [...byGroup(lists).values()].flatMap((edits) => [...edits.values()]);
}

/** An edit that has been applied before changes nothing. */
function edited(keys: readonly KeyRange[], edits: Iterable<Edit>): readonly KeyRange[] {
  const removed: KeyRange[] = [];
  const added: KeyRange[] = [];
  for (const [, from, to] of [...edits].sort((a, b) => compareKeys(a[1], b[1]))) {
    const around = rangeAt(keys, from);
    const old = around?.from === from ? around : undefined;
    if (old?.to === to) continue;
    if (old !== undefined) removed.push(old);
    if (to !== undefined) added.push({ from, to });
  }
  return withDifference(keys, { removed, added });
}

function reusing(document: ClusterDocument, known: Stored | null): ClusterDocument {
  if (known === null) return document;
  const groups = document.groups.map((group) => {
    const old = keysOf(known.document, group.id);
    return { ...group, keys: withDifference(old, differenceOf(old, group.keys)) };
  });
  return { ...document, groups };
}

function encode(value: unknown): Uint8Array {
  return new TextEncoder().encode(JSON.stringify(value));
}

function editsIn({ name }: Layer, contents: Contents): readonly Edit[] {
  return JSON.parse(new TextDecoder().decode(contents.get(name)));
}

/** One step of FNV-1a, with a shift so that high bits affect low ones. */
function mix(hash: number, unit: number): number {
  const product = Math.imul(hash ^ unit, 0x01000193);
  return product ^ product >>> 15;
}

function hashOf(text: string, seed: number): number {
  let hash = mix(mix(0x811c9dc5, seed), text.length);
  for (let at = 0; at < text.length; at++) hash = mix(hash, text.charCodeAt(at));
  return mix(hash, 0);
}

function checksumOf(content: Uint8Array): string {
  let hash = 0x811c9dc5;
  for (let at = 0; at < content.length; at++) hash = mix(hash, content[at]!);
  return (hash >>> 0).toString(16).padStart(8, "0");
}
