/**
 * Decides under which version of the code a replica applies each command (docs/design/state-machines.md). For a
 * completed command, the version in its result is final. For the others, the notes in the log only predict the version,
 * so that replicas of different versions rarely race for a result.
 */
import { mark } from "../../core/mark.ts";
import { appendNote, type Context, postNotice } from "./context.ts";
import { Interruption } from "./failures.ts";
import type { Note } from "./notes.ts";
import type { Progress } from "./records.ts";

/** Whether this replica's code implements `version`. */
export function hasRules(context: Context, version: number): boolean {
  return version === context.version || context.earlierVersions.includes(version);
}

export class Versions {
  readonly #context: Context;
  /** These three are described at `Progress`. */
  #rules: number;
  #wanted: number;
  #unpredicted: number;
  /**
   * The offset of this replica's own `switch` note. Notes before it cannot make the replica yield to another version.
   */
  #switchAt = -1;
  /**
   * The replica applies the commands before its `switch` under its own version, although it also implements the
   * previous one.
   */
  #hasClaimed = false;
  /** The replicas of a higher version are presumed dead, so this one does not yield to them. */
  #takesOver: boolean;

  constructor(context: Context, progress: Progress, takesOver: boolean) {
    this.#context = context;
    this.#rules = progress.rules ?? 0;
    this.#wanted = progress.wanted ?? 0;
    this.#unpredicted = progress.unpredicted ?? 0;
    this.#takesOver = takesOver;
  }

  get progress(): Required<Pick<Progress, "rules" | "wanted" | "unpredicted">> {
    return { rules: this.#rules, wanted: this.#wanted, unpredicted: this.#unpredicted };
  }

  /**
   * Whether the replica must call `negotiate` before it applies the record at this offset, which has no known result.
   */
  isContested(offset: number): boolean {
    const { version } = this.#context;
    if (offset <= this.#switchAt) return false;
    if (this.#rules !== version || this.#wanted > version) return true;
    this.#takesOver = false;
    return false;
  }

  /**
   * Yields to a higher version by throwing an `Interruption`, or appends a `switch` to this replica's version. See
   * `Notice` for `graceMs`.
   */
  async negotiate(offset: number, graceMs: number): Promise<void> {
    const { version } = this.#context;
    const highest = Math.max(this.#rules, this.#wanted);
    if (highest > version && !this.#takesOver) {
      MARK: mark?.("state machine: a replica yields to a higher version");
      throw new Interruption({ at: offset - 1, version: highest, handsOver: this.#wanted > version });
    }
    this.#takesOver = this.#hasClaimed = false;
    const competes = !hasRules(this.#context, this.#rules);
    this.#switchAt = await appendNote(this.#context, {
      note: "switch",
      version,
      ...competes && { at: offset },
    });
    if (graceMs === 0) return;
    const message =
      `A replica of "${this.#context.partition}" needs more time for its first command under version ${version}`;
    await postNotice(this.#context, { offset: this.#switchAt, message, reason: "restoring", graceMs });
  }

  /** Whether a command at this offset would get an earlier version only because it precedes this replica's `switch`. */
  precedesSwitch(offset: number): boolean {
    return offset < this.#switchAt && !this.#hasClaimed && this.ofOpen(undefined) !== this.#context.version;
  }

  /**
   * Appends a `switch` with `at`, and applies the commands from this offset on under this replica's version, as a
   * replica does that does not implement the previous version.
   */
  async claim(offset: number): Promise<void> {
    MARK: mark?.("state machine: a new version takes the commands before its switch");
    this.#switchAt = await appendNote(this.#context, {
      note: "switch",
      version: this.#context.version,
      at: offset,
    });
    this.#hasClaimed = true;
  }

  pass(note: Extract<Note, { note: "handover" | "switch" }>): void {
    if (note.note === "handover") this.#wanted = Math.max(this.#wanted, note.version);
    else [this.#rules, this.#wanted] = [note.version, note.at === undefined ? 0 : note.version];
  }

  /**
   * The version for a command without a result. `begun` is the version under which another replica has begun the
   * command's exchanges, if any.
   */
  ofOpen(begun: number | undefined): number {
    if (begun !== undefined && hasRules(this.#context, begun)) return begun;
    return hasRules(this.#context, this.#rules) && !this.#hasClaimed ? this.#rules : this.#context.version;
  }

  /**
   * The version for a completed command. `recorded` is the version in its result, or undefined if that result is lost.
   */
  ofCompleted(offset: number, recorded: number | undefined, isAccepted: boolean): number {
    const version = recorded ?? this.#rules;
    if (hasRules(this.#context, version)) return version;
    if (isAccepted) return this.#context.version;
    MARK: mark?.("state machine: a command was completed under other rules");
    throw new Interruption({ at: offset, version });
  }

  /**
   * Notes a command's version, which is null if it was skipped. Returns true if the notes did not predict this. A
   * snapshot must then follow, because only the result shows it, and retention deletes results.
   */
  finish(offset: number, version: number | null): boolean {
    this.#wanted = 0;
    if (version === this.#rules) return false;
    this.#rules = version ?? this.#rules;
    this.#unpredicted = offset + 1;
    return true;
  }
}
