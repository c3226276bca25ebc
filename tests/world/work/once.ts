/** The attempts of one write with an idempotency key. Every attempt after the first is a resend, however late it is. */
import { Resends, type Sent, sentNow, withResends } from "../../../services/call/idempotency/resends.ts";
import type { Client } from "../client.ts";

export class Once {
  readonly #resends: Resends;
  readonly #first: Sent;
  #isSent = false;

  constructor(client: Client) {
    const clocks = { mono: () => client.now, unixMs: () => client.now };
    this.#resends = new Resends(clocks);
    this.#first = sentNow(clocks);
  }

  send<Options extends object, T>(options: Options, write: (options: Options) => Promise<T>): Promise<T> {
    // The client may have left the last attempt before it ended.
    if (this.#isSent) this.#resends.doubt(this.#first);
    this.#isSent = true;
    return this.#resends.send(() => write(withResends({ ...options }, this.#resends)));
  }
}

/** `once` is null for a write without an idempotency key. */
export function sendWith<Options extends object, T>(
  once: Once | null,
  options: Options,
  write: (options: Options) => Promise<T>,
): Promise<T> {
  return once === null ? write(options) : once.send(options, write);
}
