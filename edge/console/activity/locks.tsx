/** The locks under a prefix. They have no index, so a bounded scan looks for the keys `NAME.lock/…`. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import type { Cluster } from "../api/cluster.ts";
import { pause } from "../api/follow.ts";
import { useLive } from "../api/live.ts";
import { groupOf, useOwners } from "../api/placement.ts";
import { asProblem, type Problem, requestJson, requestText } from "../api/request.ts";
import { usePermissions } from "../api/rights.ts";
import type { Entry } from "../data/entries.ts";
import { Expiry } from "../data/expiry.tsx";
import { pathOf } from "../data/key.ts";
import { addressOf } from "../parts/route.ts";
import { Empty, ProblemAlert } from "../parts/states.tsx";
import { Table } from "../parts/table.tsx";

interface Lock {
  readonly name: string;
  /** The first of its keys. */
  readonly holder: Entry;
  waiting: number;
}

interface Found {
  readonly locks: readonly Lock[];
  readonly searched: number;
  /** Where the search has stopped; null at the end of the range. */
  readonly next: string | null;
}

interface Page {
  readonly entries: readonly Entry[];
  readonly cursor: string | null;
}

const pageKeys = 1_000;
const keysMax = 10_000;
const locksMax = 100;
/** The pause between two searches, and the pause that each page of keys adds. */
const pollMs = 2_000;
const pageMs = 1_000;
const noteCharacters = 120;

export function scanPath(prefix: string, start: string | null): string {
  const range = new URLSearchParams({ prefix, ...start !== null && { start } });
  // A linearizable scan of several groups can delay their writers, and this one is repeated.
  return `/v1/kv?${range}&keys-only&limit=${pageKeys}&consistency=session`;
}

interface Props {
  readonly cluster: Cluster;
  readonly prefix: string;
  readonly start: string | null;
}

/** Give it a `key`, so that another range starts without the results of the last. */
export function Locks({ cluster: { status }, prefix, start }: Props): JSX.Element {
  const isReadable = usePermissions().readsPrefix(prefix);
  const owners = useOwners(status?.groups ?? []);
  const [found, show] = useState<Found | null>(null);
  const [notes, setNotes] = useState<ReadonlyMap<string, string>>(new Map());
  const [problem, setProblem] = useState<Problem | null>(null);
  useLive(async (signal) => {
    let known = notes;
    while (isReadable && !signal.aborted) {
      let pages = 0;
      try {
        const result = await search(scanPath(prefix, start), signal);
        pages = Math.floor(result.searched / pageKeys);
        show(result);
        setProblem(null);
        setNotes(known = await notesOf(result.locks, known, signal));
      } catch (error) {
        if (!signal.aborted) setProblem(asProblem(error));
      }
      await pause(pollMs + pages * pageMs, signal);
    }
  }, [isReadable]);
  if (!isReadable) return <Empty>This token may not list the keys that begin with “{prefix}”.</Empty>;
  if (found === null) return problem === null ? <Empty>Loading…</Empty> : <ProblemAlert problem={problem} />;
  const rows = found.locks.map(({ name, holder, waiting }) => ({
    id: holder.key,
    cells: [
      <a key="name" href={addressOf("keys", { prefix: `${name}.lock/` })}>{name}</a>,
      ...status === null ? [] : [groupOf(owners, holder)],
      notes.get(holder.key) || null,
      waiting,
      <Expiry key="expiry" atMs={holder.expiresAtMs!} />,
      <code key="token">{holder.version}</code>,
    ],
  }));
  return (
    <>
      <ProblemAlert problem={problem} />
      <Table
        headings={[
          "lock",
          ...status === null ? [] : ["group"],
          "holder",
          "waiting",
          "expires",
          "fencing token",
        ]}
        rows={rows}
        empty={found.next === null && start === null ? "No lock is held." : "No lock is among these keys."}
      />
      {found.next !== null && (
        <p class="hint">
          Searched {found.searched.toLocaleString("en")} keys. Enter a prefix, or{" "}
          <a href={addressOf("activity", { show: "locks", filter: prefix, start: found.next })}>continue</a>.
        </p>
      )}
    </>
  );
}

async function search(path: string, signal: AbortSignal): Promise<Found> {
  const locks: Lock[] = [];
  let searched = 0;
  for (let more = "";;) {
    const { entries, cursor } = await requestJson<Page>(path + more, { signal });
    for (const entry of entries) {
      // See services/kv/lock.ts.
      const name = entry.expiresAtMs === undefined
        ? undefined
        : /^(.+)\.lock\/[0-9a-f]{20}$/s.exec(entry.key)?.[1];
      const last = locks.at(-1);
      // The search never stops among the keys of one lock, or a waiter would look like the holder.
      if (last !== undefined && name === last.name) last.waiting++;
      else if ((searched >= keysMax || locks.length >= locksMax) && entry.key64 === undefined) {
        return { locks, searched, next: entry.key };
      } else if (searched >= 2 * keysMax) return { locks, searched, next: entry.key };
      else if (name !== undefined) locks.push({ name, holder: entry, waiting: 0 });
      searched++;
    }
    if (cursor === null) return { locks, searched, next: null };
    more = `&cursor=${encodeURIComponent(cursor)}`;
  }
}

/** The note of each holder, by its key. A note never changes, so it is read once. */
async function notesOf(
  locks: readonly Lock[],
  known: ReadonlyMap<string, string>,
  signal: AbortSignal,
): Promise<ReadonlyMap<string, string>> {
  const notes = new Map<string, string>();
  for (const { holder } of locks) {
    const note = known.get(holder.key) ?? await requestText(pathOf(holder), { signal }).catch((error) => {
      // It has been released since the scan.
      if (asProblem(error).status === 404) return "";
      throw error;
    });
    notes.set(holder.key, note.slice(0, noteCharacters));
  }
  return notes;
}
