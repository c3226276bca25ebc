/** A progress line on the terminal. It is not a result, so it goes to standard error. */
import { printable } from "../../util/escape.ts";
import type { Call } from "../command.ts";
import { size } from "./content.ts";

const everyMs = 200;

export class Progress {
  readonly #total: number;
  readonly #call: Call;
  readonly #isShown: boolean;
  readonly #since: number;
  #last = 0;

  /** `total` is the approximate number of bytes, or 0 if unknown. */
  constructor(call: Call, total: number) {
    this.#total = total;
    this.#call = call;
    this.#isShown = call.system.isTerminal("stderr");
    this.#since = call.clock.mono();
  }

  /** Updates the line at most a few times per second. */
  async show(what: string, bytes: number): Promise<void> {
    const now = this.#call.clock.mono();
    if (!this.#isShown || now - this.#last < everyMs) return;
    this.#last = now;
    const part = this.#total === 0 ? "" : `${Math.min(100, Math.floor(100 * bytes / this.#total))} %  `;
    const rate = size(bytes / Math.max(0.2, (now - this.#since) / 1_000));
    const line = `${part}${printable(what)}, ${size(bytes)}, ${rate}/s`;
    await this.#call.system.write("stderr", `\r\x1b[K${line.slice(0, this.#call.system.columns() - 1)}`);
  }

  async clear(): Promise<void> {
    if (this.#last > 0) await this.#call.system.write("stderr", "\r\x1b[K");
  }
}
