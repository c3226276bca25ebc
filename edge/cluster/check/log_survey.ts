/** Finds the logs about which a group and the catalog disagree. */
import type { GroupId } from "../../../core/ids.ts";
import { metaId } from "../../../core/topology.ts";
import type { FactsCall } from "../../../services/call/reads/facts.ts";
import { closedSuccessor } from "../../../services/call/restore/restoring.ts";
import { catalogGroup } from "../../../services/log/catalog_calls.ts";
import { catalogCall, heldLogsCall, logsPerPage } from "../../../services/move/logs/holdings.ts";
import { type CatalogEntry, floorName } from "../../../services/machines/log/catalog_items.ts";
import { generationOf, storedName } from "../../../services/machines/log/command.ts";
import { sortedUnion } from "../../../services/memory/sorted_union.ts";
import { stepwise } from "../../../services/call/pacing/stepwise.ts";
import type { ClusterDocument } from "../document/document.ts";
import type { Pass } from "./invariant.ts";
import { floorKey } from "../../../services/machines/log/floor.ts";
import { type LogCopy, PackedCatalog, PackedCopies } from "./packed_logs.ts";

export type LogDispute =
  /** `floor`: below this generation, the catalog cannot tell a deleted log from one whose creation it has lost. */
  & { readonly entry: CatalogEntry; readonly floor?: number }
  & (
    /** The group has missed a deletion, or the catalog a creation. */
    | { readonly kind: "deleted" | "unlisted"; readonly copy: LogCopy }
    /** The catalog lists it in a group that was removed, and no group has it. */
    | { readonly kind: "homeless" }
    /** The catalog has lost a sweep. `copy.next` is the floor of the group. */
    | { readonly kind: "swept"; readonly copy: LogCopy }
    | Misplaced
  );

/** A group or the catalog has missed a move, or its cancellation. */
export interface Misplaced {
  readonly kind: "misplaced";
  /** Undefined if the listed group was removed. */
  readonly home: LogCopy | undefined;
  readonly isHomeIntact: boolean;
  readonly strays: readonly LogCopy[];
  /** The highest count of moves that the catalog or any group has. */
  readonly moves: number;
}

export interface LogSurvey {
  readonly disputes: readonly LogDispute[];
  /** Whether every group has responded. */
  readonly isComplete: boolean;
}

export async function surveyLogs(pass: Pass): Promise<LogSurvey> {
  const { document, context } = pass;
  const groups = document.groups.filter(({ spans }) => spans.length === 0).map(({ id }) => id);
  const readCatalog = async (): Promise<PackedCatalog | null> => {
    const catalog = new PackedCatalog();
    const home = catalogGroup(context) ?? metaId;
    if (await readPages(pass, catalogCall, home, (entry) => catalog.add(entry))) return catalog;
    for (const group of groups) pass.skip(group, "the catalog of logs cannot be read");
    return null;
  };
  const before = await readCatalog();
  if (before === null) return { disputes: [], isComplete: false };
  const copies = new PackedCopies();
  const isRead = await Promise.all(
    groups.map((group) => readPages(pass, heldLogsCall, group, (log) => copies.add(group, log))),
  );
  const checked = groups.filter((_, at) => isRead[at]);
  const copiesOf = (name: string): LogCopy[] =>
    copies.of(name).filter(({ group }) => checked.includes(group));
  const floor = before.get(floorName)?.generations ?? 0;
  const disputesAbout = (name: string): LogDispute[] => {
    const stored = before.get(name) ?? { name, home: 0, retention: null, generations: 0 };
    const entry = stored.home > 0 ? stored : { ...stored, generations: Math.max(stored.generations, floor) };
    // A name that is reserved for a restore stands for a deleted log.
    const asDeleted = closedSuccessor(document, entry.home) &&
      { ...entry, home: 0, generations: entry.generations + 1 };
    return disputesOf(document, checked, asDeleted ?? entry, copiesOf(name)).map((dispute) =>
      floor > 0 ? { ...dispute, floor } : dispute
    );
  };
  const disputes: LogDispute[] = [];
  for await (const names of stepwise(context, sortedUnion([before.names(), copies.names()]))) {
    disputes.push(...names.flatMap(disputesAbout));
  }
  // Logs below the floor could not be listed afterwards.
  if (!disputes.some(({ kind }) => kind === "unlisted")) {
    const entry = { name: floorName, home: 0, retention: null, generations: floor };
    for (const copy of copiesOf(floorKey)) {
      if (copy.next > floor) disputes.push({ kind: "swept", entry, copy });
    }
  }
  // Clients create and delete logs without a change of the configuration.
  const after = disputes.length === 0 ? before : await readCatalog();
  const isUnchanged = ({ entry: { name } }: LogDispute): boolean =>
    after !== null && JSON.stringify(before.get(name)) === JSON.stringify(after.get(name));
  return { disputes: disputes.filter(isUnchanged), isComplete: checked.length === groups.length };
}

function disputesOf(
  { groups, logMoves = [], lostGroups = [] }: ClusterDocument,
  checked: readonly GroupId[],
  entry: CatalogEntry,
  copies: readonly LogCopy[],
): LogDispute[] {
  const moveOf = ({ batch }: LogCopy) => logMoves.find(({ number }) => number === batch);
  if (copies.some((copy) => moveOf(copy) !== undefined && !moveOf(copy)!.isOver)) return [];
  // An unchecked group may be the one that knows of the log's move.
  if (logMoves.some(({ source }) => source === entry.home && !checked.includes(source))) return [];
  const name = storedName(entry.name, entry.generations);
  const kept = copies.filter(({ data, batch }) => data !== "none" || batch !== undefined);
  const [unlisted] = kept.filter((copy) =>
    generationOf(copy.name) >= entry.generations + Math.sign(entry.home)
  )
    .sort((a, b) => generationOf(b.name) - generationOf(a.name) || b.moves - a.moves);
  if (unlisted !== undefined) return [{ kind: "unlisted", entry, copy: unlisted }];
  const deleted = kept.filter((copy) => copy.name !== name && !copy.isDeleted && moveOf(copy) === undefined)
    .map((copy): LogDispute => ({ kind: "deleted", entry, copy }));
  const exists = groups.some(({ id }) => id === entry.home);
  const isBeingGivenUp = lostGroups.some(({ id, fenced }) => id === entry.home && fenced !== undefined);
  if (entry.home === 0 || isBeingGivenUp || exists && !checked.includes(entry.home)) return deleted;

  const current = copies.filter((copy) => copy.name === name);
  // A group serves a log of which it knows nothing as an empty one.
  const copyIn = (group: GroupId): LogCopy =>
    current.find((copy) => copy.group === group) ??
      { group, name, data: "live", moves: 0, next: 0, isDeleted: false };
  const { count = 0, origin = 0 } = entry.moved ?? {};
  const moves = Math.max(count, ...current.map((copy) => copy.moves));
  const home = exists ? copyIn(entry.home) : undefined;
  const isHomeIntact = home?.data === "live" && home.moves === count && moves === count &&
    home.batch === undefined;
  const strays = [...new Set([...current.map(({ group }) => group), origin])]
    .filter((group) => group !== entry.home && checked.includes(group)).map(copyIn)
    .filter(({ data, batch }) => data !== "none" || batch !== undefined)
    // The source of a completed move deletes its copy itself.
    .filter((copy) => !isHomeIntact || moveOf(copy) === undefined);
  if (strays.length === 0 && !exists) return [...deleted, { kind: "homeless", entry }];
  if (strays.length === 0 && isHomeIntact) return deleted;
  return [...deleted, { kind: "misplaced", entry, home, isHomeIntact, strays, moves }];
}

/** Returns false if the group has not responded to the end. */
async function readPages<Item extends { readonly name: string }>(
  pass: Pass,
  call: FactsCall<string, Item[]>,
  group: GroupId,
  take: (item: Item) => void,
): Promise<boolean> {
  for (let after = "";;) {
    const page = await pass.ask(call, group, after);
    if (page === null) return false;
    for await (const items of stepwise(pass.context, page)) items.forEach(take);
    if (page.length < logsPerPage) return true;
    after = page.at(-1)!.name;
  }
}
