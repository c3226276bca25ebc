/** A chunked body that ends with trailer fields, over a real connection. */
import { expect, test } from "bun:test";
import { runtime } from "#runtime";
import { Connection } from "../../../contract/connection.ts";
import { startNodes } from "./nodes.ts";

test("trailer fields are ignored, and a request that is refused for what follows its body is not carried out", async () => {
  await using cluster = await startNodes({ nodes: [{ name: "n1" }] }, undefined, { simulation: false });
  const server = await runtime.serveHttp({ host: "127.0.0.1", port: 0 }, cluster.nodes[0]!.app.fetch);
  const put = async (key: string, trailers: string): Promise<string> => {
    const client = await Connection.to(server.port);
    client.write(
      `PUT /v1/kv/${key} HTTP/1.1\r\nhost: localhost\r\ntransfer-encoding: chunked\r\n\r\n1\r\na\r\n0\r\n${trailers}\r\n`,
    );
    await client.answered("\r\n\r\n");
    client.destroy();
    return client.text.split("\r\n")[0]!;
  };
  try {
    expect(await put("plain", "")).toBe("HTTP/1.1 201 Created");
    expect(await put("trailed", "x-sum: 5\r\n")).toBe("HTTP/1.1 201 Created");
    expect(await put("garbled", "no field\r\n")).toBe("HTTP/1.1 400 Bad Request");
    const { kv } = cluster.nodes[0]!.services;
    const entries = await Promise.all(["plain", "trailed", "garbled"].map((key) => kv.get(key)));
    expect(entries.map((entry) => entry?.text())).toEqual(["a", "a", undefined]);
  } finally {
    await server.close();
  }
});
