/** Every runtime's server with TLS: ALPN, changes of the certificate, and closing afterwards. */
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { connect as connectHttp2 } from "node:http2";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { NodeEvent } from "../../edge/health/event.ts";
import { open } from "../../edge/open.ts";
import { newHttpClient } from "../../edge/requests/http_client.ts";
import type { HttpServer, Runtime } from "../../edge/runtime.ts";
import {
  connectTls,
  serialOf,
  servedSerial,
  type TestAuthority,
  testAuthority,
} from "../harness/certificates.ts";
import { until } from "../harness/until.ts";
import { equal, longTest, ok, rejects, test } from "./check.ts";

declare const Deno: { createHttpClient(options: object): { close(): void } };

interface Served extends TestAuthority {
  readonly server: HttpServer;
  readonly url: string;
  /** Sends the text on every open stream. */
  broadcast(text: string): void;
  /** Lets the requests for /slow complete. */
  release(): void;
  readonly arrived: Set<string>;
}

interface Reader {
  text: string;
  isClosed: boolean;
}

export function tls(runtime: Runtime): void {
  const served = async (body: (served: Served) => Promise<void>): Promise<void> => {
    const authority = await testAuthority();
    const streams = new Set<ReadableStreamDefaultController<Uint8Array>>();
    const arrived = new Set<string>();
    let release = (): void => {};
    const released = new Promise<void>((resolve) => release = resolve);
    const address = { host: "127.0.0.1", port: 0, tls: await authority.issue() };
    const server = await runtime.serveHttp(address, async (request) => {
      const { pathname } = new URL(request.url);
      arrived.add(pathname);
      if (pathname === "/slow") await released;
      if (pathname !== "/stream") {
        return new Response(request.url, { headers: { "content-length": String(request.url.length) } });
      }
      let own: ReadableStreamDefaultController<Uint8Array>;
      return new Response(
        new ReadableStream({
          start(controller): void {
            streams.add(own = controller);
            controller.enqueue(new TextEncoder().encode("opened"));
          },
          cancel: () => void streams.delete(own),
        }),
      );
    });
    const broadcast = (text: string): void =>
      streams.forEach((one) => one.enqueue(new TextEncoder().encode(text)));
    try {
      await body({
        ...authority,
        server,
        url: `https://localhost:${server.port}`,
        broadcast,
        release,
        arrived,
      });
    } finally {
      await server.close();
    }
  };

  const read1 = async ({ server, ca }: Served, path: string): Promise<Reader> => {
    const reader = { text: "", isClosed: false };
    const socket = await connectTls(server.port, ca);
    socket.on("data", (chunk) => reader.text += chunk).on("close", () => reader.isClosed = true);
    socket.write(`GET ${path} HTTP/1.1\r\nhost: localhost:${server.port}\r\n\r\n`);
    return reader;
  };

  const read2 = ({ url, ca }: Served, path: string): Reader => {
    const reader = { text: "", isClosed: false };
    if (runtime.name === "deno") {
      const client = Deno.createHttpClient({ http1: false, http2: true, caCerts: [ca] });
      void fetch(url + path, { client } as RequestInit).then(({ body }) =>
        body!.pipeTo(
          new WritableStream({ write: (chunk) => void (reader.text += new TextDecoder().decode(chunk)) }),
        )
      ).catch(() => {}).finally(() => {
        reader.isClosed = true;
        client.close();
      });
      return reader;
    }
    const session = connectHttp2(url.replace("localhost", "127.0.0.1"), { ca }).on("error", () => {});
    session.request({ ":path": path, ":authority": new URL(url).host }).on("error", () => {})
      .on("data", (chunk) => reader.text += chunk)
      .on("close", () => {
        reader.isClosed = true;
        session.close();
      }).end();
    return reader;
  };

  const sees = (reader: Reader, text: string): Promise<boolean> =>
    until(() => `"${text}" in ${JSON.stringify(reader)}`, () => reader.text.includes(text));

  test("tls: one port serves h2 and http/1.1 by ALPN, and requests have an https URL", () =>
    served(async (one) => {
      for (const [offered, chosen] of [[["h2", "http/1.1"], "h2"], [["http/1.1"], "http/1.1"]] as const) {
        const socket = await connectTls(one.server.port, one.ca, offered);
        equal(socket.alpnProtocol, chosen);
        socket.destroy();
      }
      await sees(await read1(one, "/one"), `${one.url}/one`);
      await sees(read2(one, "/two"), `${one.url}/two`);
    }));

  test("tls: streams survive changes of the certificate under load, and end when the server closes", () =>
    served(async (one) => {
      const { server, ca, url } = one;
      const [first, second] = [await read1(one, "/stream"), read2(one, "/stream")];
      await Promise.all([sees(first, "opened"), sees(second, "opened")]);
      const client = await newHttpClient(() => false, ca);
      const counts = { answered: 0, failed: 0, wrong: 0 };
      let isLoaded = true;
      const load = Promise.all([0, 1].map(async (caller) => {
        for (let index = 0; isLoaded; index++) {
          const asked = `${url.replace("localhost", "127.0.0.1")}/${caller}/${index}`;
          await client.pass(asked, { method: "GET", headers: {}, signal: new AbortController().signal })
            .then((response) => response.text())
            .then((text) => counts[text === asked ? "answered" : "wrong"]++, () => counts.failed++);
        }
      }));
      const progress = (): Promise<boolean> => {
        const { answered } = counts;
        return until("requests are answered", () => counts.answered > answered + 4);
      };
      try {
        for (const round of [1, 2]) {
          await progress();
          const next = await one.issue();
          await server.changeCertificate!(next);
          equal(await servedSerial(server.port, ca), serialOf(next));
          await progress();
          const { failed } = counts;
          await progress();
          equal(counts.failed, failed, "number of failures between changes");
          one.broadcast(`round ${round}`);
          await sees(first, `round ${round}`);
          await sees(second, `round ${round}`);
        }
      } finally {
        isLoaded = false;
        await load;
        await client.close();
      }
      equal(counts.wrong, 0);
      if (runtime.name === "node") equal(counts.failed, 0, "number of failed requests");
      await server.close();
      await until("the old streams end", () => first.isClosed && second.isClosed);
    }));

  test("tls: closing waits for a request that began before the certificate changed", () =>
    served(async (one) => {
      const slow = await read1(one, "/slow");
      await until("the request has arrived", () => one.arrived.has("/slow"));
      await one.server.changeCertificate!(await one.issue());
      const closing = one.server.close(30_000);
      one.release();
      await sees(slow, `${one.url}/slow`);
      await closing;
      await rejects(connectTls(one.server.port, one.ca));
    }));

  test("tls: closing during a change of the certificate leaves the port closed", () =>
    served(async ({ server, issue, ca }) => {
      await Promise.all([server.changeCertificate!(await issue()), server.close()]);
      await rejects(connectTls(server.port, ca));
    }));

  test("tls: a pair that the runtime refuses leaves the previous certificate in use", () =>
    served(async ({ server, issue, ca }) => {
      const before = await servedSerial(server.port, ca);
      await rejects(server.changeCertificate!({ cert: (await issue()).cert, key: "no key" }));
      equal(await servedSerial(server.port, ca), before);
    }));

  longTest(
    "tls: a node ignores a mismatched pair of files, and serves it once the key has followed",
    async () => {
      const { ca, issue } = await testAuthority();
      const directory = await mkdtemp(join(tmpdir(), "carillon-tls-"));
      const files = { cert: join(directory, "n.crt"), key: join(directory, "n.key") };
      const [first, next] = [await issue(), await issue()];
      await Promise.all([writeFile(files.cert, first.cert), writeFile(files.key, first.key)]);
      const events: NodeEvent[] = [];
      const onEvent = (event: NodeEvent): void =>
        void (event.kind.startsWith("certificate") && events.push(event));
      const node = await open({ http: { host: "127.0.0.1", port: 0 }, tls: files, onEvent });
      const client = await open(node.url!, { ca });
      try {
        const port = Number(new URL(node.url!).port);
        const { version } = await client.kv.put("first", "1") as { version: string };
        const changes = client.kv.watch({ prefix: "" }, { after: version })[Symbol.asyncIterator]();
        const change = changes.next();
        await writeFile(files.cert, next.cert);
        await until("the pair is refused", () => events.length === 1);
        ok(
          JSON.stringify(events[0]).includes("it is not the key of the certificate"),
          JSON.stringify(events),
        );
        equal(await servedSerial(port, ca), serialOf(first));
        await writeFile(files.key, next.key);
        await until("the pair is accepted", () => events.length === 2);
        equal(events.map(({ kind }) => kind), ["certificate-refused", "certificate-changed"]);
        equal(await servedSerial(port, ca), serialOf(next));
        await node.kv.put("second", "2");
        let { value } = await change;
        while (!JSON.stringify(value).includes("second")) ({ value } = await changes.next());
        await changes.return?.();
      } finally {
        await client.close();
        await node.close();
        await rm(directory, { recursive: true });
      }
    },
  );
}
