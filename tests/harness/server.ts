/** A stand-in for a node or a proxy, on a free port of the simulation that the test runs in, or else on a real one. */
import { runtime } from "#runtime";
import type { Fetch } from "../../edge/runtime.ts";

export interface Server extends AsyncDisposable {
  readonly port: number;
  readonly url: string;
}

export async function startServer(fetch: Fetch): Promise<Server> {
  const server = await runtime.serveHttp({ host: "127.0.0.1", port: 0 }, fetch);
  const { port } = server;
  return { port, url: `http://127.0.0.1:${port}`, [Symbol.asyncDispose]: () => server.close() };
}

/** Accepts requests, and never responds. */
export function silence(): Promise<Response> {
  return new Promise(() => {});
}

/** In a simulation, this resets the connection before any byte of a response. */
export function brokenConnection(): Response {
  const body = new ReadableStream({
    pull: (stream) => stream.error(new Error("The test breaks the connection")),
  });
  return new Response(body, { headers: { "content-length": "1" } });
}
