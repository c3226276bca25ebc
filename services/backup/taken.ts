/** A backup as the union of the views of all groups at one position. */
import { rangeAt } from "../../core/key_ranges.ts";
import { formatPosition, type Position } from "../../core/position.ts";
import { groupName, type Topology } from "../../core/topology.ts";
import type { Version } from "../api.ts";
import type { Context } from "../call/context.ts";
import { partitionsOf } from "../call/partitions.ts";
import { KvEntry } from "../kv/entry.ts";
import type { BackedUpEntry, Backup, Part } from "./backup.ts";
import { copiesAmong, isOwnedElsewhere, type MovingEntries, sortedRanges } from "./copies.ts";
import { type BackedUpLog, type Listed, type Listing, logPages } from "./logs.ts";
import { type Lack, type Missing, missingKeys } from "./missing.ts";
import type { GroupView } from "./view.ts";

interface CountedLogs extends Pick<Backup, "logs" | "logCount">, Pick<Part, "deletedLogs"> {
  readonly absent: readonly Listed[];
}

/** A file begins with its totals, so the logs are visited once for those, and again as they are read. */
export async function countLogs(
  context: Context,
  views: readonly GroupView[],
  listing: Listing,
  isPart: boolean,
): Promise<CountedLogs> {
  const pages = logPages(context, views, listing, isPart);
  const [absent, deletedLogs]: [Listed[], Part["deletedLogs"][number][]] = [[], []];
  let logCount = 0;
  for await (const page of pages()) {
    logCount += page.logs.length;
    absent.push(...page.absent);
    for (const log of page.deletedAfterMove) deletedLogs.push(log);
  }
  const logs = {
    async *[Symbol.asyncIterator]() {
      for await (const page of pages()) for (const build of page.logs) yield build();
    },
  };
  return { logs, logCount, absent, deletedLogs };
}

export class Taken implements Backup {
  readonly position: Version;
  readonly groups: readonly string[];
  readonly missing?: Missing;
  readonly part?: Part;
  readonly keys: number;
  readonly bytes: number;
  readonly logCount: number;
  readonly logs: AsyncIterable<BackedUpLog>;
  readonly #context: Context;
  readonly #views: readonly GroupView[];
  readonly #copies: ReadonlyMap<GroupView, readonly MovingEntries[]>;

  /** `topology`: a copy from before the quorum checks, so that the views have every move that it reflects. */
  constructor(
    context: Context,
    topology: Topology,
    position: Position,
    views: readonly GroupView[],
    { logs, logCount, absent, deletedLogs }: CountedLogs,
    lack: Lack | null,
    isPart: boolean,
  ) {
    this.#context = context;
    this.#views = views;
    const moving = views.flatMap(({ keys }) => keys.moving);
    const copies = new Map(views.map((view) => [view, copiesAmong(view.keys.moving, moving)]));
    // A part keeps what it has handed over, since the target may be in another part and not own it yet.
    const omitted = isPart && lack !== null
      ? new Map(views.map((view) => [view, view.keys.moving.filter(({ isComing }) => isComing)]))
      : copies;
    const partitions = partitionsOf(topology);
    const movingIn = new Map(views.map(({ group, keys }) => [group, sortedRanges(keys.moving)]));
    const staleIn = (view: GroupView): readonly MovingEntries[] =>
      view.keys.unassigned.filter((range) =>
        isOwnedElsewhere(
          range,
          partitions,
          (id) => groupName(topology, id) === view.group ? undefined : movingIn.get(groupName(topology, id)),
        )
      );
    this.#copies = new Map(views.map((view) => [view, [...omitted.get(view)!, ...staleIn(view)]]));
    const sizes = views.map((view) => view.keys.size(this.#copies.get(view)!));
    const parts = views.flatMap(({ logs }) => logs ?? []);
    this.position = formatPosition(position);
    this.groups = context.orderer.topology.groups.map(({ name }) => name);
    this.keys = sizes.reduce((sum, { entries }) => sum + entries, 0);
    this.bytes = [...sizes, ...parts].reduce((sum, { bytes }) => sum + Math.max(bytes, 0), 0);
    this.logCount = logCount;
    this.logs = logs;
    if (isPart) {
      this.part = {
        groups: views.map(({ group }) => group),
        arriving: moving.filter(({ isComing }) => isComing).map(({ number = 0 }) => number),
        deletedLogs,
      };
    }
    if (lack === null) return;
    const keys = missingKeys(topology, copies, lack.unlistedLogs === true);
    this.missing = { ...lack, keys, logs: absent.map(({ name, group }) => ({ name, group })) };
  }

  async *entries(): AsyncGenerator<readonly BackedUpEntry[]> {
    for (const view of this.#views) {
      const handedOver = this.part === undefined
        ? []
        : sortedRanges(view.keys.moving.filter(({ isComing }) => !isComing));
      for await (const entries of view.keys.entries(this.#copies.get(view)!)) {
        yield entries.map((stored) => {
          const entry = new KvEntry(stored, this.#context);
          const move = rangeAt(handedOver, stored.key);
          return move === undefined ? entry : Object.assign(entry, { move: move.number ?? 0 });
        });
      }
    }
  }

  close(): void {
    for (const view of this.#views) view.close();
  }
}
