/** Reads, writes and deletes one entry. Every change is a compare-and-set. */
import { Problem, request, requestJson } from "../api/request.ts";
import { bytesIn, type Entry } from "./entries.ts";
import { isSame, type KeyName, pathOf, scanFor } from "./key.ts";

export interface Draft {
  readonly key: string;
  /** The version that the draft is based on; null if there was no entry. */
  readonly version: string | null;
  readonly type: string;
  /** Null for binary data. Line endings are \n, because a text area normalizes them. */
  readonly text: string | null;
  /** The text as it is stored. */
  readonly stored: string;
  /** The length of binary data. */
  readonly bytes: number;
  /** When the stored entry expires; null if it has no TTL. */
  readonly expiresAtMs: number | null;
  /** As typed: a new TTL, "none", or nothing to leave the expiry as it is. */
  readonly ttl: string;
}

export function newDraft(key: string): Draft {
  return { key, version: null, type: "", text: "", stored: "", bytes: 0, expiresAtMs: null, ttl: "" };
}

export function draftOf({ key, version, type, text, base64 = "", expiresAtMs }: Entry): Draft {
  return {
    key,
    version,
    type,
    text: text === undefined ? null : typed(text),
    stored: text ?? "",
    bytes: bytesIn(base64),
    expiresAtMs: expiresAtMs ?? null,
    ttl: "",
  };
}

/** Uses a scan, which returns the stored content type. A plain GET always has a type, even if none was stored. */
export async function readEntry(name: KeyName): Promise<Draft> {
  const scan = (isAlone: boolean): Promise<{ entries: Entry[] }> =>
    requestJson(`/v1/kv?${scanFor(name, isAlone)}&limit=1`);
  const { entries: [entry] } = await scan(false).catch((error) => {
    if (error instanceof Problem && error.code === "forbidden") return scan(true);
    throw error;
  });
  if (entry === undefined || !isSame(name, entry)) {
    throw new Problem(404, "not-found", `Key “${name.key}” does not exist.`);
  }
  return draftOf(entry);
}

/** Replaces `version` (null: creates the entry), and returns the draft with its new version. */
export async function putEntry(name: KeyName, draft: Draft, version: string | null): Promise<Draft> {
  const { type } = draft;
  const ttl = ttlFor(draft, version);
  const stored = withOriginalLineEndings(draft);
  const condition: Record<string, string> = version === null
    ? { "if-none-match": "*" }
    : { "if-match": `"${version}"` };
  const headers = {
    ...condition,
    ...asCurrent,
    ...(type === "" ? {} : { "content-type": type }),
    ...(ttl === "" ? {} : ttl === null ? { "carillon-remove-ttl": "1" } : { "carillon-ttl": ttl }),
  };
  try {
    const response = await request(pathOf(name), { method: "PUT", headers, body: stored });
    const expires = response.headers.get("carillon-expires-at");
    return {
      ...draft,
      stored,
      ttl: "",
      expiresAtMs: expires === null ? null : Date.parse(expires),
      version: /\w{20}/.exec(response.headers.get("etag") ?? "")?.[0] ?? null,
    };
  } catch (error) {
    // If an earlier response was lost, the entry already has the intended value.
    const current = currentIn(error);
    if (current?.text !== stored || current.type !== type) throw error;
    const { expiresAtMs = null } = current;
    if (ttl !== "" && (expiresAtMs === null) !== (ttl === null)) throw error;
    return { ...draft, stored, ttl: "", expiresAtMs, version: current.version };
  }
}

/** Null: no TTL. Empty: the entry keeps the one that it has. */
function ttlFor(draft: Draft, version: string | null): string | null {
  const typed = draft.ttl.trim();
  if (typed !== "") return typed.toLowerCase() === "none" ? null : typed;
  if (version !== null) return "";
  if (draft.expiresAtMs === null) return null;
  throw new Problem(
    0,
    "expired",
    "Not saved: this entry had a TTL and no longer exists. Enter a new TTL, or “none”.",
  );
}

/** Deletes the entry if it still has this version. Succeeds if it is already deleted. */
export async function deleteEntry(name: KeyName, version: string): Promise<void> {
  const headers = { "if-match": `"${version}"`, ...asCurrent };
  await request(pathOf(name), { method: "DELETE", headers }).catch((error) => {
    if (currentIn(error) !== null) throw error;
  });
}

/** The current entry after a conflict, or null if it was deleted. Undefined for any other problem. */
export function currentIn(error: unknown): Entry | null | undefined {
  return error instanceof Problem && error.code === "check-failed"
    ? error.facts["current"] as Entry | null
    : undefined;
}

/** Makes a failed conditional write return the current entry. */
const asCurrent = { prefer: "return=representation" };

/** Normalizes line endings as a text area does. */
function typed(text: string): string {
  return text.replace(/\r\n?/g, "\n");
}

/** Restores the line endings of the stored text. */
function withOriginalLineEndings({ text, stored }: Draft): string {
  if (text === null || text === typed(stored)) return stored;
  return text.replaceAll("\n", /\r\n?|\n/.exec(stored)?.[0] ?? "\n");
}
