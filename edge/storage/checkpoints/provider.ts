/** Serves checkpoints and data files to peers. What a peer has started to fetch is pinned until it finishes. */
import type { GroupId, Instance, NodeId } from "../../../core/ids.ts";
import type { Pull, Seek } from "../../../core/message.ts";
import { comparePositions, type Position, start } from "../../../core/position.ts";
import type { Clock } from "../../runtime.ts";
import { failureLog } from "../../util/failure_log.ts";
import type { DataStore } from "../data/store.ts";
import type { Checkpointing } from "./checkpointing.ts";
import type { CheckpointStore, Stored } from "./store.ts";

/** Maximum size of a piece of a file. */
export const pieceBytes: number = 256 << 10;
/** Appended to a replica's name to request a checkpoint in the current format. */
export const formatSuffix = "@2";
/**
 * Appended after `formatSuffix`. With the first, the peer reads only the head, so nothing is pinned. With the
 * second, it reports that it has installed a checkpoint.
 */
export const peekSuffix = "@peek";
export const doneSuffix = "@done";
/** Appended to a replica's name by a peer that needs to trim its log. Releases up to 0.5.0 ignore the request. */
export const trimSuffix = "@trim";
/** Data files have no position, but an offer must specify one after the start. */
export const anyPosition: Position = { major: 1, group: 0, minor: 0 };
const dataPattern = /^data-([0-9a-f]{32})$/;
/** One item of any data file, by checksum and size. */
const itemPattern = /^item:(\d+):(\d+)$/;
/**
 * A peer that seeks this many times in a row without fetching cannot resume from the offered checkpoint: it may
 * lack entries that follow it.
 */
const seeksMax = 3;
/**
 * How long the log after a checkpoint is pinned once a peer has fetched a piece of it. The peer needs that log
 * next, and takes a while to start reading it.
 */
export const holdMs = 30_000;

/** What is pinned for a peer that installs a checkpoint. */
interface Hold {
  readonly holder: number;
  /** The checkpoint that it fetched last. */
  file: string;
  /** Unpins the data files. */
  release: () => void;
  cancel: () => void;
}

/** A file that this node can serve. */
interface OfferedFile {
  readonly position: Position;
  readonly bytes: number;
  /** Null if nothing needs to be pinned for the peer. */
  readonly checkpoint: Stored | null;
  readonly read: (offset: number, length: number) => Promise<Uint8Array>;
}

export interface FileProviderOptions {
  readonly store: CheckpointStore;
  readonly data: DataStore;
  readonly node: Checkpointing;
  readonly clock: Clock;
  readonly log: (message: string) => void;
  readonly findItem?: (sum: number, size: number) => { readonly id: string; readonly offset: number } | null;
  /** A peer needs a newer checkpoint of this replica than this node has, to resume from it or only to trim its log. */
  readonly onNewerNeeded: (replica: string, isToResume: boolean) => void;
  /** Whether its checkpoints must not be offered, as after a divergence. Data files are content-addressed, and stay available. */
  readonly isWithheld?: (replica: string) => boolean;
}

export class FileProvider {
  readonly #options: FileProviderOptions;
  readonly #holds = new Map<string, Hold>();
  /** Number of seeks since the last fetch, by peer and replica. */
  readonly #seeks = new Map<string, number>();
  readonly #onFailure = failureLog(
    (message) => this.#options.log(message),
    "Cannot read a file for a peer",
  );
  #holders = 0;
  #closed = false;
  /** Bytes sent to peers. */
  served = 0;

  constructor(options: FileProviderOptions) {
    this.#options = options;
  }

  close(): void {
    this.#closed = true;
    for (const { cancel } of this.#holds.values()) cancel();
  }

  onSeek(from: NodeId, { request, replica }: Seek): void {
    if (replica.endsWith(formatSuffix + doneSuffix)) {
      const held = this.#holds.get(`${from} ${replica.slice(0, -(formatSuffix + doneSuffix).length)}`);
      held?.release();
      if (held !== undefined) held.release = () => {};
    }
    const newest = this.#resolve(replica);
    if (replica.endsWith(formatSuffix)) {
      const asker = `${from} ${replica}`;
      const seeks = (this.#seeks.get(asker) ?? 0) + 1;
      this.#seeks.set(asker, seeks % seeksMax);
      if (seeks === seeksMax) this.#options.onNewerNeeded(replica.slice(0, -formatSuffix.length), true);
    }
    if (replica.endsWith(trimSuffix)) {
      this.#options.onNewerNeeded(replica.slice(0, -trimSuffix.length), false);
    }
    this.#options.node.send(from, {
      kind: "offer",
      request,
      replica,
      position: newest?.position ?? start,
      bytes: newest?.bytes ?? 0,
    });
  }

  async onPull(from: NodeId, { request, replica, position, offset, length }: Pull): Promise<void> {
    this.#seeks.delete(`${from} ${replica}`);
    const offered = this.#resolve(replica, position);
    const inside = offered !== null && offset < offered.bytes;
    let bytes = new Uint8Array(0);
    if (inside) {
      if (offered.checkpoint !== null) await this.#hold(from, offered.checkpoint);
      else if (dataPattern.test(replica)) {
        for (const [name, held] of this.#holds) if (name.startsWith(`${from} `)) this.#extend(name, held);
      }
      bytes = await offered.read(offset, Math.min(length, pieceBytes)).catch((error) => {
        this.#report(error);
        return bytes;
      }) as Uint8Array<
        ArrayBuffer
      >;
    }
    if (this.#closed) return;
    this.served += bytes.byteLength;
    this.#options.node.send(from, { kind: "piece", request, offset, bytes });
  }

  /** Ignores missing files, because a file may be deleted while a peer fetches it. */
  #report(error: unknown): void {
    if (!this.#closed && (error as { code?: string }).code !== "ENOENT") this.#onFailure(error);
  }

  /** Resolves the name that a peer requested. For checkpoints, selects the one at `position`, or else the newest. */
  #resolve(name: string, position?: Position): OfferedFile | null {
    const id = dataPattern.exec(name)?.[1];
    if (id !== undefined) {
      const bytes = this.#options.data.sizeOf(id);
      const read = (offset: number, length: number) => this.#options.data.bytesOf(id, offset, length);
      return bytes === 0 ? null : { position: anyPosition, bytes, checkpoint: null, read };
    }
    const [sum, size] = itemPattern.exec(name)?.slice(1).map(Number) ?? [];
    if (sum !== undefined && size !== undefined) {
      const item = this.#options.findItem?.(sum, size) ?? null;
      const read = (offset: number, length: number) =>
        this.#options.data.bytesOf(item!.id, item!.offset + offset, Math.min(length, size - offset));
      return item && { position: anyPosition, bytes: size, checkpoint: null, read };
    }
    if (name.endsWith(formatSuffix + peekSuffix)) {
      const offered = this.#resolve(name.slice(0, -peekSuffix.length), position);
      return offered && { ...offered, checkpoint: null };
    }
    if (!name.endsWith(formatSuffix)) return null;
    const replica = name.slice(0, -formatSuffix.length);
    if (this.#options.isWithheld?.(replica)) return null;
    const checkpoint = this.#options.store.of(replica).find((one) =>
      !one.isOld && (position === undefined || comparePositions(one.position, position) === 0)
    );
    return checkpoint === undefined ? null : {
      ...checkpoint,
      checkpoint,
      read: (offset, length) => this.#options.store.read(checkpoint, offset, length),
    };
  }

  /** Pins the checkpoint's data files and the log after it while a peer installs it. */
  async #hold(from: NodeId, stored: Stored): Promise<void> {
    const name = `${from} ${stored.replica}`;
    const held = this.#holds.get(name) ??
      { holder: ++this.#holders, file: "", release: () => {}, cancel: () => {} };
    this.#holds.set(name, held);
    const { release } = held;
    held.release = this.#options.data.hold(stored.files);
    release();
    this.#extend(name, held);
    // A peer switches to a newer checkpoint after a failure, or if the log outgrew its bound during the transfer. The
    // bound must then count from the newer one, or the log that it needs would be trimmed as well.
    if (held.file === stored.file) return;
    held.file = stored.file;
    const { groups } = await this.#options.store.head(stored).catch((error) => {
      this.#report(error);
      return { groups: [] };
    });
    if (this.#holds.get(name) !== held || held.file !== stored.file) return;
    this.#options.node.submit({
      kind: "hold",
      holder: held.holder,
      peer: from,
      groups: groups.map(({ group, snapshotMetadata }) => placeOf(group, snapshotMetadata)),
    });
  }

  #extend(name: string, held: Hold): void {
    held.cancel();
    const { clock } = this.#options;
    held.cancel = clock.wakeAt(clock.now().mono + holdMs, () => {
      this.#holds.delete(name);
      held.release();
      this.#options.node.submit({ kind: "hold", holder: held.holder, groups: [] });
    });
  }
}

function placeOf(
  group: GroupId,
  { instance }: { readonly instance: Instance },
): { group: GroupId; instance: Instance } {
  return { group, instance };
}
