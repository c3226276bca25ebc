/** Every runtime's HTTP server reports a path as it was sent, without the normalization of a URL parser. */
import { connect } from "node:net";
import { Prng } from "../../core/prng.ts";
import { isAmbiguous, pathOf } from "../../edge/formats/path.ts";
import type { Runtime } from "../../edge/runtime.ts";
import { equal, ok, test } from "./check.ts";

/** As they were sent. */
const plain = [
  "/",
  "/v1/kv/a",
  "/v1/kv/a/",
  "/v1/kv/a//b",
  "/v1/kv/a//b//c/",
  "/v1/kv/cache/https://example.com/",
  "/v1/kv/%C3%A9%5C/https://example.com/?u=https://example.com/",
  "/v1/kv/a////b",
  "///",
  "/v1/kv/a%5Cb%2f..",
  "/v1/kv/a/..b/.c?x=../y\\z",
  `/${"a/".repeat(40)}`,
];
/**
 * Each would be another path after parsing. The server must report enough to recognize them: a `\` or a
 * segment that is `..` or `.`.
 */
const ambiguous = [
  "/v1/kv/share\\docs\\x",
  "/v1/kv/tenants/../mail",
  "/v1/kv/tenants/%2e%2E/mail",
  "/v1/kv/tenants/./mail",
  "/v1/kv/tenants\\..\\mail?timeout=1s",
  "/v1/kv/tenants/..\\a\\b",
  "/v1/kv/tenants//..//..//../mail",
  "/v1/logs/..",
  "/x%5Cy/a\\b",
  // With two empty parts, or more than 16.
  "/v1/kv/public/..\\secret/https://example.com/",
  "/v1/kv/public/..\\secret/a//b//c",
  "/v1/kv/public/a//b//..\\..\\..\\..\\..\\secret/a//b//c",
  `/v1/kv/public/../secret/${"a/".repeat(20)}x`,
  `/v1/kv/public/${"a/".repeat(20)}${"..\\".repeat(21)}secret/${"a/".repeat(20)}x`,
  "/v1/kv/public/%\\../x",
];

export function paths(runtime: Runtime): void {
  test("http: a request of HTTP/1.0 without a host has a whole URL", async () => {
    const server = await runtime.serveHttp(
      { host: "127.0.0.1", port: 0 },
      ({ url }) => new Response(`<${url}>`),
    );
    try {
      const { protocol, pathname, search } = new URL(
        await answerTo(server.port, "GET /v1/kv/a?b=c HTTP/1.0\r\n\r\n"),
      );
      equal([protocol, pathname, search], ["http:", "/v1/kv/a", "?b=c"]);
    } finally {
      await server.close();
    }
  });

  test("http: no spelling leaves the prefix that a proxy has allowed, nor does the Host header", async () => {
    const server = await runtime.serveHttp(
      { host: "127.0.0.1", port: 0 },
      ({ url }) => new Response(`<${isAmbiguous(pathOf(url)) ? "refused" : pathOf(url)}>`),
    );
    const pieces = [
      "/",
      "/",
      "//",
      "\\",
      "..\\",
      "../",
      "%2e%2E\\",
      "./",
      "a",
      "%5C",
      "%",
      "#",
      "a/".repeat(9),
    ];
    const random = new Prng(7);
    try {
      for (let round = 0; round < 400; round++) {
        const tail = Array.from({ length: 1 + random.below(12) }, () => pieces[random.below(pieces.length)]);
        const path = `/v1/kv/public/${tail.join("")}`;
        const seen = await told(server.port, path);
        ok(/^(refused$|\/v1\/kv\/public\/)/.test(seen), `${path} is read as ${seen}`);
        // Where all parts can be seen, nothing at all may change.
        if (path.split("/").length > 17 || path.split(/\/(?=\/|$)/).length > 2 || seen === "refused") {
          continue;
        }
        equal(seen, path.split("#")[0]);
      }
      for (const host of ["x/v1/kv/secret?", "x/v1/kv/secret#", "x\\v1\\kv\\secret#", ""]) {
        const request = `GET /v1/kv/public/a HTTP/1.1\r\nhost: ${host}\r\nconnection: close\r\n\r\n`;
        const seen = await answerTo(server.port, request);
        ok(seen === "/v1/kv/public/a" || seen.startsWith("HTTP/1.1 400"), `with Host ${host}: ${seen}`);
      }
    } finally {
      await server.close();
    }
  });

  test("http: the URL of a request has the path that was sent", async () => {
    const server = await runtime.serveHttp(
      { host: "127.0.0.1", port: 0 },
      ({ url }) => new Response(`<${url}>`),
    );
    try {
      for (const path of plain) equal(await told(server.port, path), `http://some.host${path}`);
      for (const path of ambiguous) {
        const url = await told(server.port, path);
        equal([path, /\\|\/(\.|%2e){1,2}([/?]|$)/i.test(url)], [path, true]);
      }
    } finally {
      await server.close();
    }
  });
}

function told(port: number, path: string): Promise<string> {
  return answerTo(port, `GET ${path} HTTP/1.1\r\nhost: some.host\r\nconnection: close\r\n\r\n`);
}

/** Uses a raw socket, since every client library would normalize the URL. */
function answerTo(port: number, request: string): Promise<string> {
  return new Promise((resolve, reject) => {
    let answer = "";
    const socket = connect(port, "127.0.0.1", () => socket.write(request));
    socket.on("data", (chunk) => answer += chunk);
    socket.on("error", reject);
    socket.on("close", () => resolve(/<(.*)>/.exec(answer)?.[1] ?? answer));
  });
}
