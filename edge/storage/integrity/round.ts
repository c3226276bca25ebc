/** One round of a state check: this node hashes its replica at the position, and collects the peers' hashes. */
import type { LogEnd } from "../../../core/effects.ts";
import type { Millis, NodeId } from "../../../core/ids.ts";
import { type StateHash, StateHasher } from "../../../services/integrity/state_hash.ts";
import type { Crc32 } from "../../../services/integrity/crc.ts";
import type { Replica } from "../../../services/replica/replica.ts";
import type { DataFiles } from "../../../services/machines/store/data_files.ts";
import type { Clock } from "../../runtime.ts";
import type { RoundId } from "./messages.ts";

export interface RoundOptions {
  readonly id: RoundId;
  readonly replica: Replica;
  readonly clock: Clock;
  readonly crc32: Crc32;
  /** Timeout for reaching the position, and then for the peers' hashes. Hashing itself has no timeout. */
  readonly waitMs: Millis;
  readonly onHash: (hash: StateHash) => void;
  /** The round timed out, or this node cannot compute a hash. */
  readonly onEnd: (error?: unknown) => void;
}

/** Distinguishes a state from later states of the same replica. A restore replaces the data files. */
export interface Mark {
  readonly commands: number;
  readonly files: DataFiles;
}

export class Round {
  readonly id: RoundId;
  /** By node, this one included. Null: the node has no hash that can be compared. */
  readonly hashes = new Map<NodeId, StateHash | null>();
  /** Where each peer's decided logs ended when it sent its hash. */
  readonly ends = new Map<NodeId, readonly LogEnd[]>();
  /** The peers that another round would not help: they have sent a hash, or can compute none of this version. */
  readonly settled = new Set<NodeId>();
  /** The state that was hashed; null until the replica has reached the position. */
  mark: Mark | null = null;
  readonly #options: RoundOptions;
  readonly #cancelCut: () => void;
  #cancelTimer: () => void = () => {};
  #hasher: StateHasher | null = null;
  #isClosed = false;

  /** The replica must not be past the position. */
  constructor(options: RoundOptions) {
    this.id = options.id;
    this.#options = options;
    this.#cancelCut = options.replica.at(this.id.position, () => this.#take(), () => this.#endIn(0));
    this.#endIn(options.waitMs);
  }

  close(): void {
    this.#isClosed = true;
    this.#cancelCut();
    this.#cancelTimer();
    this.#hasher?.close();
  }

  /** Runs inside a delivery, so it only captures the state. */
  #take(): void {
    const { replica, clock, crc32, waitMs, onHash, onEnd } = this.#options;
    const pause = (): Promise<void> => new Promise((resolve) => clock.soon(resolve));
    this.#cancelTimer();
    this.mark = { commands: replica.commands, files: replica.files };
    const compute = async (): Promise<StateHash | null> => {
      const hasher = this.#hasher = new StateHasher(replica, this.id.position, crc32, pause);
      await pause();
      return this.#isClosed ? null : await hasher.hash();
    };
    compute().then((hash) => {
      if (hash === null || this.#isClosed) return;
      this.#endIn(waitMs);
      onHash(hash);
    }, (error) => {
      if (!this.#isClosed) onEnd(error);
    });
  }

  #endIn(ms: Millis): void {
    const { clock, onEnd } = this.#options;
    this.#cancelTimer();
    this.#cancelTimer = clock.wakeAt(clock.now().mono + ms, () => onEnd());
  }
}
