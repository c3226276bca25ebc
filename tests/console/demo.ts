/** A real `carillon demo` in a process of its own, on free ports. */
import { fromSource } from "../harness/program.ts";
import { testedBinary } from "../harness/tested_binary.ts";

export class DemoProcess implements AsyncDisposable {
  readonly #process: Bun.Subprocess;
  /** Of its page. */
  readonly url: string;

  private constructor(process: Bun.Subprocess, url: string) {
    this.#process = process;
    this.url = url;
  }

  /** Resolves once all nodes are ready, and the first writes have been measured. */
  static async start(...flags: string[]): Promise<DemoProcess> {
    const child = Bun.spawn([...testedBinary ?? fromSource, "demo", "--port", "0", "--ndjson", ...flags], {
      stdin: "ignore",
      stderr: "inherit",
    });
    let said = "";
    for await (const text of child.stdout.pipeThrough(new TextDecoderStream())) {
      said += text;
      if (said.includes("\n")) {
        return new DemoProcess(child, JSON.parse(said.slice(0, said.indexOf("\n"))).url);
      }
    }
    throw new Error(`Cannot start the demo: it ended with ${await child.exited}`);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#process.kill("SIGTERM");
    await this.#process.exited;
  }
}
