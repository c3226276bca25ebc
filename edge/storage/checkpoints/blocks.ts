/**
 * The checkpoint file format: a sequence of blocks, each with a checksum keyed by the previous one, so that a
 * damaged, missing, repeated or foreign block is detected. The first block identifies the checkpoint and where each
 * group resumes. The last marks the file as complete.
 *
 * block = checksum 16 bytes · kind u8 · 3 zeros · length u32 · content
 */
import type { Resume } from "../../../core/effects.ts";
import { CarillonError } from "../../../core/errors.ts";
import type { Position } from "../../../core/position.ts";
import { Reader, type Writer } from "../../codec/bytes.ts";
import {
  readList,
  readPosition,
  readResume,
  writeList,
  writePosition,
  writeResume,
} from "../../codec/snapshot_metadata.ts";
import type { Hash } from "../data/table.ts";

/** The header of a checkpoint. */
export interface Head {
  readonly cluster: string;
  /** The replica's name. */
  readonly replica: string;
  /** All commands at or below this position have been applied, and none above it. */
  readonly position: Position;
  /** Where each of the replica's groups resumes. */
  readonly groups: readonly Resume[];
  /** The data files that it refers to. */
  readonly files: readonly string[];
  /** The checkpoint has the format of 0.1.0, which stores all values inline. */
  readonly isOld: boolean;
}

export type BlockKind = "head" | "body" | "end";

export const blockHeaderBytes = 24;
/** The most content that a body block holds. */
export const bodyBytesMax: number = 64 << 10;
/** A head lists proposers and their batches. Their number is bounded, and this exceeds what they can need. */
export const headBytesMax: number = 32 << 20;

const checksumBytes = 16;
const version = 2;
/** Written by 0.1.0. Its checkpoints refer to no data files. */
const oldVersion = 1;
const kinds: Readonly<Record<BlockKind, number>> = { head: 1, body: 2, end: 3 };

/** Seals consecutive blocks, or verifies them in the same order. */
export class Chain {
  readonly #hash: Hash;
  #key: Uint8Array = new TextEncoder().encode("carillon checkpoint");

  constructor(hash: Hash) {
    this.#hash = hash;
  }

  /** The checksum of the last block, which identifies the whole file. */
  get root(): Uint8Array {
    return this.#key;
  }

  seal(kind: BlockKind, content: Uint8Array): Uint8Array {
    const block = new Uint8Array(blockHeaderBytes + content.byteLength);
    block.set(content, blockHeaderBytes);
    return this.sealInPlace(kind, block);
  }

  /** Like `seal`, for a block whose content is already in place. */
  sealInPlace(kind: BlockKind, block: Uint8Array): Uint8Array {
    block.fill(0, checksumBytes, blockHeaderBytes);
    block[checksumBytes] = kinds[kind];
    new DataView(block.buffer, block.byteOffset).setUint32(
      checksumBytes + 4,
      block.byteLength - blockHeaderBytes,
      true,
    );
    block.set(this.#next(block), 0);
    return block;
  }

  /** Checks the next block, and returns its kind. Throws CarillonError `corrupt`. */
  check(block: Uint8Array): BlockKind {
    const expected = this.#next(block);
    for (let at = 0; at < checksumBytes; at++) {
      if (block[at] !== expected[at]) throw damaged("a checksum is wrong");
    }
    const kind = (Object.keys(kinds) as BlockKind[]).find((name) => kinds[name] === block[checksumBytes]);
    if (kind === undefined) throw damaged("a block has an unknown kind");
    return kind;
  }

  #next(block: Uint8Array): Uint8Array {
    return this.#key = this.#hash(this.#key, block.subarray(checksumBytes)).slice(0, checksumBytes);
  }
}

/** Returns the content length from a block header. Throws CarillonError `corrupt` if it exceeds the maximum. */
export function contentBytes(header: Uint8Array): number {
  const length = new DataView(header.buffer, header.byteOffset, blockHeaderBytes).getUint32(
    checksumBytes + 4,
    true,
  );
  if (length > headBytesMax) throw damaged(`a block claims ${length} bytes`);
  return length;
}

export function writeHead(writer: Writer, { cluster, replica, position, groups, files }: Head): void {
  writer.u8(version);
  writer.utf8(cluster);
  writer.utf8(replica);
  writePosition(writer, position);
  writeList(writer, groups, (resume) => writeResume(writer, resume));
  writeList(writer, files, (id) => writer.utf8(id));
}

/** Throws CarillonError `corrupt`. */
export function readHead(bytes: Uint8Array): Head {
  const reader = new Reader(bytes);
  const found = reader.u8();
  if (found !== version && found !== oldVersion) {
    throw damaged(`its format is version ${found}, and this version reads ${oldVersion} and ${version}`);
  }
  const head = {
    cluster: reader.utf8(),
    replica: reader.utf8(),
    position: readPosition(reader),
    groups: readList(reader, 50, () => readResume(reader)),
    files: found === oldVersion ? [] : readList(reader, 33, () => reader.utf8()),
    isOld: found === oldVersion,
  };
  reader.end();
  return head;
}

export function damaged(state: string): CarillonError {
  return new CarillonError("corrupt", `Cannot read a checkpoint: ${state}`);
}
