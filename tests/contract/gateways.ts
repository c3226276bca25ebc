/** An application's server that forwards requests to a node, with everything that browsers and curl send to it. */
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { fetchHandler, nodeHandler } from "../../edge/mount.ts";
import type { Runtime } from "../../edge/runtime.ts";
import { type Carillon, open } from "../../mod.ts";
import { equal, ok, test } from "./check.ts";
import { Connection } from "./connection.ts";

interface Gateway {
  readonly port: number;
  close(): Promise<void>;
}

const http = { host: "127.0.0.1", port: 0 } as const;
const options = { hosts: ["App.example:8080"], authorize: () => true };

async function listenOnNode(carillon: Carillon): Promise<Gateway> {
  const server = createServer(nodeHandler(carillon, options));
  await new Promise<void>((resolve) => server.listen(http.port, http.host, resolve));
  return {
    port: (server.address() as AddressInfo).port,
    close: () => {
      server.closeAllConnections();
      return new Promise((resolve) => void server.close(() => resolve()));
    },
  };
}

/** Writes "x" as a page or a program would, and resolves to the response's status. */
async function statusOf(port: number, key: string, ...headers: readonly string[]): Promise<number> {
  const connection = await Connection.to(port);
  const head = [`PUT /v1/kv/${key} HTTP/1.1`, "host: app.example", "connection: close", ...headers];
  connection.write(`${head.join("\r\n")}\r\ncontent-length: 1\r\n\r\nx`);
  await connection.answered("\r\n\r\n");
  connection.destroy();
  return Number(connection.text.split(" ")[1]);
}

const token = "a-token-of-the-node";

export function gateways(runtime: Runtime): void {
  const kinds: Readonly<Record<string, (carillon: Carillon) => Promise<Gateway>>> = {
    nodeHandler: listenOnNode,
    fetchHandler: (carillon) => runtime.serveHttp(http, fetchHandler(carillon, options)),
  };
  for (const [name, listen] of Object.entries(kinds)) {
    const story = (
      fact: string,
      settings: { readonly token?: string },
      tell: (port: number, node: Carillon) => Promise<void>,
    ): void =>
      test(`gateways: with ${name}, ${fact}`, async () => {
        await using node = await open({ http, ...settings });
        await using remote = await open(node.url!, settings);
        const gateway = await listen(remote);
        try {
          await tell(gateway.port, node);
        } finally {
          await gateway.close();
        }
      });

    story("an upload in pieces arrives, as curl -T - sends it", {}, async (port, node) => {
      const connection = await Connection.to(port);
      const head = "PUT /v1/kv/k HTTP/1.1\r\nhost: app.example\r\nconnection: close\r\n";
      connection.write(`${head}expect: 100-continue\r\ntransfer-encoding: chunked\r\n\r\n`);
      await connection.answered("100 Continue");
      connection.write("3\r\nhel\r\n2\r\nlo\r\n0\r\n\r\n");
      await connection.answered(" 201 ");
      await connection.ended();
      equal((await node.kv.get("k"))?.text(), "hello");
    });

    story("a client writes, reads and watches", {}, async (port) => {
      await using client = await open(`http://127.0.0.1:${port}`);
      await client.kv.put("k", "v");
      equal((await client.kv.get("k"))?.text(), "v");
      for await (const change of client.kv.watch({ key: "k" })) {
        ok(change.kind === "put" && change.entry.text() === "v", "the watch begins with the entry");
        break;
      }
    });

    story("a path that would become another on the way is refused", {}, async (port, node) => {
      equal(await statusOf(port, "tenants/../mail"), 400);
      equal(await statusOf(port, "share\\docs"), 400);
      equal((await node.kv.scan()).entries.length, 0);
    });

    story("its own pages are let in, and those of other sites are not", {}, async (port) => {
      equal(await statusOf(port, "k", "origin: https://app.example"), 201);
      equal(await statusOf(port, "k", "origin: https://other.example"), 403);
      equal(await statusOf(port, "k", "origin: null"), 403);
    });

    story(
      "a page that has pointed its own name at the server gets nothing",
      { token },
      async (port, node) => {
        const put = async (host: string): Promise<string> => {
          const connection = await Connection.to(port);
          const head =
            `PUT /v1/kv/k HTTP/1.1\r\nhost: ${host}\r\norigin: http://${host}\r\nconnection: close`;
          connection.write(`${head}\r\ncontent-length: 1\r\n\r\nx`);
          await connection.answered("\r\n\r\n");
          connection.destroy();
          return connection.text.split(" ")[1]!;
        };
        for (const host of ["other.example", "app.example.other.example:80", "127.0.0.1.other.example"]) {
          equal([host, await put(host)], [host, "403"]);
        }
        equal(await node.kv.get("k"), null);
        equal([await put("app.example:3000"), await put("localhost"), await put("[::1]:3000")], [
          "201",
          "204",
          "204",
        ]);
      },
    );

    story("pages of other sites do not get its token", { token }, async (port) => {
      equal(await statusOf(port, "k"), 201);
      equal(await statusOf(port, "k", "origin: https://app.example"), 204);
      equal(await statusOf(port, "k", "origin: https://other.example"), 401);
      equal(
        await statusOf(port, "k", "origin: https://other.example", `authorization: Bearer ${token}`),
        204,
      );
    });
  }
}
