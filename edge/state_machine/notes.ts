/**
 * Notes are control records that replicas append to their own partition's command log. All replicas read them in the
 * same order, and so agree on exchanged values, digests of the state, snapshots and versions.
 */

/**
 * A note in which a replica proposes a digest. Among the statements with the same `at` and `key`, the first in the log
 * is binding, and a replica with another digest has diverged.
 */
export interface Statement {
  /**
   * `sent`: `digest` identifies the value that the partition sends to an exchange, or is null if the command ends
   * without that exchange. `state`: `digest` is the digest of the state at a `compare` note.
   */
  readonly note: "sent" | "state";
  /** The offset of the command, or of the `compare` note. */
  readonly at: number;
  readonly key: string;
  readonly digest: string | null;
  readonly version: number;
}

/**
 * Announces the final snapshot of a replica that has stopped. That replica can no longer take part in a comparison, so
 * the others compare their states with this digest.
 */
export interface Left {
  readonly note: "left";
  readonly next: number;
  readonly digest: string;
  readonly version: number;
  /** The offset at which that replica's replay ended. A lower offset means that it has run longer. */
  readonly since: number;
}

export type Note =
  | Statement
  | Left
  /** Replicas with a version compare their states here. */
  | { readonly note: "compare" }
  /** Requests a snapshot that includes the records before `next`. */
  | { readonly note: "snapshot"; readonly next: number }
  /** Asks replicas of lower versions to take a snapshot at this note, and to become standbys. */
  | { readonly note: "handover"; readonly version: number }
  /**
   * Commands after this note are applied under `version`. `at` is set if the replica that appended the note also
   * applies the waiting commands from offset `at` on under `version`, usually because its code does not implement the
   * previous version. An older replica may still complete those commands first; the recorded result of each decides
   * which version applies.
   */
  | { readonly note: "switch"; readonly version: number; readonly at?: number };

/** A note is stored as an exchanged value that no command waits for. A `switch` to a version above 0 has format 2 instead. */
export function noteRecord(note: Note): string {
  const isFence = note.note === "switch" && note.version > 0;
  return JSON.stringify({ ...note, ...isFence ? { v: 2 } : { kind: "value", of: "", round: 0, from: "-" } });
}

export function parseNote(fields: Readonly<Record<string, unknown>>): Note | null {
  const { note, at, key, digest, version, next, since } = fields;
  if (note === "compare") return { note };
  if (note === "snapshot") return isNatural(next) ? { note, next } : null;
  if (!isNatural(version)) return null;
  if (note === "left" && isNatural(next) && isNatural(since) && typeof digest === "string") {
    return { note, next, digest, version, since };
  }
  if (note === "handover") return { note, version };
  if (note === "switch") return { note, version, ...isNatural(at) && { at } };
  const isValid = isNatural(at) && typeof key === "string" && (digest === null || typeof digest === "string");
  return isValid && (note === "sent" || note === "state") ? { note, at, key, digest, version } : null;
}

export function isNatural(value: unknown): value is number {
  return Number.isSafeInteger(value) && (value as number) >= 0;
}
