/** What a group and the catalog know about each log, and the steps that correct it after a loss of history. */
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import { formatPosition, start } from "../../../core/position.ts";
import type { Context } from "../../call/context.ts";
import { factsCall } from "../../call/reads/facts.ts";
import { orderStep } from "../../call/ordering/move_steps.ts";
import { order } from "../../call/order.ts";
import { logMoveService, logService } from "../../machines/command.ts";
import type { CatalogEntry } from "../../machines/log/catalog_items.ts";
import { encodeAppend } from "../../machines/log/command.ts";
import { encodeStep, type MovingLog, opAssign } from "../../machines/log/move_command.ts";
import type { Holding } from "../../machines/log/moves.ts";
import { readCatalog } from "../../log/catalog_calls.ts";
import { sortedUnion } from "../../memory/sorted_union.ts";
import { floorKey } from "../../machines/log/floor.ts";

export const logsPerPage = 5_000;
const recordsPerCopy = 1_000;
const bytesPerCopy = 256 << 10;
const what = "repair the home of logs";

export interface HeldLog extends Pick<Holding, "data" | "moves"> {
  /** The stored name. */
  readonly name: string;
  readonly isDeleted: boolean;
  readonly next: number;
  /** The number of the move that has steps left for it in this group. */
  readonly batch?: number | undefined;
}

/** One page of the logs of which the group has any state, sorted by name. A floor comes first, as `next` of `floorKey`. */
export const heldLogsCall = factsCall("check.logs", ({ replicas }, group, after: string): HeldLog[] => {
  // `log` refuses a group that is being removed.
  const { machine } = replicas.logs.get(group) ?? replicas.log(group);
  const moves = replicas.logMoves.get(group)?.machine;
  const batches = new Map(
    [...moves?.state.batches ?? []].flatMap(([number, { logs }]) => logs.map(({ name }) => [name, number])),
  );
  const from = `${after}\0`;
  const all = sortedUnion([
    after === "" && machine.floor > 0 ? [floorKey] : [],
    machine.names(from),
    moves?.view().names(from) ?? [],
    replicas.retentions.get(group)!.machine.all.keys(from),
    replicas.queue(group).machine.logs(from),
  ]);
  const names: string[] = [];
  for (const name of all) if (names.push(name) === logsPerPage) break;
  return names.map((name) => {
    if (name === floorKey) return { name, data: "none", moves: 0, isDeleted: true, next: machine.floor };
    const { data = "live", moves: count = 0 } = moves?.holding(name) ?? {};
    const { next } = machine.extent(name);
    return { name, data, moves: count, isDeleted: machine.isDeleted(name), next, batch: batches.get(name) };
  });
});

/** The highest number of a log move that the group has seen. */
export const lastBatchCall = factsCall("check.log-moves", ({ replicas }, group): number => {
  const state = replicas.logMoves.get(group)?.machine.state;
  return state === undefined ? 0 : Math.max(state.done, ...state.finished, ...state.batches.keys());
});

/** One page of the catalog, with deleted logs. */
export const catalogCall = factsCall(
  "check.catalog",
  async (context, _, after: string, options): Promise<CatalogEntry[]> =>
    (await readCatalog(context, options, () => "check the catalog")).entries(after, logsPerPage),
);

/** The position of a record, which identifies it in any group. Null if the group does not have that offset. */
export const recordCall = factsCall(
  "check.record",
  async (
    { replicas },
    group,
    { name, offset }: { readonly name: string; readonly offset: number },
  ): Promise<string | null> => {
    const { machine } = replicas.log(group);
    const { first, next } = machine.extent(name);
    if (offset < first || offset >= next) return null;
    return formatPosition((await machine.read(name, offset, 1, Infinity))[0]!.position);
  },
);

/** Tells `group` that the log is in `home`. Any other group deletes its copy. `latest`: the cluster's last log move. */
export async function assignLog(
  context: Context,
  group: GroupId,
  { home, ...log }: MovingLog & { readonly home: GroupId },
  latest: number,
): Promise<void> {
  const step = {
    number: latest,
    settled: 0,
    epoch: 0,
    other: home === group ? 0 : home,
    after: start,
    logs: [log],
  };
  await orderStep(context, { service: logMoveService, group, bytes: encodeStep(opAssign, step), what }, true);
}

interface Duplicate {
  /** Stored names. */
  readonly source: string;
  readonly target: string;
  readonly from: number;
}

/** Returns the offset at which to continue; null at the end. */
const duplicateCall = factsCall(
  "repair.log",
  async (context, group, { source, target, from }: Duplicate, options): Promise<number | null> => {
    const { machine } = context.replicas.log(group);
    const { first, next } = machine.extent(source);
    if (Math.max(from, first) >= next) return null;
    const records = await machine.read(source, Math.max(from, first), recordsPerCopy, bytesPerCopy);
    const bytes = encodeAppend([{ name: target, home: group }], records, null);
    const { result } = await order(context, { service: logService, group, bytes, what: () => what, options });
    if (result.kind === "appended") return records.at(-1)!.offset + 1;
    throw new CarillonError("in-progress", `Cannot ${what}: log "${target}" was moved or deleted`, {
      retryable: true,
    });
  },
);

/** Appends the records of a log to another log of the same group, also if the group does not serve the first. */
export async function duplicateLog(
  context: Context,
  group: GroupId,
  source: string,
  target: string,
): Promise<void> {
  const calling = { what: () => what, effect: "write" } as const;
  for (let from: number | null = 0; from !== null;) {
    from = await context.peers.call(
      duplicateCall,
      [group],
      { group, args: { source, target, from } },
      calling,
    );
  }
}
