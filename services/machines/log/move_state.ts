/**
 * What a group stores about log moves, and its checkpoint section. The section is omitted until the group takes part in one.
 *
 *   item: size u32 · JSON of `Item`, whose field names are stored
 *   end:  0 u32
 *
 * From checkpoint version 5, the residences are items of the data files instead.
 */
import type { GroupId } from "../../../core/ids.ts";
import { readU32, Writer } from "../../memory/bytes.ts";
import { corrupt, type Loader } from "../restore.ts";
import type { Items } from "../snapshot.ts";
import type { MovingLog } from "./move_command.ts";
import type { DataFiles } from "../store/data_files.ts";
import { residenceTag } from "../store/metadata.ts";
import { lazyItems } from "./lazy_items.ts";
import { type Layout, StoredMap } from "./stored_map.ts";

/** The logs of one move that has steps left in this group. */
export interface Batch {
  /** The first two in the source, the third in the target. */
  readonly stage: "selected" | "handed-over" | "incoming";
  readonly other: GroupId;
  readonly epoch: number;
  readonly logs: readonly MovingLog[];
  /** In the target: the logs that have got final rows, and take no more drafts. */
  readonly sealed?: readonly string[];
}

/** Kept for every log that has moved from or to this group. */
export interface Residence {
  /** How often the log had moved when it arrived, or when it was known to be in the other group. */
  readonly moves: number;
  /** Absent if the log is here. */
  readonly other?: GroupId;
}

export interface MoveState {
  /** Every move up to this number is over. */
  done: number;
  /** The later moves that are over in this group. */
  readonly finished: Set<number>;
  /** By move. */
  readonly batches: Map<number, Batch>;
  /** By stored name. */
  readonly residences: StoredMap<Residence>;
}

type Item =
  | { readonly done: number; readonly finished: readonly number[] }
  | { readonly move: number; readonly batch: Batch }
  | { readonly log: string; readonly residence: Residence };

const layout: Layout<Residence> = {
  tag: residenceTag,
  pack: ({ moves, other = -1 }) => [moves, other + 1],
  unpack: ([moves = 0, other]) => other === undefined ? { moves } : { moves, other: other - 1 },
};

export function noMoves(files: DataFiles): MoveState {
  return { done: 0, finished: new Set(), batches: new Map(), residences: new StoredMap(layout, files) };
}

/** As they are now, in an order that depends on the state alone. Batches are immutable. */
export function itemsOf(
  { done, finished, batches, residences }: MoveState,
  hasMetadata = false,
): Iterable<Item> {
  const moves = [
    { done, finished: [...finished].sort((a, b) => a - b) },
    ...[...batches].sort(([a], [b]) => a - b).map(([move, batch]) => ({ move, batch })),
  ];
  return hasMetadata ? moves : followedBy(moves, residences.view().entries());
}

function* followedBy(
  moves: readonly Item[],
  residences: Iterable<readonly [string, Residence]>,
): Generator<Item, void> {
  yield* moves;
  for (const [log, residence] of residences) yield { log, residence };
}

export function moveItems(state: MoveState, hasMetadata: boolean): Items {
  return lazyItems(serialized(itemsOf(state, hasMetadata)));
}

function* serialized(items: Iterable<Item>): Generator<Uint8Array, void> {
  for (const item of items) {
    const text = JSON.stringify(item);
    yield new Writer(4 + text.length).u32(text.length).binary(text).out;
  }
  yield new Uint8Array(4);
}

export function moveLoader(files: DataFiles, put: (state: MoveState) => void): Loader {
  const state = noMoves(files);
  return {
    measure: (bytes, at, end) => end - at < 4 ? 4 : 4 + readU32(bytes, at),
    take(bytes, at, end) {
      if (end === at + 4) return false;
      const item = parse(bytes.subarray(at + 4, end));
      if ("done" in item) {
        state.done = item.done;
        for (const number of item.finished) state.finished.add(number);
      } else if ("batch" in item) state.batches.set(item.move, item.batch);
      else state.residences.set(item.log, item.residence);
      return true;
    },
    takeMetadata: (_tag, head, address) => void state.residences.load(head, address),
    finish: () => put(state),
  };
}

function parse(bytes: Uint8Array): Item {
  let item: Partial<Record<string, unknown>> | null;
  try {
    item = JSON.parse(new TextDecoder().decode(bytes));
  } catch {
    item = null;
  }
  const isResidence = item?.residence && typeof item.log === "string" && item.log.length < 256;
  if (Array.isArray(item?.finished) || item?.batch || isResidence) return item as Item;
  throw corrupt("the record of a log move is invalid");
}
