/** Over real sockets, streams that share a reader do not damage each other's chunks. */
import { expect } from "bun:test";
import { parseTopology } from "../../../../core/topology.ts";
import { Cluster } from "../../../harness/cluster.ts";
import { slow } from "../../../harness/slow.ts";
import { until } from "../../../harness/until.ts";
import { StreamClient } from "./stream_client.ts";

slow.test("a program's own server may transfer the chunks, while the node listens too", async () => {
  await using cluster = await Cluster.start(parseTopology({ nodes: [{ name: "n1" }] }), {
    simulation: false,
  });
  const node = cluster.node("n1");
  const log = node.log("l");
  await log.create();
  using server = Bun.serve({
    hostname: "127.0.0.1",
    port: 0,
    async fetch(request) {
      const response = await node.fetch(request);
      const transferring = new TransformStream<Uint8Array, Uint8Array>({
        transform: (chunk, next) => next.enqueue(structuredClone(chunk, { transfer: [chunk.buffer] })),
      });
      return new Response(response.body!.pipeThrough(transferring), response);
    },
  });
  const proxy = {
    fetch: (request: Request) => fetch(request.url.replace("localhost", server.url.host), request),
  };
  const clients = await Promise.all([1, 2].map(() => StreamClient.open(proxy, "/v1/logs/l/records?follow")));
  const written: string[] = [];
  for (const bytes of [10, 10, 10, 20_000, 10]) {
    written.push(`v${written.length}`);
    await log.append(written.at(-1)!.padEnd(bytes));
    await until(
      "it has arrived",
      () => clients.every(({ items, hasEnded }) => hasEnded || items.length >= written.length),
    );
  }
  expect(clients.map(({ values }) => values)).toEqual([written, written]);
  for (const client of clients) await client.close();
});
