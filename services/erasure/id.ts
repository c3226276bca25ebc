/**
 * The id of an erasure. It describes what must be erased, so no node stores it and any node can check it
 * (docs/design/store.md#knowing-that-it-is-complete). It is "e1" and a JSON array in base64url.
 */
import { CarillonError } from "../../core/errors.ts";
import type { GroupId } from "../../core/ids.ts";
import { type KeyRange, overlap, prefixEnd } from "../machines/keys.ts";

export type ErasureId = PurgeId | MoveId;

export interface PurgeId extends KeyRange {
  readonly kind: "purge";
  /** The major of the purge's position in each group that has ordered it. */
  readonly groups: readonly (readonly [GroupId, number])[];
}

export interface MoveId extends KeyRange {
  /** What has moved. A `prefix` has keys and logs. `from` is the prefix of `logs`, and the name of one `log`. */
  readonly kind: "keys" | "prefix" | "logs" | "log";
  /** The name of a region or a group. */
  readonly target: string;
  /** Only the logs of this group have moved. */
  readonly source?: string | undefined;
}

export function formatErasureId(id: ErasureId): string {
  const rest = id.kind === "purge"
    ? id.groups
    : id.source === undefined
    ? [id.target]
    : [id.target, id.source];
  const text = btoa(JSON.stringify([id.kind, id.from, id.to, ...rest]));
  return `e1${text.replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "")}`;
}

/** Throws `bad-request`. */
export function parseErasureId(text: string): ErasureId {
  const [kind, from, to, ...rest] = fieldsOf(text);
  if (
    isBinary(from) && (to === null || isBinary(to)) && overlap({ from, to }, { from, to }) && rest.length > 0
  ) {
    if (kind === "purge" && rest.every(isPair)) return { kind, from, to, groups: rest };
    const isMove = kind === "keys" || kind === "prefix" || kind === "logs" || kind === "log";
    // Rights are checked on the range, so the prefix must not reach beyond it.
    const end = kind === "keys" ? to : kind === "log" ? `${from}\0` : prefixEnd(from);
    if (isMove && to === end && rest.every(isBinary)) {
      return { kind, from, to, target: rest[0]!, source: rest[1] };
    }
  }
  throw new CarillonError(
    "bad-request",
    'Cannot check this erasure: its id is invalid; use the field "erasure" that erase, purge, place or a move has returned',
  );
}

function fieldsOf(text: string): readonly unknown[] {
  if (!/^e1[\w-]+$/.test(text)) return [];
  try {
    const fields: unknown = JSON.parse(atob(text.slice(2).replaceAll("-", "+").replaceAll("_", "/")));
    return Array.isArray(fields) ? fields : [];
  } catch {
    return [];
  }
}

function isBinary(value: unknown): value is string {
  return typeof value === "string" && !/[\u0100-\uffff]/.test(value);
}

function isPair(value: unknown): value is [number, number] {
  return Array.isArray(value) && value.length === 2 && value.every(Number.isSafeInteger);
}
