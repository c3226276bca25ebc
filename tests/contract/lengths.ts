/** Every response that is not a stream has a Content-Length, however large it is, even when it is forwarded. */
import { connect } from "node:net";
import { runtime, wholeBodies } from "#runtime";
import { Access, type AccessOptions } from "../../edge/access/access.ts";
import { createApp } from "../../edge/protocols/http/app.ts";
import { LargeResponses } from "../../edge/protocols/http/large_responses.ts";
import { type Outgoing, passByFetch } from "../../edge/requests/send.ts";
import type { Runtime } from "../../edge/runtime.ts";
import { open } from "../../mod.ts";
import { until } from "../harness/until.ts";
import { equal, ok, test } from "./check.ts";
import { Connection } from "./connection.ts";

const http = { host: "127.0.0.1", port: 0 } as const;

/** The header as it is on the wire, and the length of the body. */
async function lengthsAt(port: number, path: string): Promise<readonly [number, number]> {
  const connection = await Connection.to(port);
  connection.write(`GET ${path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n`);
  await connection.ended();
  const end = connection.text.indexOf("\r\n\r\n");
  const head = connection.text.slice(0, end);
  ok(head.startsWith("HTTP/1.1 200"), head);
  return [Number(/^content-length: (\d+)/im.exec(head)?.[1]), connection.text.length - end - 4];
}

/** The API of a node without data, for which the node `back` is at `url`. */
function forwarder(
  url: string,
  responses: LargeResponses = new LargeResponses(runtime.clock),
): ReturnType<typeof createApp> {
  const context = {
    platform: runtime,
    nodeName: "front",
    carillon: {},
    position: () => "0".repeat(20),
    nodes: [{ id: 2, name: "back", http: url }],
    sendToNode: (_: number, path: string, outgoing: Outgoing) =>
      passByFetch()(url + path.replace(/[?&]node=back/, ""), outgoing),
  };
  return createApp(new Access(context as unknown as AccessOptions), { responses });
}

export function lengths(runtime: Runtime): void {
  test("lengths: large responses have a Content-Length, served, forwarded or mounted", async () => {
    await using node = await open({ http });
    const sizes = [100_000, (1 << 20) - 1, 1 << 20];
    for (const size of sizes) await node.kv.put(`k${size}`, "x".repeat(size));
    const others = [
      await runtime.serveHttp(http, forwarder(node.url!).fetch),
      await runtime.serveHttp(http, node.fetch),
    ];
    try {
      for (const port of [Number(new URL(node.url!).port), ...others.map(({ port }) => port)]) {
        const named = port === others[0]!.port ? "&node=back" : "";
        for (const size of sizes) {
          equal(await lengthsAt(port, `/v1/kv/k${size}?timeout=5s${named}`), [size, size]);
        }
        const [said, sent] = await lengthsAt(port, `/v1/kv?prefix=k${named}`);
        equal([said, sent > 1 << 20], [sent, true]);
      }
    } finally {
      for (const other of others) await other.close();
    }
  });

  if (wholeBodies === null) return;
  test("lengths: a response that the server holds whole counts until its client has gone", async () => {
    const bytes = 24 << 20;
    const source = await runtime.serveHttp(http, () => new Response(new Uint8Array(bytes)));
    const responses = new LargeResponses(runtime.clock, bytes);
    const front = await runtime.serveHttp(
      http,
      forwarder(`http://127.0.0.1:${source.port}`, responses).fetch,
    );
    const socket = connect(front.port, http.host).on("error", () => {});
    try {
      const began = performance.now();
      socket.write("GET /v1/kv/k?node=back HTTP/1.1\r\nhost: localhost\r\n\r\n");
      await new Promise((resolve) => socket.once("readable", resolve));
      // After two seconds a stalled client makes room too.
      const held = !responses.hasRoom(1) || performance.now() - began > 2_000;
      socket.destroy();
      await until("the room is free", () => responses.hasRoom(bytes));
      ok(held, "an unread response takes room");
    } finally {
      socket.destroy();
      await front.close();
      await source.close();
    }
  });
}
