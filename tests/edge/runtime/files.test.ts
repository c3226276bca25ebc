/** A server whose process may open few files, and clients that keep their connections without using them. */
import { expect, test } from "bun:test";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Connection } from "../../contract/connection.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";

const program = `
  import { closeSync, openSync } from "node:fs";
  import { runtime } from "#runtime";
  const server = await runtime.serveHttp({ host: "127.0.0.1", port: 0 }, () => new Response("here"), {
    onFilesShort: () => console.log("short"),
  });
  console.log(server.port);
  for await (const directory of console) {
    // Waits until the clients have taken every descriptor.
    try {
      for (;; await new Promise(setImmediate)) closeSync(openSync("/dev/null", "r"));
    } catch (error) {
      if (error.code !== "EMFILE") throw error;
    }
    const disk = await runtime.openDisk(directory);
    await disk.preallocate("segment", 10);
    console.log("made", await disk.size("segment"));
  }
`;

/** May open 160 files. */
class Limited implements AsyncDisposable {
  readonly #process: Bun.Subprocess<"pipe", "pipe", "inherit">;
  readonly #clients: Connection[] = [];
  said: string[] = [];

  constructor(text = program) {
    const command = ["sh", "-c", 'ulimit -n 160 && exec "$0" -e "$1"', process.execPath, text];
    this.#process = Bun.spawn(command, {
      cwd: Bun.fileURLToPath(new URL("../../..", import.meta.url)),
      stdin: "pipe",
      stdout: "pipe",
      stderr: "inherit",
    });
    void this.#listen();
  }

  /** Each sends `text`. */
  async connect(count: number, text: string): Promise<readonly Connection[]> {
    await until("it listens", () => this.said.length > 0);
    for (let index = 0; index < count; index++) {
      const client = await Connection.to(Number(this.said[0]));
      client.write(text);
      this.#clients.push(client);
    }
    return this.#clients;
  }

  tell(line: string): void {
    this.#process.stdin.write(`${line}\n`);
    void this.#process.stdin.flush();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const client of this.#clients) client.destroy();
    this.#process.kill();
    await this.#process.exited;
  }

  async #listen(): Promise<void> {
    let text = "";
    for await (const chunk of this.#process.stdout) {
      text += new TextDecoder().decode(chunk);
      this.said = text.split("\n").slice(0, -1);
    }
  }
}

slow.test("idle connections are closed when file descriptors run out, which is reported once", async () => {
  await using server = new Limited();
  for (const client of await server.connect(400, "GET / HTTP/1.1\r\nhost: localhost\r\n\r\n")) {
    await client.answered("here");
  }
  await until("the shortage is reported", () => server.said.length > 1);
  expect(server.said.slice(1)).toEqual(["short"]);
});

slow.test("the journal gets its next file while clients hold all the others", async () => {
  await using server = new Limited();
  const directory = await mkdtemp(join(tmpdir(), "carillon-files-"));
  try {
    // Bun accepts a connection with its first byte, and waits ten seconds for the rest.
    await server.connect(400, "GET / HT");
    server.tell(directory);
    await until("the file is made", () => server.said.includes("made 10"));
  } finally {
    await rm(directory, { recursive: true });
  }
});

test("idle connections to the etcd port leave files for the HTTP port", async () => {
  const rpc = `console.log((await runtime.serveRpc({ host: "127.0.0.1", port: 0 }, () => {})).port);`;
  await using server = new Limited(program.replace("console.log(server.port);", `${rpc} $&`));
  await server.connect(200, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
  const client = await Connection.to(Number(await until("both ports listen", () => server.said[1])));
  client.write("GET / HTTP/1.1\r\nhost: localhost\r\n\r\n");
  await client.answered("here");
  client.destroy();
});
