/** The etcd port outlives clients that leave. Without a workaround, Deno's `node:http2` aborts the process here. */
import { connect } from "node:net";
import type { Runtime } from "../../edge/runtime.ts";
import { connectRpc } from "../../edge/runtime/call_rpc.ts";
import type { Exchange } from "../../edge/runtime/serve_rpc.ts";
import { elapse, until } from "../harness/until.ts";
import { equal, test } from "./check.ts";

const [data, headers, reset, settings, goAway] = [0, 1, 3, 4, 7];
const [endStream, endHeaders] = [1, 4];
const [noError, internalError, cancel] = [0, 2, 8];
const streams: readonly number[] = Array.from({ length: 32 }, (_, at) => 2 * at + 1);

const bytes = (text: string): number[] => [...new TextEncoder().encode(text)];
const frame = (
  type: number,
  flags: number,
  stream: number,
  payload: number[] = [],
): number[] => [0, 0, payload.length, type, flags, 0, 0, 0, stream, ...payload];
/** POST, http, an authority and a path. */
const head = (stream: number, path: string): number[] =>
  frame(headers, endHeaders, stream, [0x83, 0x86, 1, 1, 104, 4, path.length, ...bytes(path)]);
const call = (stream: number): number[] => [...head(stream, "/call"), ...frame(data, endStream, stream, [1])];
const watch = (stream: number): number[] => head(stream, "/watch");
const refused = (stream: number): number[] => head(stream, "/refused");
const cancelled = (stream: number): number[] => frame(reset, 0, stream, [0, 0, 0, cancel]);
const leave = (code: number): number[] => frame(goAway, 0, 0, [0, 0, 0, 0, 0, 0, 0, code]);

/** What a client sends first, and what it sends once the server has responded. */
const endings: Readonly<Record<string, readonly [number[], number[]]>> = {
  "GOAWAY after its calls": [streams.flatMap(call), leave(noError)],
  "GOAWAY with its last calls": [call(1), [...streams.slice(1).flatMap(call), ...leave(noError)]],
  "GOAWAY with open streams": [streams.flatMap(watch), leave(noError)],
  "GOAWAY with an error": [streams.flatMap(watch), leave(internalError)],
  "GOAWAY, and then resets": [streams.flatMap(watch), [...leave(noError), ...streams.flatMap(cancelled)]],
  "resets, and then GOAWAY": [streams.flatMap(watch), [...streams.flatMap(cancelled), ...leave(noError)]],
  "GOAWAY, and then calls": [call(1), [...leave(noError), ...streams.slice(1).flatMap(call)]],
  "GOAWAY with calls that are refused": [
    call(1),
    [...streams.slice(1).flatMap((id) => [...refused(id), ...cancelled(id)]), ...leave(noError)],
  ],
};

export function rpcClosing(runtime: Runtime): void {
  for (const [name, [first, last]] of Object.entries(endings)) {
    test(`etcd port: it outlives clients that send ${name}`, async () => {
      let open = 0;
      const server = await runtime.serveRpc({ host: "127.0.0.1", port: 0 }, (exchange) => {
        open++;
        exchange.whenClosed(() => open--);
        respond(exchange).catch(() => {});
      });
      try {
        for (let round = 0; round < 5; round++) {
          await Promise.all(Array.from({ length: 10 }, () => visit(server.port, first, last)));
        }
        await until("all exchanges are closed", () => open === 0);
        const client = connectRpc(`http://127.0.0.1:${server.port}`, {}, 10_000);
        const { fields } = await client.post("/call", {}, Uint8Array.of(1)).finally(() => client.close());
        equal(fields["grpc-status"], "0");
      } finally {
        await server.close();
      }
    });
  }
}

async function respond(exchange: Exchange): Promise<void> {
  if (exchange.path === "/refused") return exchange.respond(200, { "grpc-status": "12" }, true);
  if (exchange.path === "/watch") exchange.respond(200, {});
  while (await exchange.read() !== null);
  if (exchange.path === "/call") exchange.respond(200, {});
  exchange.end(Uint8Array.of(2), { "grpc-status": "0" });
}

function visit(port: number, first: number[], last: number[]): Promise<void> {
  const preface = [...bytes("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"), ...frame(settings, 0, 0)];
  return new Promise((resolve) => {
    const socket = connect(port, "127.0.0.1").on("error", () => {}).on("close", () => resolve());
    socket.write(Uint8Array.from([...preface, ...first]));
    const end = (): void => void socket.end(Uint8Array.from(last));
    socket.once("data", () => elapse(20, "the client parses no responses").then(end)).resume();
  });
}
