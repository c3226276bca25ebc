/** The client in a page of Chromium, which uses a node through the server that the page comes from. */
import { expect } from "bun:test";
import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { fetchHandler } from "../../edge/mount.ts";
import { type LocalCarillon, open } from "../../mod.ts";
import { inChromium, Page } from "../proxy/browser.ts";
import { until } from "../harness/until.ts";

/** The page stores the program's result or error in `answer`. */
const page = (program: string): string =>
  `<!doctype html><script type="module">
    import { open } from "/client.js";
    try {
      const carillon = await open(location.origin + "/data");
      globalThis.answer = await (async () => { ${program} })();
    } catch (error) {
      globalThis.answer = String(error.stack);
    }
  </script>`;

/** Serves the page, the client, and the API of a node under /data. `broken` responses are never sent. */
async function visit(
  carillon: LocalCarillon,
  program: string,
  broken: (request: Request) => boolean = () => false,
): Promise<unknown> {
  const { outputs: [client] } = await Bun.build({ entrypoints: [join(import.meta.dir, "../../client.ts")] });
  const files = new Map([["/", ["text/html", page(program)]], [
    "/client.js",
    ["text/javascript", await client!.text()],
  ]]);
  const api = fetchHandler(carillon, { path: "/data", hosts: [], authorize: () => true });
  const serve = async (incoming: IncomingMessage, outgoing: ServerResponse): Promise<void> => {
    const [type, text] = files.get(incoming.url!) ?? [];
    if (type !== undefined) return void outgoing.setHeader("content-type", type).end(text);
    const body = await new Response(incoming as unknown as ReadableStream<Uint8Array>).bytes();
    const request = new Request(`http://${incoming.headers.host}${incoming.url}`, {
      method: incoming.method!,
      headers: Object.entries(incoming.headers) as [string, string][],
      ...(body.byteLength === 0 ? {} : { body }),
    });
    const lost = broken(request);
    const answer = await api(request);
    if (lost) return void incoming.socket.destroy();
    outgoing.writeHead(answer.status, Object.fromEntries(answer.headers)).end(await answer.bytes());
  };
  const server = createServer((incoming, outgoing) => void serve(incoming, outgoing));
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  try {
    await using tab = await Page.open(`http://127.0.0.1:${(server.address() as AddressInfo).port}/`);
    return await until("the page has a result", () => tab.value<unknown>("globalThis.answer"));
  } finally {
    server.closeAllConnections();
    server.close();
  }
}

inChromium("a page writes, compares and reads", async () => {
  await using carillon = await open();
  const program = `
    const put = await carillon.kv.put("user/ada", { cbor: { name: "Ada" } }, { ifVersion: null });
    const late = await carillon.kv.put("user/ada", "too late", { ifVersion: null });
    const { name } = (await carillon.kv.get("user/ada")).cbor();
    await carillon.log("audit").create();
    await carillon.log("audit").append("from a page");
    const { records } = await carillon.log("audit").read({ from: 0 });
    const gone = await carillon.kv.delete("user/ada");
    return [put.ok, late.ok, late.current.version === put.version, name, records[0].text(), gone.existed];`;
  expect(await visit(carillon, program)).toEqual([true, false, true, "Ada", "from a page", true]);
}, 60_000);

inChromium("a write that the browser retries automatically is applied once", async () => {
  await using carillon = await open();
  await carillon.log("audit").create();
  const sent: string[] = [];
  const program = `
    const append = await carillon.log("audit").append("once");
    return [append.ok, append.first, append.replayed];`;
  // The node carries out the first request, but the connection breaks before the response.
  const answer = await visit(carillon, program, ({ method, headers }) => {
    if (method === "POST") sent.push(headers.get("idempotency-key")!);
    return sent.length === 1;
  });
  expect(answer).toEqual([true, 0, true]);
  expect(sent).toEqual([sent[0]!, sent[0]!]);
  expect((await carillon.log("audit").read({ from: 0 })).records.map((record) => record.text())).toEqual([
    "once",
  ]);
}, 60_000);
