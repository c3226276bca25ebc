/**
 * Takes a backup from the nearest replica of each group. Each must open its view when it is exactly at the backup's position,
 * so none may have passed that position when it learns it. For replicas on other nodes it is chosen with a lead, which grows
 * if one has passed it already. The views are then streamed through this node, which stores nothing.
 * For a group on other nodes, a second replica opens the same view, and takes over if the first one fails.
 *
 * Replicas send keys in the order of their own files, so after a fail-over the keys that were already sent are skipped by their
 * hashes. Sorted keys would be easier to resume, but would read the disk at random in every backup.
 */
import { CarillonError } from "../../../core/errors.ts";
import { type GroupId, wallBeginsAtMs } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import { latest, type Position } from "../../../core/position.ts";
import { errorFrom } from "../../../core/reasons.ts";
import { groupById, type GroupSpec, groupsReaching, metaId, type Topology } from "../../../core/topology.ts";
import type { Context } from "../../call/context.ts";
import type { PeerConnection } from "../../call/peers/peers.ts";
import { isTemporary, policies } from "../../call/retry.ts";
import type { Stored } from "../../machines/kv/outcome.ts";
import { plainName } from "../../machines/log/command.ts";
import type { StoredRecord } from "../../machines/log/tail_run.ts";
import type { Backup, BackupOptions } from "../../backup/backup.ts";
import { confirmCatalog, confirmGroups, listedNow, mayLackGroups } from "../../backup/catalog.ts";
import type { MovingEntries } from "../../backup/copies.ts";
import { awaitingVotes, invalidated, unavailable, what } from "../../backup/errors.ts";
import { lackOf, unionOf } from "../../backup/missing.ts";
import { KeyHashes } from "../../backup/key_hashes.ts";
import type { Absence } from "../../backup/reach.ts";
import {
  appliedIn,
  backupStream,
  type SourceItem,
  type SourceRequest,
  type ViewSummary,
} from "../../backup/source.ts";
import { partitionsOf } from "../../call/partitions.ts";
import { rangesIn } from "../../kv/shares.ts";
import { countLogs, Taken } from "../../backup/taken.ts";
import type { GroupView } from "../../backup/view.ts";
import { LogSummaries, ReceivedCatalog } from "../../backup/log_lists.ts";
import { logsPerStep } from "../../call/pacing/stepwise.ts";

/** About the longest round trip between regions. It doubles with each attempt. */
const firstLeadMs = 250;
/** An attempt is also invalidated if a replica installs a checkpoint or keys move, which rarely happens repeatedly. */
const triesMax = 5;
const groupsChanged = "the groups changed during the backup";

/** Unless `partial` is set, throws `no-quorum` if a group is down. */
export async function takeBackup(context: Context, options: BackupOptions = {}): Promise<Backup> {
  for (let tries = 1;; tries++) {
    const stop = new AbortController();
    const abort = (): void => stop.abort();
    options.signal?.addEventListener("abort", abort);
    if (options.signal?.aborted) abort();
    try {
      // The configuration may have changed since the first attempt.
      const own = tries === 1 ? options : { ...options, scheduled: undefined };
      const result = await attempt(context, own, firstLeadMs * 2 ** (tries - 1), stop);
      if (typeof result !== "string") return result;
      if (tries === triesMax) throw invalidated(result);
      abort();
    } catch (error) {
      abort();
      throw error;
    } finally {
      options.signal?.removeEventListener("abort", abort);
    }
  }
}

/** Returns the reason if a concurrent change has invalidated the attempt. */
async function attempt(
  context: Context,
  options: BackupOptions,
  leadMs: number,
  stop: AbortController,
): Promise<Backup | string> {
  const { topology } = context.orderer;
  if (options.partial !== true) partitionsOf(topology).checkSettled("", null);
  const ordinary = (): GroupSpec[] => topology.groups.filter(({ spans }) => spans.length === 0);
  const groups = selected(ordinary(), options.groups);
  const fixed = options.at === undefined ? undefined : positionAt(topology, options.at);
  const isPart = options.groups !== undefined || fixed !== undefined;
  const absences: Absence[] = [];
  const checkAbsences = (hasRest: boolean): void => {
    if (absences.length > 0 && (options.partial !== true || !hasRest)) throw unavailable(absences, hasRest);
  };
  // Read before the quorum checks, so that the groups have every deletion that this list reflects.
  const before = listedNow(context);
  const topologyBefore = { ...topology };
  const standbys = new Map<GroupSpec, Promise<Connection | null>>();
  const opening = Promise.all(
    groups.map((group) =>
      Connection.open(context, group, options, stop).catch((error: unknown) => {
        absences.push(absenceOf(context, group, error));
        return null;
      })
    ),
  );
  // Nothing waits for a standby unless it is needed, so a slow or dead one does not delay the backup.
  for (const group of groups.filter((group) => needsStandby(context, group))) {
    standbys.set(group, Connection.open(context, group, options, stop, true).catch(() => null));
  }
  const sources = (await opening).filter((source) => source !== null);
  // This node may have given up a replica, which another one still has.
  if (absences.length > 0 && topology.groups !== topologyBefore.groups) return groupsChanged;
  absences.push(...sources.flatMap(({ confirmed }) => confirmed.absentLogs ?? []));
  checkAbsences(sources.length > 0);

  const confirmed = sources.map(({ confirmed }) => confirmed.position).reduce(latest);
  const local = sources.filter(({ isLocal }) => isLocal);
  // The replicas on this node get the position in this tick, so they cannot advance in between.
  const position = fixed ?? local.map(({ group }) => appliedIn(context, group.id))
    .reduce(latest, local.length < sources.length ? ahead(topology, confirmed, leadMs) : confirmed);
  const views: SourceView[] = [];
  let invalidReason: string | null = null;
  await Promise.all(sources.map(async (source, index) => {
    let standby = standbys.get(source.group)?.then((one) => one && viewAt(one, position));
    try {
      const item = await source.ask({ kind: "take", position, isPaged: true }).catch(
        async (error: unknown) => {
          // The replica may be the only one that is cut off. A standby without a view is not awaited, since it may be dead.
          const ready = await Promise.race([standby, null]);
          if (!ready) throw error;
          MARK: mark?.("backup: the standby replaces a replica that has no view", true, source.group.id);
          [source, standby] = [ready.source, undefined];
          return ready;
        },
      );
      if (item.kind === "taken") {
        const view = new SourceView(source, item.summary, standby);
        if (item.summary.hasMore) await view.receiveRest();
        views[index] = view;
        if (item.absentLogs !== undefined) absences.push(item.absentLogs);
      } else if (item.kind === "invalidated") invalidReason ??= item.why;
    } catch (error) {
      if (invalidReason !== null) return;
      const absence = absenceOf(context, source.group, error);
      // Another replica can serve the next attempt, which asks all of them for a quorum. A given time will have passed by then.
      const { code } = error as CarillonError;
      const mayBeCutOff = code === "no-quorum" && standbys.has(source.group) && fixed === undefined &&
        options.scheduled === undefined;
      if (code !== "unreachable" && !mayBeCutOff) absences.push(absence);
      else invalidReason = `a replica of group ${source.group.name} failed during the backup`;
    }
    // The others need not wait for the position.
    if (invalidReason !== null) stop.abort();
  }));
  if (invalidReason !== null) return invalidReason;
  const taken = views.filter(() => true);
  checkAbsences(taken.length > 0);

  const undecided = unionOf(taken.flatMap(({ summary }) => summary.undecided ?? []));
  if (undecided !== null && options.partial !== true) throw awaitingVotes(undecided);
  const listed = taken.find(({ listed }) => listed !== null)?.listed ?? null;
  // A part needs no other region, so it trusts this node's catalog. Only logs that were never written depend on that.
  // While the first group has the catalog, a backup needs the configuration group only if it finds traces of further groups.
  const isListed = isPart ||
    (listed === null
      ? await confirmCatalog(context, options)
      : !mayLackGroups(topologyBefore, taken, listed.groups) ||
        await confirmGroups(context, options, "groups"));
  if (!isListed && options.partial !== true) return "the list of logs moved during the backup";
  const ids = (some: readonly GroupSpec[]): string => some.map(({ id }) => id).join();
  if (!isPart && ids(ordinary()) !== ids(groups)) return groupsChanged;
  const listing = { before: listed ?? before, after: listed !== null || isPart ? null : listedNow(context) };
  const absent = topology.groups.filter(({ name, spans }) =>
    spans.length === 0
      ? !taken.some(({ group }) => group === name)
      : absences.some(({ groups }) => groups.includes(name))
  ).map(({ name }) => name);
  const lack = lackOf(absent, undecided, isListed);
  const logs = await countLogs(context, taken, listing, isPart);
  return new Taken(context, topologyBefore, position, taken, logs, lack, isPart);
}

function selected(groups: readonly GroupSpec[], names: readonly string[] | undefined): readonly GroupSpec[] {
  if (names === undefined) return groups;
  const known = groups.map(({ name }) => name);
  if (names.length > 0 && names.every((name) => known.includes(name))) {
    return groups.filter(({ name }) => names.includes(name));
  }
  const [subject, text] = [names.join(), `the groups that have data are ${known.join(", ")}`];
  throw errorFrom("bad-request", {
    kind: "unknown-group",
    subject,
    action: `back up ${JSON.stringify(subject)}`,
    text,
  });
}

/** After every command with this timestamp, so that a multi-group command is on one side of it in all groups. */
function positionAt({ order }: Topology, unixMs: number): Position {
  if (order.merge === "ts") return { major: (unixMs - wallBeginsAtMs) * 1_000, group: metaId, minor: 255 };
  throw new CarillonError(
    "bad-request",
    'Cannot make a backup at a given time: that needs cluster.merge = "ts"; make one of all groups, without a time',
  );
}

function ahead({ order, skipRate }: Topology, { major }: Position, leadMs: number): Position {
  const perMs = order.merge === "ts" ? 1_000 : skipRate / order.turn / 1_000;
  return { major: major + Math.ceil(leadMs * perMs), group: metaId, minor: 255 };
}

/** Throws the error unless it means that the group is unavailable. */
function absenceOf({ requests }: Context, { name }: GroupSpec, error: unknown): Absence {
  if (!isTemporary(error, policies.replica) || error.code === "overloaded" || requests.closed) throw error;
  return { groups: [name], isDown: error.code === "no-quorum" || error.code === "unreachable", cause: error };
}

/** A group that others span has logs only on nodes that replicate these too. */
function groupsNeeded(topology: Topology, group: GroupSpec): readonly GroupId[] {
  const reaching = groupsReaching(topology, group.id);
  const hasLogs = group.learners.some((node) =>
    reaching.every((id) => groupById(topology, id).learners.includes(node))
  );
  return hasLogs ? reaching : [group.id];
}

/** A replica on this node fails only together with the backup. */
function needsStandby({ orderer: { topology, self }, peers }: Context, group: GroupSpec): boolean {
  return group.learners.filter((node) => node !== self).length > 1 &&
    !groupsNeeded(topology, group).every((id) => peers.serves(id));
}

type Standby = Extract<SourceItem, { kind: "taken" }> & { readonly source: Connection };

async function viewAt(source: Connection, position: Position): Promise<Standby | null> {
  const item = await source.ask({ kind: "take", position, isPaged: true }).catch(() => null);
  return item?.kind === "taken" ? { ...item, source } : null;
}

/** Views at one position differ only if one lacks the group's logs, or commands that were undecided at the time. */
function isSameView(a: ViewSummary, b: ViewSummary): boolean {
  return a.undecided === null && b.undecided === null && (a.logs === null || b.logs !== null);
}

/** The stream from one group's replica. */
class Connection {
  readonly group: GroupSpec;
  readonly isLocal: boolean;
  /** Ends the streams of all groups. */
  readonly close: () => void;
  readonly send: (request: SourceRequest) => void;
  confirmed!: Extract<SourceItem, { kind: "confirmed" }>;
  readonly #items: AsyncIterator<SourceItem>;

  private constructor(
    group: GroupSpec,
    isLocal: boolean,
    stream: PeerConnection<SourceItem, SourceRequest>,
    close: () => void,
  ) {
    this.group = group;
    this.isLocal = isLocal;
    this.close = close;
    this.send = stream.send;
    this.#items = stream[Symbol.asyncIterator]();
  }

  static async open(
    context: Context,
    group: GroupSpec,
    { partial, scheduled, timeoutMs }: BackupOptions,
    stop: AbortController,
    isStandby = false,
  ): Promise<Connection> {
    const { orderer: { topology }, peers } = context;
    const needed = groupsNeeded(topology, group);
    const isLocal = needed.every((id) => peers.serves(id));
    const stream = await peers.open(
      backupStream,
      needed,
      {
        group: group.id,
        digest: rangesIn(context, group.id, { from: "", to: null }).digest,
        ...isLocal && { isLocal },
        ...partial && { partial },
        ...scheduled && { scheduled },
        ...timeoutMs !== undefined && { timeoutMs },
      },
      { what, signal: stop.signal, timeoutMs, isPinned: true, avoidsLag: true, isStandby },
    );
    const source = new Connection(group, isLocal, stream, () => stop.abort());
    source.confirmed = await source.next() as Connection["confirmed"];
    return source;
  }

  ask(request: SourceRequest): Promise<SourceItem> {
    this.send(request);
    return this.next();
  }

  async next(): Promise<SourceItem> {
    let cause: unknown;
    try {
      const { done, value } = await this.#items.next();
      if (!done) return value;
    } catch (error) {
      if (!(error instanceof CarillonError) || error.code !== "unreachable") throw error;
      cause = error;
    }
    throw replicaFailed(this.group.name, cause);
  }
}

function replicaFailed(group: string, cause?: unknown): CarillonError {
  const why = `the replica of group ${group} that it is read from has failed; start a new backup`;
  return new CarillonError("unreachable", `Cannot continue the backup: ${why}`, { retryable: true, cause });
}

/** No log has this name. */
const keysSection = "";

class SourceView implements GroupView {
  readonly group: string;
  readonly summary: ViewSummary;
  readonly keys: GroupView["keys"];
  readonly logs: LogSummaries | null;
  readonly listed: ReceivedCatalog | null;
  #source: Connection;
  /** Undefined if there is none, or it has become the source. */
  #standby: Promise<Standby | null> | undefined;
  /** Those of the latest request for keys. */
  #copies: readonly number[] = [];
  /** The sections that have been requested and not read to their end, the next one last. Null: of an abandoned reading. */
  #upcoming: (string | null)[] = [];

  constructor(source: Connection, summary: ViewSummary, standby: Promise<Standby | null> | undefined) {
    const { size, moving, unassigned = [], logs } = summary;
    const omissible = [...moving, ...unassigned];
    const indexes = new Map<MovingEntries, number>(omissible.map((range, index) => [range, index]));
    const indexesOf = (copies: readonly MovingEntries[]): number[] =>
      copies.map((range) => indexes.get(range)!);
    this.group = source.group.name;
    this.summary = summary;
    this.#source = source;
    this.#standby = standby;
    this.logs = logs && new LogSummaries(summary.floor);
    this.listed = summary.listed && new ReceivedCatalog();
    this.#add(summary);
    this.keys = {
      moving,
      unassigned,
      size: (copies) =>
        indexesOf(copies).map((index) => omissible[index]!.omitted).reduce(
          (rest, { entries, bytes }) => ({ entries: rest.entries - entries, bytes: rest.bytes - bytes }),
          size,
        ),
      entries: (copies) => {
        this.#copies = indexesOf(copies);
        this.#upcoming.fill(null);
        this.#request([keysSection]);
        return this.#entries(this.keys.size(copies).entries);
      },
    };
  }

  async receiveRest(): Promise<void> {
    this.#source.send({ kind: "logs" });
    for (let page; page?.hasMore !== false;) {
      this.#add(page = await this.#source.next() as Extract<SourceItem, { kind: "logs" }>);
    }
  }

  #add({ logs, listed }: Pick<ViewSummary, "logs" | "listed">): void {
    for (const log of logs ?? []) this.logs!.add(log);
    for (const log of listed ?? []) this.listed!.add(log);
  }

  /** A file has its logs in name order, so the next ones are requested too, which saves a round trip for each. */
  records(name: string): AsyncIterable<readonly StoredRecord[]> {
    if (this.#upcoming.lastIndexOf(name) === -1) {
      this.#request([name, ...this.logs!.writtenAfter(plainName(name), logsPerStep)]);
    }
    return this.#records(name);
  }

  close(): void {
    this.#source.close();
  }

  /** The keys, if they are among the sections, come first. */
  #request(sections: readonly string[]): void {
    const logs = sections.filter((name) => name !== keysSection);
    if (logs.length < sections.length) this.#send({ kind: "keys", copies: this.#copies }, [keysSection]);
    if (logs.length > 0) this.#send({ kind: "records", logs }, logs);
  }

  #send(request: SourceRequest, sections: readonly string[]): void {
    this.#upcoming = [...sections.toReversed(), ...this.#upcoming];
    this.#source.send(request);
  }

  async *#entries(expected: number): AsyncGenerator<readonly Stored[]> {
    const first = this.#source;
    const sent = new KeyHashes();
    let count = 0;
    for await (const batch of this.#read<Stored>(keysSection)) {
      const entries = this.#source === first ? batch : batch.filter(({ key }) => !sent.has(key));
      if (this.#standby !== undefined) { for (const { key } of entries) sent.add(key); }
      count += entries.length;
      yield entries;
    }
    if (this.#source !== first && count !== expected) throw replicaFailed(this.group);
  }

  async *#records(name: string): AsyncGenerator<readonly StoredRecord[]> {
    let next = 0;
    for await (const batch of this.#read<StoredRecord>(name)) {
      const records = batch.filter(({ offset }) => offset >= next);
      next = Math.max(next, batch.at(-1)!.offset + 1);
      yield records;
    }
  }

  /** Skips the sections before it, which the reader has not wanted. After a fail-over, the section begins again. */
  async *#read<T>(section: string): AsyncGenerator<readonly T[]> {
    for (;;) {
      const item = await this.#source.next().catch((error: unknown) => this.#failOver(error));
      if (item === null) continue;
      if (item.kind !== "batch") {
        if (this.#upcoming.pop() === section) return;
      } else if (this.#upcoming.at(-1) === section) yield item.items as readonly T[];
    }
  }

  /** Asks the standby for all sections that are not complete. Throws the error if there is none. */
  async #failOver(error: unknown): Promise<null> {
    const standby = await this.#standby;
    this.#standby = undefined;
    if (!standby || !isSameView(this.summary, standby.summary)) throw error;
    // These ranges depend on each node's release and configuration.
    const omitsUnassigned = this.#copies.some((index) => index >= this.summary.moving.length);
    if (
      omitsUnassigned &&
      JSON.stringify(this.summary.unassigned) !== JSON.stringify(standby.summary.unassigned)
    ) throw error;
    // So does which empty ranges are left out.
    const bounds = ({ moving }: ViewSummary): string =>
      JSON.stringify(moving.map(({ from, to }) => [from, to]));
    if (bounds(this.summary) !== bounds(standby.summary)) throw error;
    const sections = this.#upcoming.filter((section) => section !== null).reverse();
    this.#source = standby.source;
    this.#upcoming = [];
    this.#request(sections);
    return null;
  }
}
