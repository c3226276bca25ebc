/**
 * Keeps the stored configuration, which is one value, within its size. Growth is refused early. The rest of the space is for
 * the changes that must not fail: the steps of a move that has begun, the replacement of a node, and a recovery.
 */
import { clusterValueBytesMax } from "../../services/limits.ts";
import { type ClusterDocument, isActive, movesOf } from "./document.ts";
import { refuse } from "./refusals.ts";

/** No move, group or node is added beyond this size. */
const startBytesMax = clusterValueBytesMax - (128 << 10);
/** Covers the numbers and flags that a move adds on its way. */
const progressBytes = 100;

/** `bytesMax`: the size up to which ranges and groups may be added. Earlier releases cannot write a larger document. */
export function checkRoom(before: ClusterDocument, after: ClusterDocument, bytesMax: number): void {
  const started = movesOf(after).filter(({ number }) => number > (before.moves ?? 0));
  const addsGroup = after.groups.length > before.groups.length;
  const addsOther = after.nodes.length > before.nodes.length ||
    (after.logMoves?.length ?? 0) > (before.logMoves?.length ?? 0);
  if (started.length === 0 && !addsGroup && !addsOther) return;
  const bounds = new Set(before.groups.flatMap(({ keys }) => keys.flatMap(({ from, to }) => [from, to])));
  const grows = addsGroup || started.some(({ from, to }) => !bounds.has(from) || !bounds.has(to));
  // At its end, a move adds a range to its source, and a range and an arrival to its target.
  const peak = movesOf(after).filter(isActive)
    .reduce((sum, { from, to }) => sum + 3 * bytesOf({ from, to }) + progressBytes, bytesOf(after));
  const limit = grows ? bytesMax : startBytesMax;
  if (peak <= limit) return;
  refuse(
    `its configuration would take ${Math.ceil(peak / 1_024)} KiB, and the limit is ${limit >> 10} KiB` +
      `${
        grows ? " (store.valueKb)" : ""
      }. To make room, let moves finish, or merge key ranges with their neighbours`,
    "keys ls",
  );
}

function bytesOf(value: object): number {
  return new TextEncoder().encode(JSON.stringify(value)).byteLength;
}
