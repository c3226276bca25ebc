/** The HTTP client that sends requests to nodes: open streams do not block other requests. */
import { newHttpClient } from "../../edge/requests/http_client.ts";
import { isFetchWrapped } from "../../edge/requests/platform.ts";
import type { HttpClient, Outgoing } from "../../edge/requests/send.ts";
import type { Runtime } from "../../edge/runtime.ts";
import { until } from "../harness/until.ts";
import { equal, test } from "./check.ts";

/** Both ways to send a request. They resolve when the headers arrive, to a function that reads the body. */
const ways: Readonly<
  Record<string, (httpClient: HttpClient, url: string, outgoing: Outgoing) => Promise<Rest>>
> = {
  "passed on": async ({ pass }, url, outgoing) => {
    const response = await pass(url, outgoing);
    return async () => new Uint8Array(await response.arrayBuffer());
  },
  sent: async ({ send }, url, outgoing) => (await send(url, outgoing)).bytes,
};

type Rest = () => Promise<Uint8Array>;

export function httpClients(runtime: Runtime): void {
  // More than Node's pool of connections for short requests has.
  const streams = runtime.name === "node" ? 1_100 : 100;

  test("http clients: the built-in fetch is told from its wrappers", () => {
    const builtIn = globalThis.fetch;
    const named = function fetch(url: string): Promise<Response> {
      return builtIn(url);
    };
    const verdicts = [named, named.bind(null), new Proxy(builtIn, {}), builtIn].map((one) => {
      globalThis.fetch = one as typeof builtIn;
      return isFetchWrapped();
    });
    equal(verdicts, [true, true, true, false]);
  });

  test("http clients: requests that hang do not queue others", async () => {
    const waiting: ((response: Response) => void)[] = [];
    const server = await runtime.serveHttp(
      { host: "127.0.0.1", port: 0 },
      () => new Promise<Response>((resolve) => waiting.push(resolve)),
    );
    const { send, close } = await newHttpClient(() => false);
    try {
      const answers = Array.from(
        { length: 270 },
        () =>
          send(`http://127.0.0.1:${server.port}/`, {
            method: "GET",
            headers: {},
            signal: new AbortController().signal,
          }),
      );
      await until("all have arrived", () => waiting.length === answers.length);
      for (const respond of waiting) respond(new Response("late"));
      for (const answer of answers) await (await answer).bytes();
    } finally {
      await close();
      await server.close();
    }
  });

  for (const [way, ask] of Object.entries(ways)) {
    test(`http clients: a request is ${way} while many streams are open`, async () => {
      const server = await runtime.serveHttp({ host: "127.0.0.1", port: 0 }, ({ url }) =>
        new Response(
          url.includes("/endless")
            ? new ReadableStream({ start: (controller) => controller.enqueue(new Uint8Array(1)) })
            : "answered",
        ));
      const url = `http://127.0.0.1:${server.port}`;
      const httpClient = await newHttpClient(() => false);
      const readers = Array.from({ length: streams }, () => new AbortController());
      // Half of them are streams, and half are long polls.
      const longLived = ({ signal }: AbortController, at: number): Promise<Rest> =>
        at % 2 === 0
          ? ask(httpClient, `${url}/endless`, {
            method: "GET",
            headers: { accept: "text/event-stream" },
            signal,
          })
          : ask(httpClient, `${url}/endless?from=1&wait=60000ms`, { method: "GET", headers: {}, signal });
      try {
        await Promise.all(readers.map(longLived));
        const short = { method: "GET", headers: {}, signal: AbortSignal.timeout(30_000) };
        equal(new TextDecoder().decode(await (await ask(httpClient, `${url}/short`, short))()), "answered");
      } finally {
        for (const reader of readers) reader.abort();
        await httpClient.close();
        await server.close();
      }
    });
  }
}
