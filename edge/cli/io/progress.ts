/** A progress line on the terminal. It is not a result, so it goes to standard error. */
import { write } from "../../runtime/print.ts";
import { columns, isTerminal } from "../../runtime/system.ts";
import { size } from "./content.ts";
import { printable } from "../../escape.ts";

const everyMs = 200;

export class Progress {
  readonly #total: number;
  readonly #isShown = isTerminal("stderr");
  readonly #since = performance.now();
  #last = 0;

  /** `total` is the approximate number of bytes, or 0 if unknown. */
  constructor(total: number) {
    this.#total = total;
  }

  /** Updates the line at most a few times per second. */
  async show(what: string, bytes: number): Promise<void> {
    const now = performance.now();
    if (!this.#isShown || now - this.#last < everyMs) return;
    this.#last = now;
    const part = this.#total === 0 ? "" : `${Math.min(100, Math.floor(100 * bytes / this.#total))} %  `;
    const rate = size(bytes / Math.max(0.2, (now - this.#since) / 1_000));
    const line = `${part}${printable(what)}, ${size(bytes)}, ${rate}/s`;
    await write("stderr", `\r\x1b[K${line.slice(0, columns() - 1)}`);
  }

  async clear(): Promise<void> {
    if (this.#last > 0) await write("stderr", "\r\x1b[K");
  }
}
