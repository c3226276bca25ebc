/** Sends copies of entries to the target group of a move, in pages, preserving the order of each key's changes. */
import type { Context } from "../../call/context.ts";
import { StepPipeline } from "../steps/step_pipeline.ts";
import type { Copy } from "../../machines/kv/moves.ts";

/** A replica applies a page in about two milliseconds. A larger entry has a page of its own. */
export const pageCopiesMax = 1_000;
export const pageBytesMax = 128 << 10;
/** What a key occupies in the window besides its data, since small entries take longer than their size suggests. */
const copyBytes = 128;

export class Copies {
  readonly #send: (page: readonly Copy[]) => Promise<void>;
  readonly #pipeline: StepPipeline;
  /** The keys of the pages in flight. Those of a failed one stay, so that no later change of them is sent. */
  readonly #sent = new Map<string, Promise<void>>();
  /** The next page. Its copies are applied in this order. */
  #page: Copy[] = [];
  #bytes = 0;

  constructor(context: Context, send: (page: readonly Copy[]) => Promise<void>) {
    this.#send = send;
    // Enough to share the target's syncs.
    this.#pipeline = new StepPipeline(context, 4);
  }

  /** Resolves when another copy may be added. This and `settle` throw if an earlier page has failed. */
  async add(copy: Copy): Promise<void> {
    const { key, content } = copy;
    const bytes = key.length + (content?.bytes.byteLength ?? 0);
    if (this.#bytes + bytes > pageBytesMax) await this.#flush();
    // Pages may be ordered in any order.
    if (this.#sent.has(key)) await this.#sent.get(key);
    this.#page.push(copy);
    this.#bytes += bytes;
    if (this.#page.length === pageCopiesMax) await this.#flush();
  }

  /** Resolves when all have arrived. */
  async settle(): Promise<void> {
    await this.#flush();
    await this.#pipeline.settle();
  }

  async #flush(): Promise<void> {
    const [page, bytes] = [this.#page, this.#bytes];
    if (page.length === 0) return;
    this.#page = [];
    this.#bytes = 0;
    await this.#pipeline.add(bytes + copyBytes * page.length, () => {
      const sending = this.#send(page).then(() => page.forEach(({ key }) => this.#sent.delete(key)));
      for (const { key } of page) this.#sent.set(key, sending);
      return sending;
    });
  }
}
