/**
 * Decides under which version of the rules a replica applies each command (docs/design/state-machines.md). A recorded result
 * is final. For the other commands, the notes in the log only predict the version, so that replicas rarely compete.
 */
import { mark } from "../../core/mark.ts";
import { appendNote, type Context, postNotice } from "./context.ts";
import { Interruption } from "./failures.ts";
import type { Note } from "./notes.ts";
import type { Progress } from "./records.ts";

export function hasRules(context: Context, version: number): boolean {
  return version === context.version || context.earlierVersions.includes(version);
}

export class Versions {
  readonly #context: Context;
  /** These three are described at `Progress`. */
  #rules: number;
  #wanted: number;
  #unpredicted: number;
  /** The offset of this replica's own `switch`. It does not yield to earlier notes. */
  #switchAt = -1;
  /** It applies the commands before that `switch` under its own version, although it has the previous rules. */
  #hasClaimed = false;
  /** The replicas of a higher version seem to be gone. */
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

  /** Whether `negotiate` must precede this record, which has no known result. */
  isContested(offset: number): boolean {
    const { version } = this.#context;
    if (offset <= this.#switchAt) return false;
    if (this.#rules !== version || this.#wanted > version) return true;
    this.#takesOver = false;
    return false;
  }

  /** Yields to a higher version, or switches to this replica's. See `Notice` for `graceMs`. */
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

  /** Whether a command at this offset would get earlier rules only because it precedes this replica's `switch`. */
  precedesSwitch(offset: number): boolean {
    return offset < this.#switchAt && !this.#hasClaimed && this.ofOpen(undefined) !== this.#context.version;
  }

  /** Competes for the commands from this offset on, like a replica that lacks the previous rules. */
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

  /** The version for a command without a result. `begun`: that of a replica which has begun its exchanges. */
  ofOpen(begun: number | undefined): number {
    if (begun !== undefined && hasRules(this.#context, begun)) return begun;
    return hasRules(this.#context, this.#rules) && !this.#hasClaimed ? this.#rules : this.#context.version;
  }

  /** The version for a completed command. `recorded` is absent if its result is lost. */
  ofCompleted(offset: number, recorded: number | undefined, isAccepted: boolean): number {
    const version = recorded ?? this.#rules;
    if (hasRules(this.#context, version)) return version;
    if (isAccepted) return this.#context.version;
    MARK: mark?.("state machine: a command was completed under other rules");
    throw new Interruption({ at: offset, version });
  }

  /** Returns whether only the result tells what became of this command. `version` is null if it was skipped. */
  finish(offset: number, version: number | null): boolean {
    this.#wanted = 0;
    if (version === this.#rules) return false;
    this.#rules = version ?? this.#rules;
    this.#unpredicted = offset + 1;
    return true;
  }
}
