/** Describes the memory of a node's state, for `status` and `doctor`. */
import type { StateKind } from "../../core/advisory.ts";
import type { MemoryStatus, StateBytes } from "../../services/api/status.ts";
import { largestKind } from "../../services/call/memory/key_space.ts";
import { bytesText } from "../util/units.ts";

const shownBytesMin = 100 << 10;

/** The kind of state that is worth freeing first. */
export function fullestKind({ stateBytes, keyBytes }: MemoryStatus): StateKind {
  if (stateBytes === undefined) return "keys";
  return stateBytes.values > keyBytes ? "values" : largestKind(stateBytes);
}

/** The largest first. Empty if all are negligible. */
export function kindsText(state: StateBytes): string {
  return Object.entries<number>({ ...state }).filter(([, bytes]) => bytes >= shownBytesMin)
    .sort(([, a], [, b]) => b - a).map(([kind, bytes]) => `${kind} ${bytesText(bytes)}`).join(", ");
}
