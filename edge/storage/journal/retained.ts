/**
 * Reads the segments that precede the starting point of recovery. They are retained only to serve reads of old
 * entries, so their frames are verified and indexed but not replayed.
 */
import type { GroupId, Instance } from "../../../core/ids.ts";
import type { Disk } from "../../runtime.ts";
import { type Damage, damageAt, missing } from "./damage.ts";
import { alignFrame, alignSector, type Crc32, headerBytes } from "./frame.ts";
import type { LogIndex } from "./log_index.ts";
import { decodePayload } from "./payload.ts";
import { type Location, location } from "./locations.ts";
import { wholeSectors } from "./recovery.ts";
import { segmentName } from "./segments.ts";
import type { SuperblockState } from "./superblock_codec.ts";
import { type Chain, nextFrame, walk, Window } from "./window.ts";

export interface RetainedScan {
  readonly disk: Disk;
  readonly state: Pick<SuperblockState, "seed" | "retained">;
  readonly numbers: readonly number[];
  readonly crc32: Crc32;
  readonly each: (payload: Uint8Array, at: Location) => void;
  readonly begin: (segment: number, capacity: number, before: Chain) => void;
  /** Records are unreadable or missing, starting with number `sequence`. */
  readonly onDamage: (damage: Damage, sequence: number) => void;
}

/** Returns the sequence number of the last record that the frames prove was durable. */
export async function readRetained(scan: RetainedScan): Promise<number> {
  const { state, numbers, onDamage } = scan;
  let durable = 0;
  for (const run of state.retained) {
    let chain = run.before;
    let at = { segment: run.first, end: 0 };
    const behind = (): void => {
      const next = chain.sequence + 1;
      onDamage(damageAt(segmentName(at.segment), at.end, `record ${next} is unreadable`), next);
    };
    for (let segment = run.first; segment <= run.last; segment++) {
      if (!numbers.includes(segment)) {
        onDamage(missing(segmentName(segment)), chain.sequence + 1);
        continue;
      }
      const examined = await examineFile(scan, segment, chain);
      // Records missing before the first frame were at the end of the previous segment, unless that segment is
      // missing.
      if (examined.before.sequence > chain.sequence && numbers.includes(segment - 1)) behind();
      chain = examined.chain;
      durable = Math.max(durable, examined.durable);
      at = { segment, end: examined.end };
    }
    if (chain.sequence < run.behind.sequence) behind();
  }
  return durable;
}

interface Examined {
  readonly chain: Chain;
  /** Where the last intact frame ends. */
  readonly end: number;
  /** All records up to this one were durable. */
  readonly durable: number;
}

async function examineFile(
  { disk, state, crc32, each, begin, onDamage }: RetainedScan,
  segment: number,
  chain: Chain,
): Promise<Examined & { readonly before: Chain }> {
  const name = segmentName(segment);
  const size = await disk.size(name);
  const file = await disk.open(name);
  try {
    const window = new Window(file, size);
    const first = await nextFrame(window, 0, state.seed, crc32, ({ sequence }) => sequence > chain.sequence);
    const before = first === null || first.at > 0
      ? chain
      : { sequence: first.header.sequence - 1, crc: first.header.previous };
    begin(segment, wholeSectors(size), before);
    const examined = await examine(
      window,
      before,
      state.seed,
      crc32,
      (payload, at) => each(payload, location(segment, at)),
      (at, sequence) => onDamage(damageAt(name, at, `record ${sequence} is unreadable`), sequence),
    );
    return { before, ...examined };
  } finally {
    await file.close();
  }
}

/** Calls `each` for every intact frame, in order. Damaged ones are reported and skipped. */
export async function examine(
  window: Window,
  before: Chain,
  seed: number,
  crc32: Crc32,
  each: (payload: Uint8Array, at: number) => void,
  onDamage: (at: number, sequence: number) => void,
): Promise<Examined> {
  let chain = before;
  let at = 0;
  let end = 0;
  let durable = 0;
  for (;;) {
    const walked = await walk(window, at, chain, seed, crc32, each);
    chain = walked.chain;
    end = Math.max(end, walked.end);
    durable = Math.max(durable, walked.durable);
    const { sequence } = chain;
    const next = await nextFrame(
      window,
      Math.max(walked.end, at),
      seed,
      crc32,
      (header) => header.sequence > sequence,
    );
    if (next === null) return { chain, end, durable };
    // If this is the very next frame, its header is intact and its payload is damaged.
    const due = next.header.sequence === sequence + 1 && next.header.previous === chain.crc;
    onDamage(due ? next.at : end, sequence + 1);
    durable = Math.max(durable, next.header.durable);
    chain = due
      ? { sequence: next.header.sequence, crc: next.header.crc }
      : { sequence: next.header.sequence - 1, crc: next.header.previous };
    at = due ? alignFrame(next.at + headerBytes + next.header.length) : next.at;
    if (due) end = at;
  }
}

/** Indexes a record without fully decoding it: for most kinds, the first bytes are enough. */
export function skim(index: LogIndex, payload: Uint8Array, at: Location): void {
  const view = new DataView(payload.buffer, payload.byteOffset, payload.byteLength);
  const group = (): GroupId => view.getUint16(1, true);
  const number = (from: number): Instance =>
    view.getUint32(from + 4, true) * 2 ** 32 + view.getUint32(from, true);
  switch (payload[0]) {
    case skimmed.accept:
      return index.noteRun(group(), number(11) - 1, number(11), 1, at);
    case skimmed.install:
      return index.noteRun(
        group(),
        number(27),
        view.getUint32(35, true) === 0 ? 0 : number(39),
        view.getUint32(35, true),
        at,
      );
    case skimmed.learn:
      return index.noteRun(
        group(),
        number(11),
        view.getUint32(19, true) === 0 ? 0 : number(23),
        view.getUint32(19, true),
        at,
      );
    case skimmed.promise:
    case skimmed.decided:
    case skimmed.ceiling:
      return;
    default:
      return index.note(decodePayload(payload), () => at);
  }
}

/** Kind bytes of the records that `skim` does not decode. They must match edge/codec/record.ts. */
const skimmed = { promise: 1, accept: 2, install: 3, learn: 4, decided: 5, ceiling: 6 } as const;

/** Returns the two locations at which the frame after `end` may start: directly after it, or in the next batch. */
export function locationsAfter(segment: number, end: number): Location[] {
  return [location(segment, end), location(segment, alignSector(end))];
}
