/** Sends copies of entries to the target group of a move, preserving the order of each key's changes. */
import type { Context } from "../../call/context.ts";
import { StepPipeline } from "../../call/step_pipeline.ts";
import type { Copy } from "../../machines/kv/moves.ts";

/** Enough to share the target's syncs. */
const inFlightMin = 64;

export class Copies {
  readonly #send: (copy: Copy) => Promise<void>;
  readonly #pipeline: StepPipeline;
  /** The copies in flight. A failed one stays, so that no later change of its key is sent. */
  readonly #sent = new Map<string, Promise<void>>();

  constructor(context: Context, send: (copy: Copy) => Promise<void>) {
    this.#send = send;
    this.#pipeline = new StepPipeline(context, inFlightMin);
  }

  /** Resolves when another copy may be added. This and `settle` throw if an earlier copy has failed. */
  async add(copy: Copy): Promise<void> {
    const { key, content } = copy;
    await this.#sent.get(key);
    await this.#pipeline.add(key.length + (content?.bytes.byteLength ?? 0), () => {
      const sending = this.#send(copy).then(() => void this.#sent.delete(key));
      this.#sent.set(key, sending);
      return sending;
    });
  }

  /** Resolves when all have arrived. */
  settle(): Promise<void> {
    return this.#pipeline.settle();
  }
}
