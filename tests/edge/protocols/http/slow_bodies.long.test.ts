/**
 * Clients that send a body slowly, over real connections: they get their timeout, and block no other request.
 */
import { expect, spyOn, test } from "bun:test";
import { runtime } from "#runtime";
import { Admission, type AdmissionLimits } from "../../../../edge/access/admission.ts";
import { Connection } from "../../../contract/connection.ts";
import { elapse, until } from "../../../harness/until.ts";
import { startNodes } from "./nodes.ts";

async function withServer(
  limits: Partial<AdmissionLimits>,
  body: (served: Served) => Promise<void>,
): Promise<void> {
  const admission = new Admission(runtime.clock, limits);
  await using cluster = await startNodes({ nodes: [{ name: "n1" }] }, () => ({ admission }), {
    simulation: false,
  });
  const server = await runtime.serveHttp({ host: "127.0.0.1", port: 0 }, cluster.nodes[0]!.app.fetch);
  const url = `http://127.0.0.1:${server.port}/v1/kv`;
  const put = async (key: string): Promise<number> =>
    (await fetch(`${url}/${key}`, { method: "PUT", body: "x" })).status;
  /** So many that have announced a body, and sent its first byte. */
  const slow = async (count: number, rest: string): Promise<Connection[]> => {
    const connections = await Promise.all(Array.from({ length: count }, () => Connection.to(server.port)));
    for (const [index, connection] of connections.entries()) {
      connection.write(`PUT /v1/kv/slow${index} HTTP/1.1\r\nhost: localhost\r\n${rest}`);
    }
    await until("all requests are admitted", () => admission.stats().requests >= count);
    return connections;
  };
  try {
    await body({ admission, put, slow });
  } finally {
    await server.close();
  }
}

interface Served {
  readonly admission: Admission;
  readonly put: (key: string) => Promise<number>;
  readonly slow: (count: number, rest: string) => Promise<Connection[]>;
}

test("a body that does not come within the request's time gets 408, and its connection closes", async () => {
  await withServer({}, async ({ admission, slow }) => {
    for (const body of ["content-length: 10\r\n\r\na", "transfer-encoding: chunked\r\n\r\n1\r\na\r\n"]) {
      const [connection] = await slow(1, `carillon-timeout: 300ms\r\n${body}`);
      await connection!.ended();
      expect(connection!.text.split("\r\n")[0]).toBe("HTTP/1.1 408 Request Timeout");
      expect(connection!.text).toContain(
        `"status":408,"code":"timeout","detail":"Cannot wait for the rest of the body: the request's timeout of 300 ms has expired"`,
      );
    }
    expect(admission.stats()).toMatchObject({ requests: 0, bytes: 0 });
  });
});

test("slow bodies are evicted when slots or bytes run out", async () => {
  for (const limits of [{ requestsMax: 40 }, { requestBytesMax: 400 }]) {
    await withServer(limits, async ({ admission, put, slow }) => {
      // The clock stands still, so that no body becomes slow while a busy machine makes the connections.
      const now = performance.now();
      using stopped = spyOn(performance, "now").mockReturnValue(now);
      const connections = await slow(40, "content-length: 10\r\n\r\na");
      expect(await put("early")).toBe(429);
      stopped.mockRestore();
      await elapse(600, "a body counts as slow after half a second");
      for (let index = 0; index < 10; index++) expect(await put(`quick${index}`)).toBe(201);
      await until("a connection is closed", () => connections.some(({ closed }) => closed));
      const gone = connections.filter(({ closed }) => closed);
      // Each quick one needed one place, and left it free for the next.
      expect(gone.length).toBe(1);
      expect(gone[0]!.text).toContain("HTTP/1.1 429");
      // Who still has a place can finish.
      const last = connections.at(-1)!;
      last.write("bbbbbbbbb");
      await last.answered("HTTP/1.1 201");
      for (const connection of connections) connection.destroy();
      await until("all requests have ended", () => admission.stats().requests === 0);
      expect(admission.stats().bytes).toBe(0);
    });
  }
});
