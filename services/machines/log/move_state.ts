/**
 * What a group stores about log moves, and its checkpoint section. The section is omitted until the group takes part in one.
 *
 *   item: size u32 · JSON of `Item`, whose field names are stored
 *   end:  0 u32
 */
import type { GroupId } from "../../../core/ids.ts";
import { readU32, type Writer } from "../../memory/bytes.ts";
import { corrupt, type Loader } from "../restore.ts";
import type { Items } from "../snapshot.ts";
import type { MovingLog } from "./move_command.ts";

/** The logs of one move that has steps left in this group. */
export interface Batch {
  /** The first two in the source, the third in the target. */
  readonly stage: "selected" | "handed-over" | "incoming";
  readonly other: GroupId;
  readonly epoch: number;
  readonly logs: readonly MovingLog[];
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
  readonly residences: Map<string, Residence>;
}

type Item =
  | { readonly done: number; readonly finished: readonly number[] }
  | { readonly move: number; readonly batch: Batch }
  | { readonly log: string; readonly residence: Residence };

export function noMoves(): MoveState {
  return { done: 0, finished: new Set(), batches: new Map(), residences: new Map() };
}

/** In an order that depends on the state alone. Batches and residences are immutable. */
export function itemsOf({ done, finished, batches, residences }: MoveState): readonly Item[] {
  return [
    { done, finished: [...finished].sort((a, b) => a - b) },
    ...[...batches].sort(([a], [b]) => a - b).map(([move, batch]) => ({ move, batch })),
    ...[...residences].sort(([a], [b]) => a < b ? -1 : 1).map(([log, residence]) => ({ log, residence })),
  ];
}

export function moveItems(state: MoveState): Items {
  const items = itemsOf(state);
  let at = 0;
  let text = "";
  return {
    next() {
      if (at > items.length) return 0;
      text = at === items.length ? "" : JSON.stringify(items[at]);
      return 4 + text.length;
    },
    write(writer: Writer) {
      writer.u32(text.length).binary(text);
      at++;
    },
    close: () => void (at = Infinity),
  };
}

export function moveLoader(put: (state: MoveState) => void): Loader {
  const state = noMoves();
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
  if (Array.isArray(item?.finished) || item?.batch || item?.residence) return item as Item;
  throw corrupt("the record of a log move is invalid");
}
