/** An HTTP/2 upload that its client abandons is not applied. Client libraries cannot send all of these frames. */
import { once } from "node:events";
import { connect as connectHttp2, createServer } from "node:http2";
import { type AddressInfo, connect } from "node:net";
import { fetchHandler, nodeHandler } from "../../edge/mount.ts";
import { sentOnce } from "../../edge/requests/send_once.ts";
import type { Runtime } from "../../edge/runtime.ts";
import { type Carillon, open } from "../../mod.ts";
import { elapse, until } from "../harness/until.ts";
import { equal, ok, test } from "./check.ts";
import { Connection } from "./connection.ts";

type Fields = Readonly<Record<string, string>>;

interface Upload {
  /** The method and the path. */
  readonly to: string;
  readonly headers?: Fields;
  readonly body: string | readonly number[];
}

interface Entrance {
  readonly port: number;
  readonly prefix?: string;
  close(): unknown;
}

declare const Deno: {
  serve(
    options: object,
    fetch: (request: Request) => Promise<Response>,
  ): { readonly addr: { readonly port: number } };
  createHttpClient(options: object): Disposable;
};

const http = { host: "127.0.0.1", port: 0 } as const;
const hosts: readonly string[] = [];
const json = { "content-type": "application/json" };

const bytes = (
  text: Upload["body"],
): number[] => [...typeof text === "string" ? new TextEncoder().encode(text) : text];
const frame = (
  type: number,
  flags: number,
  stream: number,
  payload: number[],
): number[] => [0, 0, payload.length, type, flags, 0, 0, stream >> 8, stream & 255, ...payload];
const field = (
  [name, value]: [string, string],
): number[] => [0, name.length, ...bytes(name), value.length, ...bytes(value)];

/** Deno accepts these without a length, so only the reset itself can show that they are parts. */
const lookingWhole: readonly Upload[] = [
  { to: "PUT /v1/kv/host", headers: { host: "localhost" }, body: "" },
  { to: "PUT /v1/logs/untyped", body: "" },
];

/** Each would be valid as a whole body, and would write something. */
const parts: readonly Upload[] = [
  { to: "PUT /v1/kv/raw", body: "half" },
  { to: "PUT /v1/kv/untyped", body: "{}" },
  { to: "PUT /v1/kv/empty", body: "" },
  { to: "PUT /v1/kv/short", headers: { "content-length": "9" }, body: "half" },
  { to: "PUT /v1/kv/long", headers: { "content-length": "9000" }, body: "half" },
  { to: "PUT /v1/kv/stated", headers: { "carillon-length": "9" }, body: "half" },
  { to: "PUT /v1/kv/number", headers: json, body: "12" },
  { to: "PUT /v1/kv/object", headers: json, body: '{"a":' },
  { to: "PUT /v1/kv/cbor", headers: { "content-type": "application/cbor" }, body: [0x82, 1] },
  { to: "POST /v1/add?prefix=added/", body: "half" },
  {
    to: "POST /v1/kv",
    headers: { "content-type": "application/x-ndjson" },
    body: '{"key":"line","type":"","text":""}\n',
  },
  { to: "POST /v1/logs/log/records", headers: { "content-type": "application/x-ndjson" }, body: "{}\n" },
  { to: "POST /v1/logs/log/records", headers: { "content-type": "application/cbor-seq" }, body: [1] },
  { to: "POST /v1/append?logs=log", body: "{}" },
  { to: "PUT /v1/logs/typed", headers: json, body: "" },
  ...lookingWhole,
];

export function resets(runtime: Runtime): void {
  const isDeno = runtime.name === "deno";
  /** As an application would start it. */
  const serve = async (
    carillon: Carillon,
    path: string,
    copy = (request: Request) => request,
  ): Promise<Entrance> => {
    const mounted = fetchHandler(carillon, { hosts, path, authorize: () => true });
    const fetch = (request: Request) => mounted(copy(request));
    if (isDeno) {
      const stop = new AbortController();
      const { addr } = Deno.serve(
        { hostname: http.host, port: 0, signal: stop.signal, onListen() {} },
        fetch,
      );
      return { port: addr.port, prefix: path, close: () => stop.abort() };
    }
    if (runtime.name === "bun") {
      const server = Bun.serve({ hostname: http.host, port: 0, http2: true, fetch });
      return { port: server.port!, prefix: path, close: () => server.stop(true) };
    }
    const server = createServer(nodeHandler(carillon, { hosts, path, authorize: () => true }));
    await once(server.listen(0, http.host), "listening");
    return { port: (server.address() as AddressInfo).port, prefix: path, close: () => server.close() };
  };
  const entrances: Readonly<Record<string, (node: Carillon, url: string) => Promise<Entrance>>> = {
    "its port": (_, url) => Promise.resolve({ port: Number(new URL(url).port), close() {} }),
    "a mounted handler": (node) => serve(node, "/carillon"),
    "a framework that copies requests": (node) =>
      serve(node, "", (request) => new Request(request.url, request)),
    "a gateway": async (_, url) => {
      const client = await open(url);
      const entrance = await serve(client, "");
      return { ...entrance, close: () => Promise.all([entrance.close(), client.close()]) };
    },
  };

  for (const [name, enter] of Object.entries(entrances)) {
    test(`resets: a part of a body is never applied, through ${name}`, async () => {
      await using node = await open({ http });
      await node.log("log").create();
      const entrance = await enter(node, node.url!);
      try {
        // RST_STREAM with NO_ERROR and with CANCEL.
        await Promise.all(
          [0, 8].flatMap((code) => [0, 300].map((pauseMs) => abandon(entrance, code, pauseMs))),
        );
        equal(await statusOf(entrance, { to: "PUT /v1/kv/whole", headers: json, body: "{}" }), 201);
        equal((await node.kv.scan({ prefix: "" })).entries.map(({ key }) => key), ["whole"]);
        equal((await node.log("log").info()).next, 0);
        for (const log of ["typed", "untyped"]) {
          equal(await statusOf(entrance, { to: `GET /v1/logs/${log}`, body: "" }), 404);
        }
      } finally {
        await entrance.close();
      }
    });

    if (!isDeno) continue;

    test(`resets: a reset is noticed among hundreds of others, through ${name}`, async () => {
      await using node = await open({ http });
      const entrance = await enter(node, node.url!);
      try {
        const some = Array.from({ length: 6 }, () => lookingWhole).flat();
        await Promise.all(Array.from({ length: 40 }, () => abandon(entrance, 8, 0, some)));
        await Promise.all(Array.from({ length: 4 }, () => abandon(entrance, 8, 300, some)));
        for (const { to } of lookingWhole) {
          equal(await admittedStatusOf(entrance, { to: to.replace("PUT", "GET"), body: "" }), 404);
        }
        for (const upload of lookingWhole) equal(await admittedStatusOf(entrance, upload), 201);
      } finally {
        await entrance.close();
      }
    });
  }

  test("resets: only Deno refuses a whole body, and only if nothing shows its end", async () => {
    await using node = await open({ http });
    const entrance = await entrances["its port"]!(node, node.url!);
    const accepted: readonly Upload[] = [
      { to: "PUT /v1/kv/a", headers: { "content-length": "2" }, body: "12" },
      { to: "PUT /v1/kv/a", headers: { "carillon-length": "2" }, body: "12" },
      ...["{}", "[1]\n", '"text"', "null", "12\n"].map((body) => ({
        to: "PUT /v1/kv/a",
        headers: json,
        body,
      })),
      { to: "PUT /v1/kv/a", headers: { "content-type": "application/cbor" }, body: [0x81, 1] },
      { to: "POST /v1/snapshot", body: '{"ranges":[{"prefix":"a"}]}' },
      { to: "PUT /v1/logs/log", body: "" },
      { to: "DELETE /v1/kv/a", headers: json, body: "" },
    ];
    for (const upload of accepted) ok(await statusOf(entrance, upload) < 300, JSON.stringify(upload));
    equal(await statusOf(entrance, { to: "PUT /v1/kv/b", body: "raw" }), isDeno ? 400 : 201);
    equal(await node.kv.get("b") === null, isDeno);
    // HTTP/1.1, and a program's own request.
    const chunked = { method: "PUT", ...sentOnce(Uint8Array.of(1)) };
    equal((await fetch(`${node.url}/v1/kv/c`, chunked)).status, 201);
    equal(
      (await node.fetch(new Request("http://localhost/v1/kv/d", { method: "PUT", body: "raw" }))).status,
      201,
    );
    const connection = await Connection.to(entrance.port);
    connection.write("PUT /v1/kv/e HTTP/1.1\r\nhost: localhost\r\n\r\n");
    await connection.answered("\r\n\r\n");
    connection.destroy();
    equal(connection.text.split(" ")[1], "201");
  });

  if (!isDeno) return;

  test("resets: a part that was still arriving is not applied through a copy without the signal", async () => {
    await using node = await open({ http });
    let begun = 0;
    const copy = ({ url, method, headers, body }: Request) => {
      begun++;
      return new Request(url, { method, headers, body });
    };
    const entrance = await serve(node, "", copy);
    try {
      const arriving = () => until("all uploads have begun", () => begun === 10 * parts.length);
      await abandon(entrance, 0, 1, parts, arriving);
      equal((await node.kv.scan({ prefix: "" })).entries.map(({ key }) => key), []);
    } finally {
      await entrance.close();
    }
  });

  test("resets: a burst of a program's own requests needs no length, whatever their bodies and signals", async () => {
    await using node = await open({ http });
    const { signal } = new AbortController();
    const put = async (init: RequestInit): Promise<number> =>
      (await node.fetch(new Request("http://localhost/v1/kv/a", { method: "PUT", ...init }))).status;
    const statuses = await Promise.all([
      ...Array.from({ length: 150 }, () => put({ body: "raw", signal })),
      ...Array.from({ length: 150 }, () => put(sentOnce(Uint8Array.of(1)))),
      put({ body: "raw", headers: { "content-length": "9" } }),
      put({ body: "raw", headers: { "content-length": "9" }, signal }),
      put({ ...sentOnce(Uint8Array.of(1)), signal }),
    ]);
    equal(statuses.filter((status) => status >= 300), []);
  });
}

/** Begins all `parts` on one connection, several times, since Deno reports a reset later if there are many. */
async function abandon(
  { port, prefix = "" }: Entrance,
  code: number,
  pauseMs: number,
  some: readonly Upload[] = parts,
  beforeReset?: () => Promise<unknown>,
): Promise<void> {
  const socket = connect(port, http.host).on("error", () => {}).resume();
  // Deno closes a connection on which more than 20 streams are reset before it has accepted them.
  const uploads = pauseMs === 0 ? some : Array.from({ length: 10 }, () => some).flat();
  const begun = uploads.flatMap(({ to, headers, body }, at) => {
    const [method, path] = to.split(" ") as [string, string];
    const head = {
      ":method": method,
      ":scheme": "http",
      ":authority": "localhost",
      ":path": prefix + path,
      ...headers,
    };
    return [
      ...frame(1, 4, 2 * at + 1, Object.entries(head).flatMap(field)),
      ...body.length === 0 ? [] : frame(0, 0, 2 * at + 1, bytes(body)),
    ];
  });
  socket.write(
    Uint8Array.from([...bytes("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"), ...frame(4, 0, 0, []), ...begun]),
  );
  if (pauseMs > 0) await elapse(pauseMs, "the node reads the first parts");
  await beforeReset?.();
  socket.write(Uint8Array.from(uploads.flatMap((_, at) => frame(3, 0, 2 * at + 1, [0, 0, 0, code]))));
  await elapse(300, "the node would apply the parts");
  socket.destroy();
}

/** Repeats the request while the node is overloaded. */
async function admittedStatusOf(entrance: Entrance, upload: Upload): Promise<number> {
  let status = 0;
  await until("the node admits the request", async () => (status = await statusOf(entrance, upload)) !== 429);
  return status;
}

/** Sends a whole request over HTTP/2, with no length but that in its headers. */
async function statusOf({ port, prefix = "" }: Entrance, { to, headers, body }: Upload): Promise<number> {
  const [method, path] = to.split(" ") as [string, string];
  const session = connectHttp2(`http://${http.host}:${port}`);
  try {
    const stream = session.request({ ":method": method, ":path": prefix + path, ...headers }, {
      endStream: body.length === 0,
    });
    if (body.length > 0) stream.end(Uint8Array.from(bytes(body)));
    const [head] = await once(stream, "response");
    stream.on("error", () => {}).resume();
    return Number(head[":status"]);
  } finally {
    session.close();
  }
}
