/**
 * How the changes of a watch travel between nodes. Several in one reply are a flat list of their fields, because nested objects
 * would cost more CPU time than the rest of an event's path.
 */
import { assert } from "../../../core/assert.ts";
import { parsePosition } from "../../../core/position.ts";
import type { Context } from "../../call/context.ts";
import { KvEntry } from "../../kv/entry.ts";
import type { KeyChange, WatchEvent } from "../../kv/local_changes.ts";
import { binaryBytes, binaryString } from "../../memory/bytes.ts";
import { binaryText } from "../../memory/text.ts";
import type { GroupItem } from "./remote_source.ts";

/** Arrives as the list of its items. */
export class ChangeList {
  readonly items: readonly GroupItem<KeyChange>[];

  constructor(items: readonly GroupItem<KeyChange>[]) {
    this.items = items;
  }
}

/**
 * `key` is a binary string, and null for `caught-up`. `bytes` is null for a deletion, and for a renewal, which has the entry's
 * version as its position and `expiresAtMs` as its deadline.
 */
type Row = [
  position: string,
  key: string | null,
  bytes: Uint8Array | null,
  type: string,
  deadline: number | null,
  more: boolean,
];
const rowLength = 6;

export function packChanges({ items }: ChangeList): unknown[] {
  const fields: Row[number][] = [];
  for (const item of items) {
    assert(item.kind !== "stalled", "Cannot put a stall in a list of changes");
    if (item.kind === "renew") {
      fields.push(item.version, binaryString(item.keyBytes), null, "", item.expiresAtMs, false);
      continue;
    }
    const { position } = item;
    if (item.kind !== "events") fields.push(position, null, null, "", null, false);
    else {
      for (const change of item.events) {
        const more = change.more === true;
        if (change.kind === "delete") {
          fields.push(position, binaryString(change.keyBytes), null, "", null, more);
        } else {
          const entry = change.entry as KvEntry;
          fields.push(
            position,
            binaryString(entry.keyBytes),
            entry.bytes(),
            entry.type,
            entry.deadline,
            more,
          );
        }
      }
    }
  }
  return fields;
}

export function unpackChanges(
  fields: unknown[],
  context: Pick<Context, "cbor" | "times">,
): GroupItem<KeyChange>[] {
  const items: GroupItem<KeyChange>[] = [];
  const collect = byPosition();
  for (let at = 0; at < fields.length; at += rowLength) {
    const item = collect(changeOf(fields.slice(at, at + rowLength) as Row, context));
    if (item !== null) items.push(item);
  }
  return items;
}

function changeOf(
  [position, key, bytes, type, deadline, more]: Row,
  context: Pick<Context, "cbor" | "times">,
): WatchEvent {
  if (key === null) return { kind: "caught-up", position };
  if (bytes === null && deadline !== null) {
    return {
      kind: "renew",
      key: binaryText(key),
      keyBytes: binaryBytes(key),
      version: position,
      expiresAtMs: deadline,
    };
  }
  let change: KeyChange;
  if (bytes === null) change = { kind: "delete", key: binaryText(key), keyBytes: binaryBytes(key), position };
  else {
    const stored = { key, version: parsePosition(position)!, type, bytes };
    change = {
      kind: "put",
      entry: new KvEntry(deadline === null ? stored : { ...stored, deadline }, context),
    };
  }
  return more ? { ...change, more } : change;
}

/** Returns a function that collects changes, and returns an item at the last one of each position. */
export function byPosition(): (change: WatchEvent) => GroupItem<KeyChange> | null {
  let [events, bytes]: [KeyChange[], number] = [[], 0];
  return (change) => {
    if (change.kind === "caught-up" || change.kind === "renew") return change;
    events.push(change);
    bytes += change.kind === "put" ? change.entry.bytes().byteLength : change.keyBytes.byteLength;
    if (change.more) return null;
    const position = change.kind === "put" ? change.entry.version : change.position;
    const item = { kind: "events", position, events, bytes } as const;
    events = [];
    bytes = 0;
    return item;
  };
}
