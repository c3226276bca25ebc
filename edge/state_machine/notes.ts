/** Notes: the records that replicas append to their own partition's log of commands, to agree with each other. */

/** Of all notes with one `at` and `key`, the first in the log applies. */
export interface Statement {
  /** `sent`: what the partition gives to an exchange, or null if the command ends without it. `state`: a state's digest. */
  readonly note: "sent" | "state";
  /** The offset of the command, or of the `compare` note. */
  readonly at: number;
  readonly key: string;
  readonly digest: string | null;
  readonly version: number;
}

/** A replica has left a snapshot as it stopped, and could compare its state with no other. */
export interface Left {
  readonly note: "left";
  readonly next: number;
  readonly digest: string;
  readonly version: number;
  /** The offset from which it has applied commands as they arrived. */
  readonly since: number;
}

export type Note =
  | Statement
  | Left
  /** Replicas with a version compare their states here. */
  | { readonly note: "compare" }
  /** Asks for a snapshot that has the records before `next`. */
  | { readonly note: "snapshot"; readonly next: number }
  /** Asks replicas of lower versions to take a snapshot here, and to stand by. */
  | { readonly note: "handover"; readonly version: number }
  /** Later commands have this version. If its writer lacks the previous rules, it competes for those from `at` on too. */
  | { readonly note: "switch"; readonly version: number; readonly at?: number };

/** Replicas of 0.3.0 take a note for a value that no command awaits. Only at a switch to a version must they stop. */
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
