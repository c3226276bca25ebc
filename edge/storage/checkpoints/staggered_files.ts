/**
 * Spreads the store's writes over time, and staggers them between nodes (docs/design/store.md). All replicas write the same
 * files at the same moment, and a large write delays the journal's syncs. So while clients write, a file is written in
 * small synced pieces, each in this node's turn.
 *
 * This costs more syncs, keeps a full file in memory for up to two seconds, and limits compaction to about 8 MiB/s under a
 * trickle of writes. Delaying whole files instead would need memory for the wait, and would not help nodes that share a
 * disk.
 */
import type { Millis, NodeId } from "../../../core/ids.ts";
import type { Topology } from "../../../core/topology.ts";
import type { Files } from "../data/partial_file.ts";
import { sectorBytes } from "../journal/frame.ts";
import type { Clock, DiskFile } from "../../runtime.ts";

/** Each acceptor has one turn in this time. Turns follow the wall clock, so nodes need no messages to agree on them. */
export const roundMs: Millis = 30;
/** A disk writes this much about as fast as a journal batch. */
export const pieceBytes: number = 256 << 10;
/** A piece grows by this multiple of what the journal wrote since the last, so that files keep up with any load. */
const journalFactor = 3;
/** Without journal writes for this long, no client is waiting. */
const idleMs: Millis = 100;
/** How much is written without a turn before the journal is checked again. */
const idleBytes = 1 << 20;
const urgentBytes = 4 << 20;

export interface StaggerOptions {
  readonly clock: Clock;
  /** When this node's turn begins, as a fraction of the round. */
  readonly turn: () => number;
  /** Total since the process started. */
  readonly journalBytes: () => number;
  /** Whether something waits for the files, so that they must be written at full speed. */
  readonly isUrgent: () => boolean;
}

/** The node's place among the acceptors of its first group, as a fraction. 0 if it votes in none. */
export function turnOf({ groups }: Topology, self: NodeId): number {
  const acceptors = groups.find(({ acceptors }) => acceptors.includes(self))?.acceptors ?? [self];
  return acceptors.filter((node) => node < self).length / acceptors.length;
}

export function staggeredFiles(files: Files, options: StaggerOptions): Files {
  return {
    ...files,
    async open(name) {
      const file = await files.open(name);
      const pieces = new Pieces(file, options);
      const staggered = (write: DiskFile["write"]): DiskFile["write"] => (offset, bytes, done) =>
        void pieces.write(write.bind(file), offset, bytes).then(() => done(null), done);
      return {
        write: staggered(file.write),
        writeUncached: staggered(file.writeUncached ?? file.write),
        commit: file.commit.bind(file),
        sync: file.sync.bind(file),
        read: file.read.bind(file),
        close: file.close.bind(file),
      };
    },
  };
}

/** The writes to one file, which must not overlap. */
class Pieces {
  readonly #file: DiskFile;
  readonly #options: StaggerOptions;
  /** What is left of the current piece. The first needs no turn, so small files never wait. */
  #left = pieceBytes;
  #isInTurn = false;
  /** The journal's bytes when the current piece began, and when they last differed from those before. */
  #journalBytes: number;
  #activeAt: Millis = -Infinity;

  constructor(file: DiskFile, options: StaggerOptions) {
    this.#file = file;
    this.#options = options;
    this.#journalBytes = options.journalBytes();
  }

  async write(write: DiskFile["write"], offset: number, bytes: Uint8Array): Promise<void> {
    for (let at = 0; at < bytes.byteLength;) {
      if (this.#left === 0) await this.#nextPiece();
      const piece = bytes.subarray(at, at + this.#left);
      await finished((done) => write(offset + at, piece, done));
      at += piece.byteLength;
      this.#left -= piece.byteLength;
      // Otherwise the pieces would wait in the page cache, and reach the disk together.
      if (this.#left === 0 && this.#isInTurn) await finished((done) => this.#file.sync(done));
    }
  }

  async #nextPiece(): Promise<void> {
    const { clock, turn, journalBytes, isUrgent } = this.#options;
    const { mono, wall } = clock.now();
    const grown = journalBytes() - this.#journalBytes;
    this.#journalBytes += grown;
    if (grown > 0) this.#activeAt = mono;
    const urgent = isUrgent();
    this.#isInTurn = !urgent && mono < this.#activeAt + idleMs;
    if (!this.#isInTurn) {
      this.#left = urgent ? urgentBytes : idleBytes;
      return;
    }
    // Direct I/O needs whole sectors.
    this.#left = pieceBytes + Math.ceil(journalFactor * grown / sectorBytes) * sectorBytes;
    const sinceTurnMs = ((wall / 1_000 - turn() * roundMs) % roundMs + roundMs) % roundMs;
    await new Promise<void>((resolve) => clock.wakeAt(mono + roundMs - sinceTurnMs, resolve));
  }
}

function finished(start: (done: (error: Error | null) => void) => void): Promise<void> {
  return new Promise((resolve, reject) => start((error) => error === null ? resolve() : reject(error)));
}
