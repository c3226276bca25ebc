/** The client of an NDJSON stream, which a test can stop and resume. */
import type { LocalNode } from "../../../../edge/node/node.ts";

export interface Item {
  readonly kind?: string;
  readonly text?: string;
  readonly key?: string;
  readonly code?: string;
  readonly [field: string]: unknown;
}

export class StreamClient {
  readonly items: Item[] = [];
  hasEnded = false;
  readonly #reader: ReadableStreamDefaultReader<Uint8Array>;
  readonly #decoder = new TextDecoder();
  #rest = "";
  #isStopped = false;
  #isReading = false;

  static async open(
    node: Pick<LocalNode, "fetch">,
    path: string,
    headers: Record<string, string> = {},
  ): Promise<StreamClient> {
    const init = { headers: { accept: "application/x-ndjson", ...headers } };
    const response = await node.fetch(new Request(`http://localhost${path}`, init));
    if (!response.ok) throw new Error(`Cannot open ${path}: ${await response.text()}`);
    return new StreamClient(response);
  }

  private constructor(response: Response) {
    this.#reader = response.body!.getReader();
    this.resume();
  }

  /** The values without their padding, and the code of an error. */
  get values(): string[] {
    return this.items.flatMap(({ text, code }) => text ?? code ?? []);
  }

  /** It still takes the chunk that it is waiting for. */
  stop(): void {
    this.#isStopped = true;
  }

  resume(): void {
    this.#isStopped = false;
    if (!this.#isReading) this.#read().catch(() => this.hasEnded = true);
  }

  close(): Promise<void> {
    return this.#reader.cancel().catch(() => {});
  }

  async #read(): Promise<void> {
    this.#isReading = true;
    while (!this.#isStopped && !this.hasEnded) {
      const { done, value } = await this.#reader.read();
      this.hasEnded = done;
      const lines = (this.#rest + this.#decoder.decode(value, { stream: true })).split("\n");
      this.#rest = lines.pop()!;
      for (const line of lines) if (line !== "") this.items.push(JSON.parse(line.replace(/ +"/, '"')));
      // As a reader that transfers its chunks would.
      value?.fill(0);
    }
    this.#isReading = false;
  }
}
