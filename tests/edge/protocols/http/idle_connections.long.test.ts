/** On Bun, a connection that waits for its next request is closed after a while, whatever the last response was. */
import { expect, test } from "bun:test";
import { listen } from "../../../../edge/runtime/serve_bun.ts";
import { Connection } from "../../../contract/connection.ts";
import { startNodes } from "./nodes.ts";

const requests: readonly (readonly [head: string, answer: string])[] = [
  ["PUT /v1/kv/new HTTP/1.1\r\ncontent-length: 0", "HTTP/1.1 201"],
  ["PUT /v1/kv/ada HTTP/1.1\r\ncontent-length: 0", "HTTP/1.1 204"],
  ["GET /v1/logs/large/records/0 HTTP/1.1\r\nif-none-match: *", "HTTP/1.1 304"],
  ["GET /v1/logs/large/records HTTP/1.1", "HTTP/1.1 200"],
  ["HEAD /v1/watch HTTP/1.1", "HTTP/1.1 200"],
  ["GET /v1/kv/none HTTP/1.1", "HTTP/1.1 404"],
  ["GET / HTTP/1.1", "This is a node"],
  ["GET / HTTP/1.1\r\naccept: text/html", "<html"],
  ["GET / HTTP/1.1\r\naccept: text/html\r\naccept-encoding: gzip", "HTTP/1.1 200"],
];

test("it is closed after every kind of response, and a quiet stream stays open", async () => {
  await using cluster = await startNodes({ nodes: [{ name: "n1" }] }, undefined, { simulation: false });
  const { app, services } = cluster.nodes[0]!;
  await services.kv.put("ada", "hello");
  await services.log("large").create();
  for (let record = 0; record < 2; record++) await services.log("large").append("a".repeat(1_000_000));
  const server = listen({ host: "127.0.0.1", port: 0 }, app.fetch, 1);
  const ask = async (head: string, answer: string): Promise<Connection> => {
    const connection = await Connection.to(server.port);
    connection.write(`${head}\r\nhost: localhost\r\n\r\n`);
    await connection.answered(answer);
    return connection;
  };
  const stream = await ask("GET /v1/watch?key=ada HTTP/1.1", "caught-up");
  const open = new Set(requests.map(([head]) => head));
  await Promise.all(requests.map(async ([head, answer]) => {
    const connection = await ask(head, answer);
    await connection.ended(15_000).then(() => open.delete(head), () => connection.destroy());
  }));
  expect([[...open], stream.closed]).toEqual([[], false]);
  stream.destroy();
  await server.cut();
}, 30_000);
