/** Sends the steps that copy a move's data, without waiting for each. They may be ordered in any order. */
import type { Context } from "../../call/context.ts";
import { TransferWindow } from "../../call/pacing/transfer_window.ts";

/** What a step occupies in addition to its data. */
const stepBytes = 1 << 10;

export class StepPipeline {
  readonly window: TransferWindow;
  readonly #context: Pick<Context, "now" | "limits">;
  readonly #stepsMin: number;
  #steps = 0;
  #bytes = 0;
  #error: unknown = null;
  /** Resolves when the next step ends. */
  #ended: Promise<void> | null = null;
  #onEnded = (): void => {};

  /** `stepsMin` steps may be in flight however slow the responses are, as long as they fit into `moveBytes`. */
  constructor(context: Pick<Context, "now" | "limits">, stepsMin: number) {
    this.#context = context;
    this.#stepsMin = stepsMin;
    this.window = new TransferWindow({ bytesMin: stepsMin * stepBytes, bytesMax: context.limits.moveBytes });
  }

  /** Resolves once `send` has been called. This and `settle` throw if an earlier step has failed. */
  async add(dataBytes: number, send: () => Promise<void>): Promise<void> {
    const bytes = dataBytes + stepBytes;
    while (!this.#fits(bytes)) await this.#nextEnd();
    if (this.#error !== null) throw this.#error;
    this.#steps++;
    this.#bytes += bytes;
    const { now } = this.#context;
    const sentAt = now();
    void send().then(
      () => this.window.answered(bytes, (now() - sentAt) / 1_000),
      (error: unknown) => this.#error ??= error,
    ).then(() => {
      this.#steps--;
      this.#bytes -= bytes;
      this.#ended = null;
      this.#onEnded();
    });
  }

  /** Resolves when all steps have been applied. */
  async settle(): Promise<void> {
    while (this.#steps > 0) await this.#nextEnd();
    if (this.#error !== null) throw this.#error;
  }

  #fits(bytes: number): boolean {
    if (this.#steps === 0) return true;
    if (this.#bytes + bytes > this.#context.limits.moveBytes) return false;
    return this.#steps < this.#stepsMin || this.#bytes < this.window.bytes;
  }

  #nextEnd(): Promise<void> {
    return this.#ended ??= new Promise((resolve) => this.#onEnded = resolve);
  }
}
