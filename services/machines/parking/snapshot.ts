/**
 * Parked commands and remembered commits in a checkpoint.
 *
 *   item:     size of the rest u32 · kind u8 · …; ends with a size of 0
 *   parked:   1 · id · 1 shared, 2 delegated, else 0 u8 · outcome u8 · participants u16 · each u16 · the command
 *   commit:   2 · id · service u8 · other groups u16 · each u16
 *   progress: 3 · as in command.ts
 *   abort:    4 · as a commit
 *   fence:    5 · as in command.ts
 *   stage:    6 · as in command.ts, for the parked command before it
 *   recovery: 7 · position 10 bytes
 */
import type { GroupId } from "../../../core/ids.ts";
import { comparePositions, type Position, start } from "../../../core/position.ts";
import { positionBytes, Reader, readU32, type Writer } from "../../memory/bytes.ts";
import { Hash } from "../../memory/hash.ts";
import { headerBytes } from "../command.ts";
import { corrupt, type Loader } from "../restore.ts";
import { Chunker, type Items } from "../snapshot.ts";
import {
  fenceBytes,
  idBytes,
  progressBytes,
  readFence,
  readGroups,
  readId,
  readProgress,
  readStage,
  stageBytes,
  writeFence,
  writeGroups,
  writeId,
  writeProgress,
  writeStage,
} from "./command.ts";
import { Commits } from "./commits.ts";
import { outcomes, type Taken } from "./parked.ts";
import { opened } from "./stage.ts";

type Item = readonly [size: number, write: (writer: Writer) => void];

export function parkingItems(parked: Iterable<Taken>, commits: Commits): Items {
  const items: Item[] = [];
  for (const one of parked) {
    const { position, origin, isShared, isDelegated, outcome, participants, bytes, stage = opened } = one;
    items.push([5 + idBytes + 2 * participants.length + bytes.byteLength, (writer) => {
      writeId(writer.u8(1), { position, origin }).u8(isShared ? 1 : isDelegated ? 2 : 0).u8(
        outcomes.indexOf(outcome),
      );
      writeGroups(writer, participants).bytes(bytes);
    }]);
    if (stage !== opened) items.push([1 + stageBytes(stage), (writer) => writeStage(writer.u8(6), stage)]);
  }
  for (const commit of commits.all) {
    items.push([4 + idBytes + 2 * commit.others.length, (writer) => {
      writeGroups(writeId(writer.u8(commit.isAbort ? 4 : 2), commit).u8(commit.service), commit.others);
    }]);
  }
  for (const progress of commits.progress) {
    items.push([1 + progressBytes(progress), (writer) => writeProgress(writer.u8(3), progress)]);
  }
  for (const fence of commits.fences) {
    items.push([1 + fenceBytes, (writer) => writeFence(writer.u8(5), fence)]);
  }
  const { recoveredAt } = commits;
  if (recoveredAt !== start) items.push([1 + positionBytes, (writer) => writer.u8(7).position(recoveredAt)]);
  return sizedItems(items);
}

/** Writes each item after its size, and then a size of 0. */
export function sizedItems(items: Item[]): Items {
  items.push([0, () => {}]);
  let at = 0;
  return {
    next: () => at < items.length ? 4 + items[at]![0] : 0,
    write(writer) {
      const [size, write] = items[at++]!;
      write(writer.u32(size));
    },
    close: () => void (at = items.length),
  };
}

export function digestOf(items: Items): string {
  const [hash, chunker] = [new Hash(), new Chunker(items)];
  for (let piece; (piece = chunker.next(1 << 16)) !== null;) hash.bytes(piece);
  return hash.digest();
}

/** `position` is that of the checkpoint. */
export function parkingLoader(
  position: Position,
  finish: (parked: readonly Taken[], commits: Commits) => void,
): Loader {
  const parked: Taken[] = [];
  const commits = new Commits();
  const reader = new Reader();
  const groups = (): GroupId[] => readGroups(reader);
  const takeParked = (): boolean => {
    const [id, mode, outcome, participants] = [
      readId(reader),
      reader.u8(),
      outcomes[reader.u8()],
      groups(),
    ];
    const isNext = comparePositions(id.position, parked.at(-1)?.position ?? start) >= 0 &&
      comparePositions(id.position, position) <= 0;
    if (!isNext || outcome === undefined || reader.left < headerBytes) return false;
    parked.push({
      ...id,
      isShared: mode === 1,
      isDelegated: mode === 2,
      outcome,
      participants,
      bytes: reader.slice(reader.left),
    });
    return true;
  };
  return {
    measure: (bytes, at, end) => end - at < 4 ? 4 : 4 + readU32(bytes, at),
    take(bytes, at, end) {
      if (end - at === 4) return false;
      const kind = reader.reset(bytes, at + 4, end).u8();
      if (kind === 2 || kind === 4) {
        commits.add({ ...readId(reader), service: reader.u8(), others: groups(), isAbort: kind === 4 });
      } else if (kind === 3) commits.restoreProgress(readProgress(reader));
      else if (kind === 5) commits.addFence(readFence(reader));
      else if (kind === 6 && parked.length > 0) parked.push({ ...parked.pop()!, stage: readStage(reader) });
      else if (kind === 7) commits.recoveredAt = reader.position();
      else if (kind !== 1 || !takeParked()) reader.fail();
      if (!reader.done) throw corrupt("a parked command is invalid");
      return true;
    },
    finish: () => finish(parked, commits),
  };
}
