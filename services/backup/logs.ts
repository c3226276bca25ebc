/**
 * The logs of a backup. A log's group has its records and knows whether it was deleted; only the catalog
 * knows of logs that were never written. The two may be briefly inconsistent.
 */
import { groupName, type Topology } from "../../core/topology.ts";
import type { LogInfo, LogRecord, Retention } from "../api.ts";
import { closedSuccessor } from "../call/restore/restoring.ts";
import type { Context } from "../call/context.ts";
import type { Catalog } from "../machines/log/catalog.ts";
import { generationOf, plainName, storedName } from "../machines/log/command.ts";
import type { Holding } from "../machines/log/moves.ts";
import { OneRecord } from "../log/record.ts";
import type { BackedUpQueue, JobPage } from "../queue/backup.ts";
import type { StoredRecord } from "../machines/log/tail_run.ts";
import type { GroupView } from "./view.ts";
import { stepwise } from "../call/pacing/stepwise.ts";
import { sortedUnion } from "../memory/sorted_union.ts";
import type { ReceivedLog } from "./log_lists.ts";

export interface BackedUpLog
  extends Pick<LogInfo, "name" | "group" | "first" | "next" | "retention">, BackedUpQueue {
  /** Only in a part. Of a log that is in several parts, the copy with the highest generation, then `moves`, is valid. */
  readonly copy?: LogCopy;
  /** Yields all records in order, in batches. */
  records(): AsyncIterable<readonly LogRecord[]>;
  /** With `hasJobs`. Call it after `records` has ended. */
  jobs?(): AsyncIterable<JobPage>;
}

export interface LogCopy {
  readonly generation: number;
  /** How often the log had moved. */
  readonly moves: number;
}

export interface Listed {
  readonly name: string;
  readonly group: string;
  /** The log's generation. */
  readonly generation: number;
  readonly retention: Retention | null;
  /** The group in which it was created, if it has moved. Only in lists from this node's catalog. */
  readonly origin?: string;
  /** With `origin`: how often it has moved. */
  readonly moves?: number;
}

/** The contents of the catalog at one moment. */
export interface ListedLogs {
  /** Sorted. They may include deleted logs. */
  names(): Iterable<string>;
  within(first: string, final: string): readonly Listed[];
}

export interface Listing<Logs = ListedLogs | null> {
  /** At the backup's position, or before it. */
  readonly before: Logs;
  /** After the position. None if `before` is at the position. */
  readonly after: Logs;
}

/** The existing logs in a range of names, sorted. Those in groups without a view are `absent`. */
interface LogPage {
  /** Each is built only when it is read, since it has the state of its queue. */
  readonly logs: readonly (() => BackedUpLog)[];
  readonly absent: readonly Listed[];
  readonly deletedAfterMove: readonly Pick<Listed, "name" | "generation">[];
}

/** A group's logs in that range, by stored name. */
interface PageView extends Pick<GroupView, "group" | "records"> {
  readonly logs: ReadonlyMap<string, ReceivedLog>;
  readonly floor: number;
}

export function listedIn({ orderer }: Context, catalog: Catalog, hasMoves: boolean): ListedLogs {
  const [view, topology] = [catalog.view(), { ...orderer.topology }];
  return {
    names: () => view.keys(),
    within: (first, final) =>
      [...view.entries(first, `${final}\0`)].filter(([, { home }]) => home > 0)
        .map(([name, { home, generations, retention, moved }]) => ({
          name,
          group: closedSuccessor(topology, home)?.name ?? groupName(topology, home),
          generation: generations,
          retention,
          ...hasMoves && moved && { origin: groupName(topology, moved.origin), moves: moved.count },
        })),
  };
}

/** Returns a function that yields the same pages at each call, one in each tick. */
export function logPages(
  context: Context,
  views: readonly GroupView[],
  { before, after }: Listing,
  isPart: boolean,
): () => AsyncGenerator<LogPage, void> {
  const topology = { ...context.orderer.topology };
  const withLogs = views.filter(({ logs }) => logs !== null);
  return async function* () {
    const lists = [before, after, ...withLogs.map(({ logs }) => logs)];
    for await (const names of stepwise(context, sortedUnion(lists.map((list) => list?.names() ?? [])))) {
      const range = [names[0]!, names.at(-1)!] as const;
      const paged = withLogs.map((view): PageView => (
        {
          group: view.group,
          floor: view.logs!.floor,
          logs: new Map(view.logs!.within(...range)),
          records: (name) => view.records(name),
        }
      ));
      const listing = { before: before?.within(...range) ?? [], after: after?.within(...range) ?? [] };
      yield logsOf(context, topology, paged, listing, isPart);
    }
  };
}

function logsOf(
  { cbor }: Context,
  topology: Topology,
  views: readonly PageView[],
  listing: Listing<readonly Listed[]>,
  isPart: boolean,
): LogPage {
  const byGroup = new Map(views.map((one) => [one.group, one]));
  const locate = locator(topology, byGroup, listing.before, isPart);
  const newest = new Map(listing.before.map((log) => [log.name, locate(log)]));
  // A log may have arrived in a group after the position, and would look empty in that group's view. The views show
  // only the moves up to the position, so the search starts from an earlier group.
  const after = listing.after.map((log) => {
    if (log.origin === undefined || !byGroup.has(log.group)) return locate(log);
    const known = newest.get(log.name);
    return locate({ ...log, group: known?.generation === log.generation ? known.group : log.origin });
  });
  const note = (log: Listed): void => {
    if (log.generation > (newest.get(log.name)?.generation ?? -1)) newest.set(log.name, log);
  };
  // A log may have records before the catalog lists it.
  for (const { group, logs } of byGroup.values()) {
    for (const [name, { holding }] of logs) {
      if (holding?.data === "none") continue;
      note(locate({ name: plainName(name), group, generation: generationOf(name), retention: null }));
    }
  }
  const summaryOf = ({ name, group, generation }: Listed): ReceivedLog | undefined =>
    byGroup.get(group)?.logs.get(storedName(name, generation));
  const isDeleted = (log: Listed): boolean => {
    const summary = summaryOf(log);
    if (summary !== undefined) return summary.log?.isDeleted === true;
    return log.generation < (byGroup.get(log.group)?.floor ?? 0);
  };
  const lacking = topology.groups.find(({ name, spans }) => spans.length === 0 && !byGroup.has(name))?.name;
  for (const log of after) {
    const known = newest.get(log.name);
    const step = log.generation - (known?.generation ?? -1);
    // A log that may have existed at the position is kept, even if its name has been reused since.
    if (step < 0 || step > 0 && known !== undefined && !isDeleted(known)) continue;
    // A group without a view may have had a generation that neither listing shows.
    const group = step > 1 && byGroup.has(log.group) ? lacking ?? log.group : log.group;
    newest.set(log.name, { ...log, group });
  }
  const existing = [...newest.values()].filter((log) => !isDeleted(log)).sort((a, b) =>
    a.name < b.name ? -1 : 1
  );
  const logs = existing.filter(({ group }) => byGroup.has(group)).map((listed) => (): BackedUpLog => {
    const { name, group, generation } = listed;
    const { log, queue, retention = listed.retention, holding } = summaryOf(listed) ?? {};
    const saved = queue?.() ?? { consumers: [] };
    let batches: AsyncIterator<readonly StoredRecord[]>;
    let pages: readonly StoredRecord[] | undefined;
    return {
      name,
      group,
      ...retention && { retention },
      first: log?.first ?? 0,
      next: log?.next ?? 0,
      ...saved,
      ...isPart && { copy: { generation, moves: holding?.moves ?? 0 } },
      async *records() {
        if (log === undefined) return;
        batches = byGroup.get(group)!.records(storedName(name, generation))[Symbol.asyncIterator]();
        for (let batch; pages === undefined && !(batch = await batches.next()).done;) {
          const records = batch.value.filter(({ offset }) => offset < log.next);
          if (records.length < batch.value.length) pages = batch.value.slice(records.length);
          // The times are not corrected for clocks that were set back: a state machine must replay the ones that it applied.
          yield records.map((record) => new OneRecord(record, cbor));
        }
      },
      ...saved.hasJobs && {
        async *jobs() {
          for (; pages !== undefined; pages = (await batches.next()).value) {
            for (const { type, bytes } of pages) yield { ...type !== "" && { consumer: type }, bytes };
          }
        },
      },
    };
  });
  return {
    logs,
    absent: existing.filter(({ group }) => !byGroup.has(group)),
    deletedAfterMove: isPart ? deletedAfterMove(views) : [],
  };
}

function deletedAfterMove(
  views: readonly PageView[],
): readonly Pick<Listed, "name" | "generation">[] {
  return views.flatMap(({ logs }) => [...logs])
    .filter(([, { log, holding }]) => log?.isDeleted === true && holding !== undefined)
    .map(([stored]) => ({ name: plainName(stored), generation: generationOf(stored) }));
}

/**
 * Returns a function that corrects a log's group to the one that had it at the backup position, which the catalog does not
 * tell if the log was moving. It belongs to its source until the target owns it.
 */
function locator(
  topology: Topology,
  views: ReadonlyMap<string, PageView>,
  before: readonly Listed[],
  isPart: boolean,
): (log: Listed) => Listed {
  type Held = Holding & { readonly group: string };
  const [holders, former] = [new Map<string, Held>(), new Map<string, Held>()];
  for (const [group, { logs }] of views) {
    for (const [name, { holding = { data: "live", moves: 0 } as const }] of logs) {
      const latest = holding.data === "none" ? former : holders;
      if (holding.moves > (latest.get(name)?.moves ?? -1)) latest.set(name, { ...holding, group });
    }
  }
  const listed = new Map(before.map((log) => [storedName(log.name, log.generation), log]));
  return (log) => {
    const stored = storedName(log.name, log.generation);
    const [holder, last] = [holders.get(stored), former.get(stored)];
    const latest = (last?.moves ?? -1) > (holder?.moves ?? -1) ? last : holder;
    if (latest === undefined) return log;
    // A recovery has brought back a copy from before a move.
    const { moves = 0, group } = listed.get(stored) ?? log;
    if (listed.has(stored) && latest.data === "live" && latest.moves < moves && !views.has(group)) {
      return { ...log, group };
    }
    const other = latest.other === undefined ? undefined : groupName(topology, latest.other);
    // A group without a view may own the log by now.
    if (other !== undefined && !views.has(other)) {
      if (isPart) return { ...log, group: latest === holder ? latest.group : other };
      return views.has(log.group) ? { ...log, group: other } : log;
    }
    return { ...log, group: holder?.group ?? other! };
  };
}
