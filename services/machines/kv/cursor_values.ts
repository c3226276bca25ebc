/** Reads the change at which a cursor stands, whose value may be on disk. */
import { assert } from "../../../core/assert.ts";
import type { Micros } from "../../../core/ids.ts";
import type { Position } from "../../../core/position.ts";
import { Reader } from "../../memory/bytes.ts";
import { readType } from "../../memory/content.ts";
import type { Changes } from "./changes.ts";
import type { Cursor } from "./cursor.ts";
import { keyAt as itemKeyAt } from "./entries.ts";
import { keepAliveContent } from "./renewals.ts";
import { deleteKind, noAddress } from "./run.ts";

/** An immutable copy. */
export interface Changed {
  /** Binary string. */
  readonly key: string;
  readonly position: Position;
  /** Null for a deletion. */
  readonly content: { readonly type: string; readonly bytes: Uint8Array } | null;
  /** The entry's expiry time as of this change. */
  readonly deadline?: Micros;
}

const reader = new Reader();
const noBytes = new Uint8Array(0);

/** The address of the item that the change has written, or `noAddress`. */
export function itemAt(changes: Changes, { keepAlive, purged, next }: Cursor): number {
  if (keepAlive !== null || purged !== null) return noAddress;
  const run = changes.runOf(next);
  const record = next - run.first;
  return run.kind(record) === deleteKind ? noAddress : changes.files.follow(run.written(record));
}

/** See `History.load`. `isCurrent`: whether the history still has these changes. */
export function loadValue(
  changes: Changes,
  cursor: Cursor,
  isCurrent: (changes: Changes) => boolean,
): Promise<void> | null {
  const address = cursor.item === null ? itemAt(changes, cursor) : noAddress;
  if (address === noAddress || changes.files.locate(address)) return null;
  const item = changes.files.read(address);
  if (!(item instanceof Promise)) {
    cursor.item = item;
    return null;
  }
  const { next } = cursor;
  const isWanted = (): boolean => isCurrent(changes) && cursor.next === next && !cursor.isLost;
  return item.then((bytes) => {
    if (isWanted()) cursor.item = bytes;
  }, (error) => {
    if (isWanted()) throw error;
  });
}

/** See `History.take`. */
export function takeChange(changes: Changes, cursor: Cursor): Changed {
  const { keepAlive, purged, next, item } = cursor;
  if (keepAlive === null && purged !== null) {
    cursor.advance(purged.position);
    changes.purged.noteRead();
    return purged;
  }
  const run = keepAlive?.run ?? changes.runOf(next);
  const record = keepAlive?.record ?? next - run.first;
  const [key, position] = [run.key(record), run.position(record)];
  cursor.advance(position);
  if (keepAlive !== null) return { key, position, content: keepAliveContent(run, record) };
  if (run.kind(record) === deleteKind) return { key, position, content: null };
  if (item === null) locate(changes, run.written(record));
  else reader.reset(item);
  reader.skip(itemKeyAt + key.length);
  const content = { type: readType(reader), bytes: reader.slice(reader.left) };
  // The reader must not keep a data file in memory.
  reader.reset(noBytes);
  const deadline = run.deadline(record);
  return deadline === null ? { key, position, content } : { key, position, content, deadline };
}

function locate({ files }: Changes, written: number): void {
  const address = files.follow(written);
  const isHere = files.locate(address);
  assert(isHere, "Cannot take a change: its value has not been loaded");
  reader.reset(files.bytes, files.at, files.at + files.size(address));
}
