/** The messages of state checks. They are sent as notes: a unique type byte followed by JSON. */
import type { LogEnd } from "../../../core/effects.ts";
import type { GroupId, NodeId } from "../../../core/ids.ts";
import { formatPosition, parsePosition, type Position } from "../../../core/position.ts";
import type { StateHash } from "../../../services/integrity/state_hash.ts";

/** One comparison of a replica at one position. */
export interface RoundId {
  readonly replica: string;
  /** The replica's group. A new group may have the name of a removed one, which a lagging node still has. */
  readonly home: GroupId;
  readonly position: Position;
  /** The initiating node, and a number that is unique among its rounds. */
  readonly by: NodeId;
  readonly number: number;
}

export type CheckMessage =
  & RoundId
  & (
    | { readonly kind: "ask" }
    /** `basis`: hashes are comparable only if this is equal. `ends`: of the sender's logs; 0.5.0 sends none. */
    | { readonly kind: "hash"; readonly basis: string; readonly hash: StateHash; readonly ends?: LogEnd[] }
    /** The sender has no hash. `applied` is its position if it has passed the requested one, and otherwise null. */
    | { readonly kind: "skip"; readonly applied: Position | null }
  );

const mark = 32;

export function isCheckNote(bytes: Uint8Array): boolean {
  return bytes[0] === mark;
}

export function encodeCheck(message: CheckMessage): Uint8Array {
  const applied = message.kind === "skip" && message.applied !== null
    ? formatPosition(message.applied)
    : undefined;
  const json = JSON.stringify({ ...message, position: formatPosition(message.position), applied });
  return new TextEncoder().encode(String.fromCharCode(mark) + json);
}

/** Returns null for a message that this version cannot decode. */
export function decodeCheck(bytes: Uint8Array): CheckMessage | null {
  let fields: Readonly<Record<string, unknown>>;
  try {
    fields = JSON.parse(new TextDecoder().decode(bytes.subarray(1))) ?? {};
  } catch {
    return null;
  }
  const { kind, replica, home, by, number, basis, hash, ends = [] } = fields;
  const position = positionIn(fields["position"]);
  if (
    typeof replica !== "string" || typeof home !== "number" || position === null || typeof by !== "number" ||
    typeof number !== "number"
  ) {
    return null;
  }
  const id = { replica, home, position, by, number };
  if (kind === "ask") return { ...id, kind };
  if (kind === "skip") return { ...id, kind, applied: positionIn(fields["applied"]) };
  if (kind !== "hash" || typeof basis !== "string" || typeof hash !== "object" || hash === null) return null;
  return Object.values(hash).every((part) => typeof part === "string") && Array.isArray(ends) &&
      ends.every(isLogEnd)
    ? { ...id, kind, basis, hash: hash as StateHash, ends }
    : null;
}

function isLogEnd(end: Partial<LogEnd> | null): boolean {
  const started = end?.snapshotMetadata?.started;
  return Array.isArray(started) && started.every((start) => typeof start?.instance === "number");
}

function positionIn(field: unknown): Position | null {
  return typeof field === "string" ? parsePosition(field) : null;
}
