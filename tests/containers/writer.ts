/** An application in the engine that writes all the time. Afterwards, every node must have every acknowledged write. */
import { expect } from "bun:test";
import { join } from "node:path";
import type { Subprocess } from "bun";
import { until } from "../harness/until.ts";
import type { Engine } from "./engine.ts";
import type { Report, Task } from "./writer_program.ts";

export interface WriterOptions {
  /** The deployment's, whose CA and application token it uses. */
  readonly directory: string;
  readonly urls: readonly string[];
  /** In Kubernetes, the writer resolves names as a pod of this namespace does. */
  readonly namespace?: string;
}

export class Writer {
  /** The value of each key whose write was acknowledged. */
  readonly acknowledged: Map<string, string> = new Map();
  /** The errors that the application has seen despite the client's retries, each beginning with its code. */
  readonly failures: string[] = [];
  readonly #engine: Engine;
  readonly #options: WriterOptions;
  readonly #prefix = `writer/${crypto.randomUUID()}/`;
  readonly #program: Subprocess<"pipe", "pipe", "pipe">;
  readonly #ended: Promise<void>;

  private constructor(engine: Engine, options: WriterOptions) {
    this.#engine = engine;
    this.#options = options;
    this.#program = engine.spawn(this.#command("write", options.urls));
    this.#ended = this.#collect();
  }

  /** Returns once writes are acknowledged. */
  static async start(engine: Engine, options: WriterOptions): Promise<Writer> {
    const { outputs } = await Bun.build({
      entrypoints: [join(import.meta.dir, "writer_program.ts")],
      target: "bun",
    });
    engine.write("/root/writer.js", await outputs[0]!.text());
    const writer = new Writer(engine, options);
    await writer.progresses();
    return writer;
  }

  /** Waits for more acknowledgements. */
  async progresses(count: number = 20): Promise<void> {
    const wanted = this.acknowledged.size + count;
    await until(
      () => `${count} more writes. The last failure: ${this.failures.at(-1)}`,
      () => this.acknowledged.size >= wanted,
      180_000,
    );
  }

  /** Adds long keys with large values until the nodes refuse one, and returns that error. They are not checked. */
  async fill(prefix: string): Promise<unknown> {
    return JSON.parse(await this.#engine.run(this.#command("fill", this.#options.urls, prefix)));
  }

  async stop(): Promise<void> {
    void this.#program.stdin.end();
    await this.#ended;
  }

  /** Reads the replica of each node. */
  async expectStored(writes: ReadonlyMap<string, string> = new Map(this.acknowledged)): Promise<void> {
    expect(writes.size).toBeGreaterThan(0);
    for (const url of this.#options.urls) {
      const stored = new Map<string, string>(
        JSON.parse(await this.#engine.run(this.#command("read", [url]))),
      );
      const lost = [...writes].filter(([key, value]) => stored.get(key) !== value).map(([key]) => key);
      expect({ url, lost }).toEqual({ url, lost: [] });
    }
  }

  /** Requires that writes still succeed. Then it stops, and checks them all. */
  async finish(): Promise<void> {
    await this.progresses();
    await this.stop();
    await this.expectStored();
    console.log(`${this.acknowledged.size} acknowledged writes checked, ${this.failures.length} failed`);
  }

  #command(kind: Task["kind"], urls: readonly string[], prefix: string = this.#prefix): string {
    const { directory, namespace } = this.#options;
    const task: Task = { kind, urls, directory, prefix };
    const search = namespace === undefined ? "" : `LOCALDOMAIN=${namespace}.svc.cluster.local`;
    // A pod that restarts gets another address.
    return `${search} BUN_CONFIG_DNS_TIME_TO_LIVE_SECONDS=1 exec bun /root/writer.js '${
      JSON.stringify(task)
    }'`;
  }

  async #collect(): Promise<void> {
    let rest = "";
    for await (const chunk of this.#program.stdout) {
      const lines = (rest + Buffer.from(chunk).toString("latin1")).split("\n");
      rest = lines.pop()!;
      for (const report of lines.map((line): Report => JSON.parse(line))) {
        if ("failure" in report) this.failures.push(report.failure);
        else this.acknowledged.set(report.key, report.value);
      }
    }
    const code = await this.#program.exited;
    if (code !== 0) {
      this.failures.push(`exit code ${code}: ${await new Response(this.#program.stderr).text()}`);
    }
  }
}
