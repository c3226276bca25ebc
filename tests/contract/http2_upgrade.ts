/** The HTTP client moves requests to HTTP/2 where the server speaks it, and reports broken responses. */
import { type AddressInfo, connect, createServer, type Socket } from "node:net";
import { isRefusedStream } from "../../edge/requests/failure.ts";
import { newHttpClient } from "../../edge/requests/http_client.ts";
import { type Answer, passByFetch, sendBy } from "../../edge/requests/send.ts";
import type { Runtime } from "../../edge/runtime.ts";
import { until } from "../harness/until.ts";
import { equal, test } from "./check.ts";

interface Scene {
  /** How many connections have begun with the preface of HTTP/2. */
  readonly prefaces: () => number;
  /** Sends two requests at once. Resolves to whether they used HTTP/2. */
  readonly overlap: () => Promise<boolean>;
  readonly ask: (path: string, signal?: AbortSignal, body?: string) => Promise<Answer>;
  readonly cut: () => void;
}

/** A server behind a middlebox, which closes HTTP/2 connections unless `hasHttp2`. */
async function withServer(
  runtime: Runtime,
  hasHttp2: boolean,
  act: (scene: Scene) => Promise<void>,
): Promise<void> {
  const server = await runtime.serveHttp({ host: "127.0.0.1", port: 0 }, async (request) => {
    const endless = new ReadableStream({ start: (controller) => controller.enqueue(new Uint8Array(1)) });
    const text = await request.text();
    return new Response(request.url.endsWith("/endless") ? endless : text, {
      headers: { "carillon-served-by": "n1" },
    });
  });
  const sockets: Socket[] = [];
  let [prefaces, http1Chunks] = [0, 0];
  const middlebox = createServer((socket) => {
    sockets.push(socket);
    socket.on("error", () => {}).once("data", (first) => {
      const isHttp2 = first.toString().startsWith("PRI ");
      if (isHttp2) prefaces++;
      if (isHttp2 && !hasHttp2) return void socket.end("HTTP/1.1 400 Bad Request\r\n\r\n");
      const far = connect(server.port, "127.0.0.1").on("error", () => socket.destroy());
      sockets.push(far);
      far.write(first);
      far.on("data", () => http1Chunks += Number(!isHttp2));
      socket.pipe(far).pipe(socket);
    });
  });
  await new Promise<void>((resolve) => middlebox.listen(0, "127.0.0.1", resolve));
  const url = `http://127.0.0.1:${(middlebox.address() as AddressInfo).port}`;
  const client = await newHttpClient(() => false);
  const body = "ü".repeat(50_000);
  const ask: Scene["ask"] = (path, signal = new AbortController().signal, sent = body) =>
    client.send(url + path, { method: "POST", headers: {}, body: sent, signal });
  const echo = async (): Promise<void> =>
    equal(new TextDecoder().decode(await (await ask("/v1/batch")).bytes()), body);
  const overlap = async (): Promise<boolean> => {
    const before = http1Chunks;
    await Promise.all([echo(), echo()]);
    return http1Chunks === before;
  };
  const cut = (): void => sockets.splice(0).forEach((socket) => socket.destroy());
  try {
    await act({ prefaces: () => prefaces, overlap, ask, cut });
  } finally {
    await client.close();
    cut();
    middlebox.close();
    await server.close();
  }
}

const fails = (result: Promise<unknown>): Promise<boolean> => result.then(() => false, () => true);

export function http2Upgrade(runtime: Runtime): void {
  test("http clients: a stream that GOAWAY excludes counts as refused", async () => {
    const frame = (type: number, flags: number, stream: number, ...payload: number[]): Uint8Array =>
      Uint8Array.of(0, 0, payload.length, type, flags, 0, 0, 0, stream, ...payload);
    const [headers, settings, goAway] = [1, 4, 7];
    // It responds to stream 1 with status 200, and ends the connection at stream 3.
    const server = createServer((socket) => {
      const received: number[] = [];
      let at = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".length;
      socket.on("error", () => {}).write(frame(settings, 0, 0));
      socket.on("data", (chunk: Uint8Array) => {
        for (received.push(...chunk); at + 9 <= received.length; at += 9 + received[at + 2]!) {
          if (received[at + 3] !== headers) continue;
          socket.write(
            received[at + 8] === 1 ? frame(headers, 5, 1, 0x88) : frame(goAway, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0),
          );
        }
      });
    });
    await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
    const origin = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
    const post = { method: "POST", headers: {}, body: "x", signal: new AbortController().signal };
    const connection = await runtime.connectHttp2!(origin, undefined, post.signal);
    const { via } = connection;
    const send = (): Promise<Answer> =>
      typeof via === "function" ? via("/", post) : sendBy(passByFetch(() => via))(origin, post);
    try {
      equal(await send().then(send).then(() => false, isRefusedStream), true);
    } finally {
      connection.close();
      server.close();
    }
  });

  test("http clients: requests move to HTTP/2 after a batch, and return to it after its connection broke", () =>
    withServer(runtime, true, async ({ overlap, ask, cut, prefaces }) => {
      await until("requests use HTTP/2", overlap);
      const endless = await ask("/endless");
      equal(await overlap(), true, "HTTP/2 beside an unfinished response");
      // Far more than the default memory limit of node:http2, in both directions.
      const large = "x".repeat(900_000);
      const echoed = async (): Promise<number> =>
        (await (await ask("/large", undefined, large)).bytes()).length;
      const lengths = await Promise.all(
        Array.from({ length: 20 }, async () => await echoed() + await echoed()),
      );
      equal(lengths.every((length) => length === 2 * large.length), true, "completeness of large responses");
      equal(prefaces(), 1);
      const broken = fails(endless.bytes());
      cut();
      equal(await broken, true, "failure of a truncated response");
      // A request may still meet one of the closed HTTP/1.1 connections.
      await until("requests use HTTP/2 again", () => overlap().catch(() => false));
      const stop = new AbortController();
      const aborted = fails((await ask("/endless", stop.signal)).bytes());
      stop.abort();
      equal(await aborted, true, "failure of an aborted request");
      await overlap();
    }));

  test("http clients: a server without HTTP/2 is tried once, and no request fails", () =>
    withServer(runtime, false, async ({ overlap, prefaces }) => {
      await overlap();
      await until("HTTP/2 has been tried", () => prefaces() > 0);
      for (let round = 0; round < 3; round++) equal(await overlap(), false);
      equal(prefaces(), 1);
    }));
}
