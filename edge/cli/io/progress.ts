/** A progress line on the terminal. It is not a result, so it goes to standard error. */
import { printable } from "../../util/escape.ts";
import type { Call } from "../command.ts";
import { size } from "./content.ts";

const everyMs = 200;
const barWidth = 20;

export class Progress {
  readonly #total: number;
  readonly #call: Call;
  readonly #isShown: boolean;
  readonly #since: number;
  #last = 0;

  /** `total` is the approximate number of bytes or items, or 0 if unknown. */
  constructor(call: Call, total: number) {
    this.#total = total;
    this.#call = call;
    this.#isShown = call.system.isTerminal("stderr");
    this.#since = call.clock.mono();
  }

  async show(what: string, bytes: number): Promise<void> {
    if (!this.#isDue()) return;
    const part = this.#total === 0 ? "" : `${this.#share(bytes, 100)} %  `;
    const rate = size(bytes / Math.max(0.2, (this.#last - this.#since) / 1_000));
    await this.#write(`${part}${printable(what)}, ${size(bytes)}, ${rate}/s`);
  }

  /** For items, with a bar. */
  async count(what: string, done: number): Promise<void> {
    if (!this.#isDue()) return;
    if (done > this.#total) return await this.#write(`${done} ${what}`);
    const bar = "#".repeat(this.#share(done, barWidth)).padEnd(barWidth, "-");
    await this.#write(`[${bar}] ${this.#share(done, 100)} %  ${done} of ${this.#total} ${what}`);
  }

  #share(done: number, whole: number): number {
    return Math.min(whole, Math.floor(whole * done / this.#total));
  }

  /** The line changes at most a few times per second. */
  #isDue(): boolean {
    const now = this.#call.clock.mono();
    if (!this.#isShown || now - this.#last < everyMs) return false;
    this.#last = now;
    return true;
  }

  async #write(line: string): Promise<void> {
    await this.#call.system.write("stderr", `\r\x1b[K${line.slice(0, this.#call.system.columns() - 1)}`);
  }

  async clear(): Promise<void> {
    if (this.#last > 0) await this.#call.system.write("stderr", "\r\x1b[K");
  }
}
