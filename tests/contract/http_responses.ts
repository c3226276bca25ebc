/** How the HTTP client reads a response, and ends a request. On Node, that is our own code. */
import { once } from "node:events";
import { type AddressInfo, createServer, type Socket } from "node:net";
import { open } from "../../edge/open.ts";
import { neverSent, reasonOf } from "../../edge/requests/failure.ts";
import { newHttpClient } from "../../edge/requests/http_client.ts";
import type { HttpClient, Outgoing } from "../../edge/requests/send.ts";
import type { Runtime } from "../../edge/runtime.ts";
import { elapse, until } from "../harness/until.ts";
import { equal, ok, rejects, test } from "./check.ts";

export function httpResponses(runtime: Runtime): void {
  test("http responses: headers are found in any case, and a body may come in parts", () =>
    withServer(async ({ send }, url, next) => {
      const asked = send(`${url}/a/../b`, get());
      const { socket, text } = await next();
      equal(text.split("\r")[0], "GET /b HTTP/1.1");
      socket.write("HTTP/1.1 103 Early Hints\r\nOne: early\r\n\r\n");
      socket.write("HTTP/1.1 200 OK\r\nOne: a\r\nTwo: b\r\none: c\r\nContent-Length: 4\r\n\r\n12");
      const { status, header, bytes } = await asked;
      equal([status, header("ONE"), header("two"), header("six")], [200, "a, c", "b", null]);
      socket.write("34");
      equal(new TextDecoder().decode(await bytes()), "1234");
    }));

  test("http responses: a body that is cut off is an error", () =>
    withServer(async ({ send }, url, next) => {
      const asked = send(`${url}/a`, get());
      const { socket } = await next();
      socket.write(`${head(4)}12`);
      const answer = await asked;
      socket.end();
      const error = await rejects(answer.bytes());
      equal(neverSent(error), false);
      ok(/^\w+ [a-z]+ /.test(reasonOf(error)), `the reason is in words: ${reasonOf(error)}`);
    }));

  test("http responses: a call ends with its signal, its timeout or its client", () =>
    withServer(async (_, url, next) => {
      for (const code of ["cancelled", "closed", "timeout"]) {
        const carillon = await open([url, `${url}/other`]);
        const caller = new AbortController();
        const timeoutMs = code === "timeout" ? 50 : 600_000;
        const failed = rejects(carillon.kv.get("a", { signal: caller.signal, timeoutMs }), code);
        if (code !== "timeout") await next();
        if (code === "cancelled") caller.abort();
        if (code !== "closed") await failed;
        await carillon.close();
        await failed;
      }
    }));

  test("http responses: a program's send gets the platform's signals", () =>
    withServer(async (_, url) => {
      const signals: AbortSignal[] = [];
      const carillon = await open(url, {
        send(_, { signal }) {
          signals.push(signal);
          return Promise.reject(new Error("broken"));
        },
      });
      await rejects(carillon.kv.put("a", "1"), "unreachable");
      await carillon.close();
      equal(signals.map((signal) => signal instanceof AbortSignal), [true]);
    }));

  if (runtime.name !== "node") return;

  test("http responses: a lone call creates no AbortController", () =>
    withServer(async (_, url, next) => {
      const carillon = await open([url, `${url}/other`]);
      const builtIn = AbortController;
      let created = 0;
      globalThis.AbortController = new Proxy(builtIn, { construct: () => (created++, new builtIn()) });
      const respond = () => next().then(({ socket }) => socket.write(`${head(1)}1`));
      try {
        equal((await Promise.all([carillon.kv.get("a"), respond().then(respond)]))[0]?.text(), "1");
        // Beside its first call, a client asks the node once which cluster it belongs to.
        equal(created, 1);
      } finally {
        globalThis.AbortController = builtIn;
        await carillon.close();
      }
    }));

  test("http responses: a request that is aborted before it has a connection is never sent", () =>
    withServer(async ({ send }, url, next) => {
      const caller = new AbortController();
      const asked = send(`${url}/aborted`, get(caller.signal));
      caller.abort();
      equal(neverSent(await rejects(asked)), true);
      equal(neverSent(await rejects(send(`${url}/aborted`, get(caller.signal)))), true);
      send(`${url}/later`, get()).catch(() => {});
      equal((await next()).text.split(" ")[1], "/later");
    }));

  test("http responses: a slow reader gets all of a body, and little of it at a time", () =>
    withServer(async ({ send, pass }, url, next) => {
      const size = 2 << 20;
      const respond = async <T>(asked: Promise<T>): Promise<T> => {
        (await next()).socket.write(head(size) + "x".repeat(size));
        return await asked;
      };
      let received = 0;
      for await (const { byteLength } of (await respond(send(`${url}/a`, get()))).chunks()) {
        ok(byteLength <= 256 << 10, "the connection is paused");
        received += byteLength;
        await elapse(2, "the reader is slow");
      }
      equal(received, size);
      equal((await (await respond(send(`${url}/a`, get()))).bytes()).byteLength, size);
      equal((await (await respond(pass(`${url}/a`, get()))).arrayBuffer()).byteLength, size);
    }));

  test("http responses: a server may close the connection while the reader has paused it", () =>
    withServer(async ({ send }, url, next) => {
      // Its last byte pauses the connection.
      const size = 64 << 10;
      const readAfterClose = async (headers: string, body: string = "x".repeat(size)): Promise<number> => {
        const asked = send(`${url}/a`, get());
        const { socket } = await next();
        socket.end(`HTTP/1.1 200 OK\r\n${headers}\r\n${body}`);
        const answer = await asked;
        await elapse(100, "the client sees that the server has closed the connection");
        let received = 0;
        for await (const { byteLength } of answer.chunks()) received += byteLength;
        return received;
      };
      const chunked = `${size.toString(16)}\r\n${"x".repeat(size)}\r\n0\r\n\r\n`;
      equal(await readAfterClose("connection: close\r\n"), size);
      for (const close of ["connection: close\r\n", ""]) {
        equal(await readAfterClose(`${close}content-length: ${size}\r\n`), size);
        equal(await readAfterClose(`${close}transfer-encoding: chunked\r\n`, chunked), size);
        equal(neverSent(await rejects(readAfterClose(`${close}content-length: ${size + 1}\r\n`))), false);
      }
    }));

  test("http responses: a reader that leaves closes the connection", () =>
    withServer(async ({ send, pass }, url, next) => {
      const readers = [
        async () => (await send(`${url}/a`, get())).discard(),
        async () => {
          for await (const _ of (await send(`${url}/a`, get())).chunks()) break;
        },
        async () => {
          const reader = (await pass(`${url}/a`, get())).body!.getReader();
          await reader.read();
          await Promise.all([reader.read(), reader.cancel()]);
        },
      ];
      for (const read of readers) {
        const left = read();
        const { socket } = await next();
        socket.write(`${head(4)}12`);
        await left;
        await until("the connection has closed", () => socket.destroyed);
      }
    }));
}

function get(signal: AbortSignal = new AbortController().signal): Outgoing {
  return { method: "GET", headers: {}, signal };
}

function head(bytes: number): string {
  const position = "0".repeat(20);
  return `HTTP/1.1 200 OK\r\netag: "${position}"\r\ncarillon-position: ${position}\r\ncontent-length: ${bytes}\r\n\r\n`;
}

interface Arrival {
  readonly socket: Socket;
  readonly text: string;
}

/** `next` waits for a request, to which the test responds. */
async function withServer(
  body: (client: HttpClient, url: string, next: () => Promise<Arrival>) => Promise<void>,
): Promise<void> {
  const sockets: Socket[] = [];
  const arrivals: Arrival[] = [];
  const server = createServer((socket) => {
    sockets.push(socket);
    socket.on("error", () => {}).on("data", (data) => arrivals.push({ socket, text: String(data) }));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const client = await newHttpClient(() => false);
  try {
    await body(client, `http://127.0.0.1:${(server.address() as AddressInfo).port}`, async () => {
      await until("a request has arrived", () => arrivals.length > 0);
      return arrivals.shift()!;
    });
  } finally {
    await client.close();
    for (const socket of sockets) socket.destroy();
    server.close();
  }
}
