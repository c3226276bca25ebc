/**
 * The local replicas that have diverged from the majority. They serve no requests, apply no commands and offer no
 * checkpoints until the restorer has replaced their state. The file "diverged" preserves this across restarts, and also
 * lists the replicas that are suspected until their next check.
 */
import type { GroupId, NodeId } from "../../../core/ids.ts";
import { formatPosition, parsePosition, type Position } from "../../../core/position.ts";
import type { Replica } from "../../../services/replica/replica.ts";
import { checkedText, readCheckedText } from "../../formats/checked_text.ts";
import type { Disk } from "../../runtime.ts";
import { describeSystemError } from "../../runtime/system_errors.ts";
import type { Crc32 } from "../journal/frame.ts";

export interface Divergence {
  /** The position at which the states were compared. */
  readonly position: Position;
  /** The majority. */
  readonly sources: readonly NodeId[];
}

export interface QuarantineOptions {
  readonly disk: Disk | null;
  readonly crc32: Crc32;
  /** The node's current replicas. */
  readonly replicas: readonly Replica[];
  readonly log: (message: string) => void;
}

interface Named {
  readonly replica: string;
  /** Distinguishes a later group of the same name. Optional in format 1. */
  readonly home?: GroupId;
}

interface Saved extends Named {
  readonly position: string;
  readonly sources: readonly NodeId[];
}

const file = "diverged";
const version = 1;

export class Quarantine {
  /** Called when a replica has the state of the majority and serves again. */
  onRepaired: (replica: Replica) => void = () => {};
  readonly #options: QuarantineOptions;
  readonly #held = new Map<Replica, Divergence & { readonly release: () => void }>();
  readonly #suspected = new Set<Replica>();
  /** Until then, a write would replace what the file has. */
  #isOpen = false;
  #saving: Promise<void> = Promise.resolve();

  constructor(options: QuarantineOptions) {
    this.#options = options;
  }

  /** Call this before any checkpoint is opened. */
  async open(): Promise<void> {
    const { disk } = this.#options;
    const exists = disk !== null && (await disk.list()).includes(file);
    if (exists) await this.#load(disk);
    this.#isOpen = true;
    if (exists || this.#suspected.size > 0) await this.#save();
  }

  async #load(disk: Disk): Promise<void> {
    const { crc32, replicas, log } = this.#options;
    const facts = readCheckedText(await disk.read(file, 0, await disk.size(file)), crc32);
    if (facts?.["version"] !== version) {
      return log(`Cannot read the file "${file}"; the next state check will detect any divergence again`);
    }
    const matching = ({ replica: name, home }: Named): Replica[] =>
      replicas.filter((one) => one.name === name && (home === undefined || one.home === home));
    for (const { position, sources, ...named } of facts["replicas"] as Saved[]) {
      const [replica] = matching(named);
      if (replica !== undefined) this.#hold(replica, { position: parsePosition(position)!, sources });
    }
    for (const replica of (facts["suspected"] as Named[] ?? []).flatMap(matching)) {
      this.#suspected.add(replica);
    }
  }

  /** Resolves when pending writes have finished. */
  saved(): Promise<void> {
    return this.#saving;
  }

  isSuspected(replica: Replica): boolean {
    return this.#suspected.has(replica);
  }

  /** Only remembers it. The replica's checker withholds it. */
  setSuspected(replica: Replica, isSuspected: boolean): void {
    if (this.#suspected.has(replica) === isSuspected) return;
    if (isSuspected) this.#suspected.add(replica);
    else this.#suspected.delete(replica);
    if (this.#isOpen) void this.#save();
  }

  of(replica: Replica): Divergence | null {
    return this.#held.get(replica) ?? null;
  }

  has(name: string): boolean {
    return this.#options.replicas.some((replica) => replica.name === name && this.#held.has(replica));
  }

  enter(replica: Replica, divergence: Divergence): void {
    if (this.#held.has(replica)) return;
    this.#hold(replica, divergence);
    void this.#save();
  }

  /** `isRepaired` is false if the replica resumes with its current state, or if the node has dropped it. */
  async leave(replica: Replica, isRepaired: boolean): Promise<void> {
    const held = this.#held.get(replica);
    if (held === undefined) return;
    this.#held.delete(replica);
    replica.resume();
    held.release();
    if (isRepaired) this.onRepaired(replica);
    await this.#save();
  }

  #hold(replica: Replica, divergence: Divergence): void {
    const release = replica.withhold(
      `replica ${replica.name} has diverged from the majority, and is being restored from it`,
    );
    this.#held.set(replica, { ...divergence, release });
    replica.suspend();
  }

  /** A failure is only logged: after a restart, the first check finds the difference again. */
  #save(): Promise<void> {
    const { disk, crc32, log } = this.#options;
    return this.#saving = this.#saving.then(async () => {
      const replicas = Array.from(
        this.#held,
        ([{ name, home }, { position, sources }]): Saved => ({
          replica: name,
          home,
          position: formatPosition(position),
          sources,
        }),
      );
      const suspected = Array.from(this.#suspected, ({ name, home }): Named => ({ replica: name, home }));
      const facts = { version, replicas, ...suspected.length > 0 && { suspected } };
      if (replicas.length + suspected.length > 0) await disk?.replace(file, checkedText(facts, crc32));
      else if ((await disk?.list())?.includes(file)) await disk!.remove(file);
    }).catch((error) => log(`Cannot update the file "${file}": ${describeSystemError(error)}`));
  }
}
