/** Writes what a replica holds into a checkpoint, in blocks. */
import { blockHeaderBytes, bodyBytesMax, type Chain } from "./blocks.ts";
import type { PartialFile } from "../data/partial_file.ts";
import { unfilled } from "../../runtime/unfilled.ts";

/** The source of a checkpoint's body. */
export interface Contents {
  /** Writes the next bytes to the start of `room` and returns their number, or null at the end. */
  next(room: Uint8Array): number | null;
  /** Whether the checkpoint is lagging after this many bytes. If so, it uses larger writes and fewer pauses. */
  isLate(bytes: number): boolean;
  /** Yields to the event loop. */
  pause(): Promise<void>;
}

const blockBytesMax = blockHeaderBytes + bodyBytesMax;
/** Number of full-size blocks per write. Four cost little more CPU time than one, and at most a few milliseconds. */
const blocksWritten = 4;
const blocksWrittenLate = 16;
/** The buffer of the previous checkpoint, reused for the next. */
let spare: Uint8Array | null = null;

export async function writeBody(
  part: PartialFile,
  chain: Chain,
  { next, isLate, pause }: Contents,
): Promise<void> {
  const blocks = spare ?? unfilled(blocksWrittenLate * blockBytesMax);
  spare = null;
  try {
    // The buffer is reused once these blocks have been written.
    let at = 0;
    const room = () => blocks.subarray(at + blockHeaderBytes, at + blockBytesMax);
    for (let bytes = next(room()); bytes !== null; bytes = next(room())) {
      if (bytes > 0) {
        at += chain.sealInPlace("body", blocks.subarray(at, at + blockHeaderBytes + bytes)).byteLength;
      }
      const late = isLate(part.bytes + at);
      if (at + blockBytesMax > (late ? blocksWrittenLate : blocksWritten) * blockBytesMax) {
        await part.append(blocks.subarray(0, at));
        at = 0;
      }
      if (!late || bytes === 0) await pause();
    }
    if (at > 0) await part.append(blocks.subarray(0, at));
  } finally {
    spare = blocks;
  }
}
