/** Requests between nodes over the link, on this runtime's own server, client and sockets. */
import { neverSent } from "../../edge/requests/failure.ts";
import type { Fetch, Runtime } from "../../edge/runtime.ts";
import { open } from "../../mod.ts";
import { testKey } from "../harness/identity.ts";
import { linkedPair, type Pair } from "../harness/linked_pair.ts";
import { newKeyRing } from "../harness/node_keys.ts";
import { freePorts } from "../harness/ports.ts";
import { until } from "../harness/until.ts";
import { equal, ok, rejects, test } from "./check.ts";

const chunkBytes = 16 << 10;

/** The serving end. */
class Server {
  produced = 0;
  cancelled = 0;
  readonly waiting: AbortSignal[] = [];

  readonly fetch: Fetch = async (request) => {
    const { pathname } = new URL(request.url);
    if (pathname === "/endless") {
      const pull = (controller: ReadableStreamDefaultController): void => {
        controller.enqueue(new Uint8Array(chunkBytes).fill(this.produced / chunkBytes));
        this.produced += chunkBytes;
      };
      return new Response(new ReadableStream({ pull, cancel: () => void this.cancelled++ }));
    }
    if (pathname === "/failing") {
      return new Response(
        new ReadableStream({ pull: (controller) => controller.error(new Error("broken")) }),
      );
    }
    if (pathname === "/never") return new Promise(() => this.waiting.push(request.signal));
    if (request.method === "DELETE") return new Response(null, { status: 204 });
    const body = await request.arrayBuffer();
    const headers = {
      "content-length": String(body.byteLength),
      "x-seen": `${request.method} ${request.url} ${request.headers.get("x-mark")}`,
    };
    return new Response(body, { status: 201, headers });
  };
}

export function forwarding(runtime: Runtime): void {
  for (const driver of ["h2", "udp"] as const) {
    const each = (name: string, body: (pair: Pair, server: Server) => Promise<void>): void =>
      test(`forwarding: over ${driver} ${name}`, async () => {
        const server = new Server();
        const pair = await linkedPair(runtime, driver, server.fetch);
        await body(pair, server).finally(() => pair.close());
      });
    each("requests and bodies arrive unchanged, without further handshakes", unchanged);
    each("a reader that pauses stops only its own stream, which ends when it leaves", pausing);
    each("a failure tells whether the request was sent, and truncates no body silently", failing);
    each("an unlisted key ends streams, and the next keys work", (pair) => rotating(runtime, pair));
  }
  test("forwarding: a node without an HTTP port serves the requests of another", embedded);
}

async function unchanged({ a, send }: Pair): Promise<void> {
  const first = await send("/a%2Fb?c=d", { method: "PUT", headers: { "x-mark": "é" }, body: "text" });
  equal([first.status, first.headers.get("x-seen"), await first.text()], [
    201,
    "PUT http://localhost/a%2Fb?c=d é",
    "text",
  ]);
  const channel = a.link.channelTo(2);
  equal((await send("/", { method: "DELETE" })).status, 204);
  await Promise.all([0, 1, 65_536, 65_537, 1_300_000].map(async (bytes) => {
    const body = new Uint8Array(bytes).map((_, at) => at % 251);
    const echo = new Uint8Array(await (await send("/", { method: "POST", body })).arrayBuffer());
    ok(echo.length === bytes && echo.every((byte, at) => byte === body[at]), `${bytes} bytes come back`);
  }));
  ok(channel !== null && a.link.channelTo(2) === channel, "one channel has carried all requests");
}

async function pausing({ send }: Pair, server: Server): Promise<void> {
  const reader = (await send("/endless")).body!.getReader();
  const roundTrips = async (): Promise<void> => {
    for (let count = 0; count < 20; count++) equal((await send("/")).status, 201);
  };
  await roundTrips();
  ok(server.produced <= (64 << 10) + 2 * chunkBytes, `${server.produced} bytes wait for the reader`);
  let read = 0;
  while (read < 2 << 20) {
    const { value } = await reader.read();
    equal(value![0], Math.floor(read / chunkBytes) % 256, `the byte at ${read}`);
    read += value!.byteLength;
  }
  await roundTrips();
  ok(server.produced - read <= (4 << 20) + 2 * chunkBytes, `${server.produced - read} bytes wait`);
  await reader.cancel();
  await until("the source is cancelled", () => server.cancelled === 1);
}

async function failing({ b, send }: Pair, server: Server): Promise<void> {
  await rejects((await send("/failing")).text());
  const [early, late] = [new AbortController(), new AbortController()];
  const withdrawn = rejects(send("/never", { signal: early.signal }));
  early.abort();
  const abandoned = rejects(send("/never", { signal: late.signal }));
  await until("the second request has arrived", () => server.waiting.length > 0);
  late.abort();
  equal([neverSent(await withdrawn), neverSent(await abandoned), server.waiting.length], [true, false, 1]);
  await until("it is aborted there", () => server.waiting[0]!.aborted);

  const stream = await send("/endless");
  const inFlight = rejects(send("/never", { method: "PUT", body: "x" }));
  await until("the third request has arrived", () => server.waiting.length === 2);
  await b.link.close();
  equal(neverSent(await inFlight), false);
  await rejects(stream.arrayBuffer());
  equal([server.waiting[1]!.aborted, server.cancelled], [true, 1]);
  const signal = AbortSignal.timeout(20);
  equal(neverSent(await rejects(send("/", { method: "PUT", body: "x", signal }))), true);
}

async function rotating({ cryptography }: Runtime, { a, b, send }: Pair): Promise<void> {
  const list = ({ identity }: Pair["a"], ...numbers: (readonly number[])[]): void =>
    identity.roster.replace(
      new Map(numbers.map((keys, at) => [at + 1, keys.map((key) => testKey(cryptography, key).publicKey)])),
    );
  const stream = await send("/endless");
  // Only b has dropped the old key of a, so a has to find the pair that works.
  list(a, [1, 11], [12, 2]);
  list(b, [11], [12]);
  await rejects(stream.arrayBuffer());
  await until("requests work again", () => send("/").then(({ ok }) => ok, () => false));
}

async function embedded(): Promise<void> {
  const names = ["n1", "n2"];
  const ports = await freePorts(2);
  const { keys, privateKeyOf } = newKeyRing(names);
  const topology = {
    nodes: names.map((name, index) => ({ name, link: `127.0.0.1:${ports[index]}` })),
    groups: [{ name: "main", acceptors: ["n1"], learners: ["n1"], keys: [{ from: "" }] }],
  };
  const nodes = await Promise.all(
    names.map((self) => open({ topology, self, keys, privateKey: privateKeyOf(self) })),
  );
  const ask = async (path: string, init: RequestInit = {}): Promise<Response> =>
    await nodes[1]!.fetch(new Request(`http://localhost${path}`, init));
  try {
    await nodes[0]!.ready(45_000);
    await until("n2 reaches n1", async () => (await ask("/v1/kv/k")).status === 404);
    const put = await ask("/v1/kv/k", { method: "PUT", body: "hello" });
    equal([put.status, put.headers.get("carillon-served-by")], [201, "n1"]);
    equal(await (await ask("/v1/kv/k")).text(), "hello");
    equal((await ask("/v1/kv/k", { method: "HEAD" })).headers.get("content-length"), "5");
    ok((await (await ask("/v1/watch?key=k&limit=1")).text()).includes("hello"), "the watch has the value");
  } finally {
    await Promise.all(nodes.map((node) => node.close()));
  }
}
