/**
 * Keeps the stored configuration within its limits. Growth is refused early. The rest of the space is for the changes
 * that must not fail: the steps of a move that has begun, the replacement of a node, and a recovery.
 */
import type { GroupId } from "../../../core/ids.ts";
import { compareKeys, firstIndex, type KeyRange, rangeAt } from "../../../core/key_ranges.ts";
import { type FullIndex, fullText, remedyText } from "../../../services/call/memory/key_space.ts";
import { clusterValueBytesMax } from "../../../services/limits.ts";
import { blockedJobs } from "../changes/blocked_jobs.ts";
import { blockersOf, type ClusterDocument, isActive, movesOf } from "../document/document.ts";
import { rangeCountOf, withoutRanges } from "../document/range_layers.ts";
import { refuse } from "../document/refusals.ts";

/** A tenant takes two: its own, and the gap to the next. */
export const rangesMax = 250_000;
/** The total length of their bounds. */
const boundsSizeMax = 16_000_000;
/** No move, group or node is added beyond this size. */
const startBytesMax = clusterValueBytesMax - (128 << 10);
/** Covers the numbers and flags that a move adds on its way. */
const progressBytes = 100;
const about = { kind: "configuration-size" } as const;
const advice = "To make room, let moves finish, or merge key ranges with their neighbours";

type Sizes = Readonly<Record<"whole" | "bounds", number>>;
const sizes = new WeakMap<KeyRange, Sizes>();

export interface Room {
  /** The size of the document up to which ranges and groups may be added. */
  readonly bytesMax: number;
  /** The length of all bounds of the ranges that are stored apart from the document. */
  readonly boundsSize: number;
  /** A node that has no memory for more key ranges. */
  readonly full?: FullIndex | null | undefined;
}

/** `lost` returns the groups without a quorum. */
export function checkRoom(
  before: ClusterDocument,
  after: ClusterDocument,
  room: Room,
  lost: () => readonly GroupId[] = () => [],
): void {
  // A job moves whole ranges between its own two bounds, so it needs the room of one move.
  const jobs = after.moveJobs ?? [];
  const started = [
    ...movesOf(after).filter(({ number }) => number > (before.moves ?? 0)),
    ...jobs.filter(({ id }) => id > (before.moveJobsStarted ?? 0)),
  ];
  const addsGroup = after.groups.length > before.groups.length;
  const addsOther = after.nodes.length > before.nodes.length ||
    (after.logMoves?.length ?? 0) > (before.logMoves?.length ?? 0);
  if (started.length === 0 && !addsGroup && !addsOther) return;
  const addsRanges = started.some(({ from, to }) => !isBound(before, from) || !isBound(before, to));
  const moving = [...movesOf(after).filter(isActive), ...jobs.filter(({ next }) => next !== undefined)];
  if (addsRanges && room.full) refuse(`${fullText(room.full)}. ${remedyText(room.full)}`, "keys ls", about);
  if (addsRanges) checkRanges(after, moving, room.boundsSize);
  const { openMoves = [], moveJobs: _, ...rest } = withoutRanges(after);
  const peak = bytesOf(rest) + [...openMoves, ...jobs].reduce((sum, one) => sum + sizesOf(one).whole, 0) +
    moving.reduce((sum, one) => sum + growthOf(one), 0);
  const grows = addsGroup || addsRanges;
  const limit = grows ? room.bytesMax : startBytesMax;
  if (peak <= limit) return;
  // A larger document can be written, so blocked moves need not keep others from starting.
  if (
    peak <= startBytesMax && peak - blockedBytes(after, moving, lost()) <= limit
  ) return;
  refuse(
    `its configuration would take ${Math.ceil(peak / 1_024)} KiB, and the limit is ${limit >> 10} KiB` +
      `${grows ? " (store.valueKb)" : ""}. ${advice}`,
    "keys ls",
    about,
  );
}

/** The share of the peak that belongs to moves and jobs that wait for one of the `lost` groups. */
function blockedBytes(
  document: ClusterDocument,
  moving: readonly KeyRange[],
  lost: readonly GroupId[],
): number {
  const [jobs, growing] = [blockedJobs(document, lost), new Set(moving)];
  return [
    ...movesOf(document).filter((move) => blockersOf(move, lost).length > 0),
    ...(document.moveJobs ?? []).filter(({ id }) => jobs.has(id)),
  ].reduce((sum, one) => sum + sizesOf(one).whole + (growing.has(one) ? growthOf(one) : 0), 0);
}

/** At its end, a move adds a range to its source, and a range and an arrival to its target. */
function growthOf(move: KeyRange): number {
  return 3 * sizesOf(move).bounds + progressBytes;
}

/** Refuses unless there is room for all of these ranges to move. */
function checkRanges(document: ClusterDocument, moving: readonly KeyRange[], boundsSize: number): void {
  const count = rangeCountOf(document) + 2 * moving.length;
  if (count > rangesMax) {
    refuse(`it could have ${count} key ranges, and the limit is ${rangesMax}. ${advice}`, "keys ls", about);
  }
  const size = moving.reduce((sum, { from, to }) => sum + 2 * (from.length + (to?.length ?? 0)), boundsSize);
  if (size > boundsSizeMax) {
    refuse(
      `the bounds of its key ranges could have ${size} characters, and the limit is ${boundsSizeMax}. ${advice}`,
      "keys ls",
      about,
    );
  }
}

function isBound({ groups }: ClusterDocument, key: string | null): boolean {
  return key === null ||
    groups.some(({ keys }) =>
      rangeAt(keys, key)?.from === key ||
      keys[firstIndex(keys, ({ to }) => to === null || compareKeys(to, key) >= 0)]?.to === key
    );
}

/** Of a move or a job in a JSON array. Hundreds may be open, and a batch of changes checks them again for each. */
function sizesOf(move: KeyRange): Sizes {
  let known = sizes.get(move);
  if (known === undefined) {
    sizes.set(
      move,
      known = { whole: bytesOf(move) + 1, bounds: bytesOf({ from: move.from, to: move.to }) + 1 },
    );
  }
  return known;
}

function bytesOf(value: object): number {
  return new TextEncoder().encode(JSON.stringify(value)).byteLength;
}
