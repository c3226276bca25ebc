/** Keeps the journal as short as checkpoints allow, and applies backpressure when it grows too long. */
import type { Millis } from "../../../core/ids.ts";
import type { Parts } from "../../../core/reasons.ts";
import type { Clock } from "../../runtime.ts";
import type { Checkpointing } from "./checkpointing.ts";
import { type CheckpointLimits, dueBytes, journalBytesMax } from "./limits.ts";

export interface JournalWatchOptions {
  readonly node: Checkpointing;
  readonly clock: Clock;
  readonly limits: CheckpointLimits;
  /** Size of the largest checkpoint. */
  readonly fileBytes: () => number;
  /** Full data files that are not on the disk yet. */
  readonly unwrittenBytes: () => number;
  /** Asks the peers for newer checkpoints. Trimming needs a majority's, and those with short journals are in no hurry. */
  readonly askPeers: () => void;
  readonly log: (message: string) => void;
}

/** A rebase itself writes a few sectors, which must not trigger another rebase. */
const rebaseBytesMin = 64 << 10;
/** The rest of the limit is for the writes that arrive while the journal is being shortened. */
const longPart = 3 / 4;

export class JournalWatch {
  readonly #options: JournalWatchOptions;
  /** The journal is longer than it gets while checkpoints keep up. */
  #throttled = false;
  #isLong = false;
  #askAt: Millis = Infinity;
  /** Why new commands are rejected, or null if they are accepted. */
  #reason: Parts | null = null;
  /** Bytes written to the journal when the current checkpoint started, or null if none is being written. */
  #begunAt: number | null = null;
  /** How much of that checkpoint has been written. */
  #checkpointBytes = 0;
  /** Bytes written to the journal as of the last poll and the last rebase. */
  #polledAt = 0;
  #rebasedAt: number;
  /** The journal's growth as last reported to the core. */
  #reported = 0;
  /** The part of that which earlier processes wrote. It stays counted, or later growth would be hidden behind it. */
  #inherited = 0;
  readonly #firstBase: number;
  /** When the journal last grew significantly, and its byte count at that time. */
  #active: { readonly at: Millis; readonly bytes: number };

  constructor(options: JournalWatchOptions) {
    this.#options = options;
    const { bytesWritten, bytesSinceRebase, baseSegment } = options.node.journalStats();
    this.#firstBase = baseSegment;
    // Include what earlier processes wrote.
    this.#rebasedAt = bytesWritten - bytesSinceRebase;
    this.#active = { at: options.clock.now().mono, bytes: bytesWritten };
  }

  /** Almost nothing has been written for a while, so cleanup must not wait for more writes. */
  get isQuiet(): boolean {
    const { clock, limits } = this.#options;
    return clock.now().mono - this.#active.at >= limits.reclaimMs;
  }

  get isThrottled(): boolean {
    return this.#throttled;
  }

  /** The journal is close to its limit, or beyond it. */
  get isLong(): boolean {
    return this.#isLong;
  }

  /** Whether writes are refused for lack of a checkpoint, or the one being written is heading for that. */
  get isPressing(): boolean {
    const { node, limits } = this.#options;
    return this.#reason !== null ||
      this.#begunAt !== null && node.journalBytesWritten() - this.#begunAt > limits.everyBytes / 2;
  }

  /** Call this when a checkpoint starts. Returns the bytes written to the journal since the process started. */
  begin(): number {
    const { node, limits } = this.#options;
    this.#begunAt = node.journalBytesWritten();
    this.#checkpointBytes = 0;
    // Rebase now, so that older segments can be deleted as soon as the checkpoint is written.
    this.#rebaseAfter(Math.max(limits.everyBytes / 2, rebaseBytesMin));
    return this.#begunAt;
  }

  end(): void {
    this.#begunAt = null;
    this.#poll();
  }

  /** Whether the checkpoint, of which `fileBytes` are written, grows too slowly compared with the journal. */
  isLate(fileBytes: number): boolean {
    this.#checkpointBytes = fileBytes;
    return fileBytes < 2 * (this.#poll() - this.#begunAt!);
  }

  /**
   * Whether enough has been written to poll immediately. On a fast disk, the journal could exceed its limit before
   * the next poll.
   */
  hasGrown(): boolean {
    const { node, limits } = this.#options;
    return node.journalBytesWritten() - this.#polledAt >= limits.slackBytes / 16;
  }

  /** Whether enough has been written since the last call to shorten the polling interval. */
  isBusy(): boolean {
    const written = this.#poll();
    const busy = this.#reason !== null || written - this.#polledAt > this.#options.limits.everyBytes / 4;
    this.#polledAt = written;
    return busy;
  }

  /**
   * Rejects new commands when checkpoints lag or fail, because the journal would grow without bound. Returns the
   * bytes written to the journal.
   */
  #poll(): number {
    const { node, clock, limits, fileBytes, unwrittenBytes, askPeers, log } = this.#options;
    const { bytes, bytesWritten, segments, baseSegment } = node.journalStats();
    if (bytesWritten - this.#active.bytes > limits.everyBytes / 16) {
      this.#active = { at: clock.now().mono, bytes: bytesWritten };
    }
    const part = this.#throttled ? 0.9 : 1;
    const bytesMax = journalBytesMax(limits, fileBytes());
    const throttled = bytes > part * bytesMax;
    this.#isLong = bytes > longPart * bytesMax;
    // This can come and go with every file, so it is not logged.
    const isBacklogged = unwrittenBytes() > limits.unwrittenBytes;
    // A small checkpoint only waits for a few syncs, which does not justify rejecting writes.
    const late = this.#begunAt !== null && this.#checkpointBytes > limits.everyBytes / 8 &&
      bytesWritten - this.#begunAt > dueBytes(limits, fileBytes(), false) / 4;
    const size = `the journal of this node takes ${Math.round(bytes / 1e6)} MB`;
    if (throttled !== this.#throttled) {
      log(
        throttled
          ? `Writes are refused: ${size}, needed until there are newer checkpoints`
          : `Writes are accepted again: ${size}`,
      );
    }
    const now = clock.now().mono;
    const asks = throttled && now >= this.#askAt;
    if (asks || !this.#throttled) this.#askAt = now + limits.answerMs;
    if (asks) askPeers();
    this.#throttled = throttled;
    // A rebase leaves the rest of a segment unused.
    const grown = Math.max(bytesWritten, (baseSegment - this.#firstBase) * bytes / Math.max(1, segments));
    // What earlier processes wrote counts only near the limit, so that a restart does not cost readers the newest entries.
    if (this.#isLong) this.#inherited = Math.max(this.#inherited, bytes - grown);
    this.#report(this.#inherited + grown);
    if ((throttled || late || isBacklogged) !== (this.#reason !== null)) {
      this.#reason = throttled || late
        ? { kind: "checkpoint-due", text: `${size}, and a checkpoint has to be written first` }
        : isBacklogged
        ? { text: "this node has to write its data files first" }
        : null;
      node.throttle(this.#reason);
    }
    // Rebase even if no checkpoint can be written here, because the checkpoints of peers also let this node trim.
    this.#rebaseAfter(Math.max((this.isQuiet ? 1 : 4) * limits.everyBytes, rebaseBytesMin));
    return bytesWritten;
  }

  /** The entries that a quiet group retains pin segments full of other groups' entries. The core releases them as the journal grows. */
  #report(bytes: number): void {
    const { node, limits } = this.#options;
    if (bytes - this.#reported < limits.slackBytes / 64) return;
    this.#reported = bytes;
    node.submit({ kind: "written", bytes });
  }

  /** Rebases if this many bytes have been written since the last rebase. */
  #rebaseAfter(bytes: number): void {
    const { node } = this.#options;
    const bytesWritten = node.journalBytesWritten();
    if (bytesWritten - this.#rebasedAt < bytes) return;
    this.#rebasedAt = bytesWritten;
    node.rebase();
  }
}
