/** One page of the entries under a prefix, kept up to date by a watch. */
import { useState } from "preact/hooks";
import { asProblem, nodeNowMs, type Problem } from "../api/request.ts";
import { pause } from "../api/follow.ts";
import { readLines } from "../api/lines.ts";
import { useLive } from "../api/live.ts";
import { endAt, type KeyName, startAt } from "./key.ts";

export interface Entry extends KeyName {
  readonly version: string;
  readonly type: string;
  readonly expiresAtMs?: number;
  readonly text?: string;
  readonly base64?: string;
}

export interface Entries {
  readonly entries: readonly Entry[];
  /** The first key of the next page; null on the last one. */
  readonly next: KeyName | null;
}

export const pageEntries = 100;
/** Values may be large: a page ends after this many characters, even if it has few entries. */
const pageCharacters = 2_000_000;
/** Minimum interval between reloads of the page. */
const retryMs = 1_000;
const timerMsMax = 2 ** 31;

/** `prefix`: null to read nothing. `from`: the first key of the page; null for the beginning. */
export function useEntries(
  prefix: string | null,
  from: KeyName | null,
): { readonly page: Entries | null; readonly problem: Problem | null } {
  const [shown, show] = useState<{ readonly of: string; readonly page: Entries | null }>({
    of: "",
    page: null,
  });
  const [problem, setProblem] = useState<Problem | null>(null);
  const of = JSON.stringify([prefix, from]);
  useLive(async (signal) => {
    while (prefix !== null && !signal.aborted) {
      try {
        const { page, position } = await readPage(prefix, from, signal);
        if (signal.aborted) return;
        show({ of, page });
        setProblem(null);
        await Promise.all([changed(prefix, from, page, position, signal), pause(retryMs, signal)]);
      } catch (error) {
        if (signal.aborted) return;
        setProblem(asProblem(error));
        await pause(retryMs, signal);
      }
    }
  }, [of]);
  return { page: shown.of === of ? shown.page : null, problem };
}

async function readPage(
  prefix: string,
  from: KeyName | null,
  signal: AbortSignal,
): Promise<{ readonly page: Entries; readonly position: string }> {
  const enough = new AbortController();
  const entries: Entry[] = [];
  let characters = 0;
  let position = "";
  const range = `prefix=${encodeURIComponent(prefix)}${from === null ? "" : `&${startAt(from)}`}`;
  await readLines<Entry>(`/v1/kv?${range}&limit=${pageEntries + 1}`, (lines) => {
    for (const entry of lines) {
      if (characters > pageCharacters) return enough.abort();
      characters += (entry.text ?? entry.base64 ?? "").length;
      entries.push(entry);
    }
  }, {
    signal: AbortSignal.any([signal, enough.signal]),
    onBegin: (headers) => position = headers.get("carillon-position") ?? "",
  }).catch((error) => {
    if (!enough.signal.aborted) throw error;
  });
  const isFull = entries.length > pageEntries || enough.signal.aborted;
  return {
    page: { entries: isFull ? entries.slice(0, -1) : entries, next: isFull ? entries.at(-1)! : null },
    position,
  };
}

/**
 * Resolves when a key in the page's range has changed since `position`. Also resolves when an entry is due to expire,
 * because watches do not report renewals.
 */
async function changed(
  prefix: string,
  from: KeyName | null,
  { entries, next }: Entries,
  position: string,
  signal: AbortSignal,
): Promise<void> {
  const seen = new AbortController();
  const dueMs = Math.min(...entries.map(({ expiresAtMs = Infinity }) => expiresAtMs)) - nodeNowMs();
  const timer = dueMs < timerMsMax ? setTimeout(() => seen.abort(), dueMs) : undefined;
  // Watching only the page spares the groups of later keys.
  const range = next === null
    ? `prefix=${encodeURIComponent(prefix)}`
    : `${startAt(from ?? { key: prefix })}&${endAt(next)}`;
  const parameters = `${range}&after=${position}`;
  await readLines<{ readonly kind: string; readonly key?: string }>(`/v1/watch?${parameters}`, (lines) => {
    const isHere = ({ key }: { readonly key?: string }): boolean =>
      key !== undefined && key >= (from?.key ?? "") && (next === null || key < next.key);
    if (lines.some(isHere)) seen.abort();
  }, { signal: AbortSignal.any([signal, seen.signal]) }).catch((error) => {
    if (!seen.signal.aborted && asProblem(error).code !== "compacted") throw error;
  }).finally(() => clearTimeout(timer));
}

/** The decoded length of a base64 string. */
export function bytesIn(base64: string): number {
  return Math.floor(base64.replace(/=+$/, "").length * 3 / 4);
}
