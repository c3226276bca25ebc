/** The client sends a write only once, although runtimes may repeat a request when its connection breaks. */
import { createServer, type Socket } from "node:net";
import type { Runtime } from "../../edge/runtime.ts";
import { type Carillon, type CarillonError, open } from "../../mod.ts";
import { until } from "../harness/until.ts";
import { equal, ok, rejects, test } from "./check.ts";

const position = "0".repeat(20);
const created =
  `HTTP/1.1 201 Created\r\ncontent-length: 0\r\netag: "${position}"\r\ncarillon-position: ${position}\r\n\r\n`;

const writes: readonly (readonly [string, (carillon: Carillon) => Promise<unknown>])[] = [
  ["put", ({ kv }) => kv.put("k", "v")],
  ["insert", ({ kv }) => kv.insert("k", "")],
  ["delete", ({ kv }) => kv.delete("k")],
  ["append", (carillon) => carillon.log("audit").append("x")],
  ["create", (carillon) => carillon.log("audit").create()],
  ["trim", (carillon) => carillon.log("audit").trim(1)],
  ["delete a log", (carillon) => carillon.log("audit").delete()],
  ["append to several", (carillon) => carillon.append(["a", "b"], ["x"])],
  ["multicast", (carillon) => carillon.multicast(["main"], "x")],
];

export function client(runtime: Runtime): void {
  for (const [name, write] of writes) {
    test(`client: ${name} is sent once when the connection it reuses breaks`, async () => {
      const seen: string[] = [];
      // Responds to the first request and keeps the connection; resets it after the second.
      const server = createServer((socket) => {
        socket.on("error", () => {});
        eachRequest(socket, (line) => {
          seen.push(line);
          if (seen.length === 1) socket.write(created);
          else socket.destroy();
        });
      });
      await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
      await using carillon = await open(`http://127.0.0.1:${(server.address() as { port: number }).port}`);
      await carillon.kv.put("warm", "up");
      const error = await rejects(write(carillon), "unreachable") as CarillonError;
      equal([error.outcome, seen.length], ["unknown", 2], `outcome and requests (${seen.join(", ")})`);
      server.close();
    });
  }

  test("client: a write's outcome is unknown only if it was sent", async () => {
    const sockets: Socket[] = [];
    let seen = 0;
    const server = createServer((socket) => {
      sockets.push(socket);
      socket.on("error", () => {});
      // Accepts each request, and never responds.
      socket.once("data", () => seen++);
    });
    await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
    const url = `http://127.0.0.1:${(server.address() as { port: number }).port}`;
    // Batches would need too few connections for any to wait, and with back-off they would wait before the pool.
    await using carillon = await open(url, { batch: false, backOff: false });
    const outcomes = await Promise.all(
      Array.from(
        { length: runtime.name === "node" ? 1_100 : 100 },
        // Those beyond the pool end first, before a connection becomes free.
        (_, at) =>
          carillon.kv.put("k", "v", { timeoutMs: at < 1_024 ? 4_000 : 500 }).then(
            () => "made",
            ({ outcome }) => outcome,
          ),
      ),
    );
    const doubtful = outcomes.filter((outcome) => outcome === "unknown").length;
    ok(doubtful >= seen, `${seen} requests came, and ${doubtful} may have been made`);
    // On Node the pool has 1 024 connections, and the other requests waited for one.
    if (runtime.name === "node") ok(doubtful < outcomes.length, "some had no connection");
    for (const socket of sockets) socket.destroy();
    server.close();
  });

  test("client: closing it ends the requests that it forwards", async () => {
    const arrived: string[] = [];
    const server = await runtime.serveHttp({ host: "127.0.0.1", port: 0 }, ({ url }) => {
      arrived.push(new URL(url).pathname);
      return url.endsWith("/silent") ? new Promise<Response>(() => {}) : new Response(
        new ReadableStream({ start: (controller) => controller.enqueue(new Uint8Array(1)) }),
      );
    });
    const carillon = await open(`http://127.0.0.1:${server.port}`);
    const ask = (path: string): Promise<Response> =>
      Promise.resolve(carillon.fetch(new Request(`http://node/${path}`)));
    const reader = (await ask("endless")).body!.getReader();
    await reader.read();
    const [silent, rest] = [rejects(ask("silent"), "closed"), reader.read().catch(() => "broken")];
    await until("the request has arrived", () => arrived.includes("/silent"));
    await carillon.close();
    await Promise.all([silent, rest]);
    equal((await rejects(ask("late"), "closed") as CarillonError).outcome, "none");
    await server.close();
  });
}

/** Calls back with the request line once a request is complete. */
function eachRequest(socket: Socket, callback: (line: string) => void): void {
  let text = "";
  const decoder = new TextDecoder("latin1");
  socket.on("data", (chunk) => {
    text += decoder.decode(chunk as Uint8Array);
    const head = text.indexOf("\r\n\r\n");
    if (head < 0) return;
    const length = Number(/^content-length: (\d+)/im.exec(text)?.[1] ?? 0);
    const chunked = /^transfer-encoding: chunked/im.test(text);
    if (chunked ? !text.endsWith("0\r\n\r\n") : text.length < head + 4 + length) return;
    const line = text.slice(0, text.indexOf("\r\n"));
    text = "";
    callback(line);
  });
}
