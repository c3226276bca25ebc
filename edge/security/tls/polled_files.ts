/** PEM files that are reloaded together. They are polled by path, which follows the symbolic links that certbot and Kubernetes replace. */
import { fileMark } from "../../runtime/system.ts";
import { isPemText } from "./pem.ts";

export class PolledFiles {
  readonly paths: readonly string[];
  /** The marks of the files at the last poll, when they were last loaded, and when a refusal was last reported. */
  #seen: string | null = null;
  #loaded: string | null = null;
  #reported: string | null = null;

  /** Sources that are PEM text never change. */
  constructor(sources: readonly (string | undefined)[]) {
    this.paths = sources.filter((source): source is string =>
      typeof source === "string" && !isPemText(source)
    );
  }

  /** Loads and applies changed files. Returns the message of a failure, once for each change. Calls must not overlap. */
  async poll<T>(load: () => Promise<T>, apply: (next: T) => void | Promise<void>): Promise<string | null> {
    if (this.paths.length === 0) return null;
    const mark = await this.#mark();
    // Two polls must agree: the key may not have been replaced yet, and half of a chain looks valid.
    const isSettled = mark === this.#seen;
    this.#seen = mark;
    if (!isSettled || mark === this.#loaded) return null;
    try {
      const next = await load();
      if (mark !== await this.#mark()) return null;
      // Files are read again until they are valid, but what the server refuses is offered only once.
      this.#loaded = mark;
      await apply(next);
      return null;
    } catch (error) {
      if (mark === this.#reported || mark !== await this.#mark()) return null;
      this.#reported = mark;
      return (error as Error).message;
    }
  }

  async #mark(): Promise<string> {
    return (await Promise.all(this.paths.map(fileMark))).join(" ");
  }
}
