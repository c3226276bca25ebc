/** When a node drops the stream of a client that does not read, the server frees that client's connection. */
import { once } from "node:events";
import { connect as connectHttp2 } from "node:http2";
import { connect } from "node:net";
import type { HttpServer, Runtime } from "../../edge/runtime.ts";
import { markStreamed } from "../../edge/runtime/streamed.ts";
import { elapse, until } from "../harness/until.ts";
import { equal, ok, test } from "./check.ts";

interface Source {
  readonly controller: ReadableStreamDefaultController<Uint8Array>;
  pulledAt: number;
}

export function stalls(runtime: Runtime): void {
  // Bun reads a stream in another way, and closes the connection later.
  if (runtime.name === "bun") return;

  /** Responds with endless streams. That of "/idle" has only what the test adds. */
  async function serve(): Promise<[HttpServer, Map<string, Source>]> {
    const sources = new Map<string, Source>();
    const server = await runtime.serveHttp({ host: "127.0.0.1", port: 0 }, (request) => {
      const { pathname } = new URL(request.url);
      markStreamed(request);
      return new Response(
        new ReadableStream<Uint8Array>({
          start(controller): void {
            sources.set(pathname, { controller, pulledAt: Infinity });
            controller.enqueue(Uint8Array.of(1));
          },
          pull(controller): void {
            sources.get(pathname)!.pulledAt = performance.now();
            if (pathname !== "/idle") controller.enqueue(new Uint8Array(64 << 10));
          },
        }),
      );
    });
    return [server, sources];
  }

  async function drop(sources: Map<string, Source>, path: string): Promise<void> {
    await until("the client stalls", () => performance.now() - (sources.get(path)?.pulledAt ?? NaN) > 500);
    sources.get(path)!.controller.error(new Error("dropped"));
  }

  test("stalls: the connection of a dropped stream is closed, although its client reads nothing", async () => {
    const [server, sources] = await serve();
    const socket = connect(server.port, server.host).on("error", () => {}).pause();
    try {
      socket.write("GET /stalled HTTP/1.1\r\nhost: localhost\r\n\r\n");
      await drop(sources, "/stalled");
      // Only a write shows it to a client that does not read.
      await until("the server closes", () => (socket.write("\r\n"), socket.destroyed));
    } finally {
      socket.destroy();
      await server.close();
    }
  });

  test("stalls: over HTTP/2, a dropped stream does not end its neighbour, and several do not stay open", async () => {
    const [server, sources] = await serve();
    const session = connectHttp2(`http://${server.host}:${server.port}`).on("error", () => {});
    try {
      await once(session, "connect");
      session.setLocalWindowSize(16 << 20);
      const [idle, ...stalled] = ["/idle", "/first", "/second"].map((path) =>
        session.request({ ":path": path }).on("error", () => {})
      );
      let bytes = 0;
      idle!.on("data", (chunk: Uint8Array) => bytes += chunk.byteLength);
      await drop(sources, "/first");
      await elapse(500, "the server would close the connection");
      sources.get("/idle")!.controller.enqueue(Uint8Array.of(2));
      await until("the neighbour continues", () => bytes === 2);
      equal(idle!.closed, false);
      await drop(sources, "/second");
      await until(
        "the server closes them",
        () => stalled.every(({ closed, destroyed }) => closed || destroyed),
      );
    } finally {
      session.destroy();
      await server.close();
    }
  });

  if (runtime.name !== "deno") return;
  const deno = Reflect.get(globalThis, "Deno");

  test("stalls: the port still serves on a Deno whose internal function has changed", async () => {
    const internal = deno[deno.internal];
    const { serveHttpOnConnection } = internal;
    internal.serveHttpOnConnection = (_: unknown, signal: { add(): void }) => signal.add();
    const server = await runtime.serveHttp({ host: "127.0.0.1", port: 0 }, () => new Response("served"));
    try {
      const text = (): Promise<string> =>
        fetch(`http://${server.host}:${server.port}`).then((response) => response.text(), String);
      await until("it responds", async () => await text() === "served");
    } finally {
      internal.serveHttpOnConnection = serveHttpOnConnection;
      await server.close();
    }
  });

  test("stalls: the server needs no permission to read the environment", async () => {
    const program = `import { serveHttp } from "${import.meta.resolve("../../edge/runtime/serve_deno.ts")}";
      await (await serveHttp({ host: "127.0.0.1", port: 0 }, () => new Response())).close();`;
    const { success, stderr } = await new deno.Command(deno.execPath(), {
      args: ["run", "-A", "--deny-env", `data:text/javascript,${encodeURIComponent(program)}`],
    }).output();
    ok(success, new TextDecoder().decode(stderr));
  });
}
