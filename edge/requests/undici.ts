/**
 * The HTTP client on Node. With undici's connection pool, a request costs a tenth as much as with the global `fetch`,
 * which also reports some complete responses as broken connections. The package has only `Agent` and its `request`
 * (tools/package.ts).
 */
import { Agent, type Dispatcher } from "undici";
import { type HttpClient, isLongLived, type Outgoing } from "./send.ts";

/** Until a request has a connection, none of it has been sent. */
interface Progress {
  connected: boolean;
}

/** Records in each request's `opaque` when it gets a connection. */
class NotingAgent extends Agent {
  override dispatch(options: Agent.DispatchOptions, handler: Dispatcher.DispatchHandler): boolean {
    const { opaque } = options as Dispatcher.RequestOptions<Progress>;
    const begin = handler.onConnect!.bind(handler);
    handler.onConnect = (...given) => {
      opaque!.connected = true;
      begin(...given);
    };
    return super.dispatch(options, handler);
  }
}

/** `connections`: at most this many to each node. */
function newAgent(connections: number | null, ca: string | undefined): Agent {
  const connect = { timeout: 5_000, ...ca && { ca } };
  // Callers have their own timeouts, and a stream may be idle for long.
  return new NotingAgent({ bodyTimeout: 0, headersTimeout: 0, connections, connect });
}

export function newUndiciClient(ca?: string): HttpClient {
  // Short requests share a bounded pool. It has room for a client's calls in flight, so none waits behind one that hangs.
  const short = newAgent(1_024, ca);
  // A stream occupies its connection, so a limit would block later requests. Admission control bounds what a node
  // forwards.
  const longLived = newAgent(null, ca);
  const ask = async (
    dispatcher: Agent,
    url: string,
    { method, headers, body, signal }: Outgoing,
  ): Promise<Dispatcher.ResponseData<Progress>> => {
    const progress: Progress = { connected: false };
    const { origin, pathname, search } = new URL(url);
    const asked = dispatcher.request({
      origin,
      path: pathname + search,
      method: method as "GET",
      headers,
      signal,
      body: body ?? null,
      opaque: progress,
    });
    const answer = await endedWhileWaiting(asked, progress, signal);
    // An aborted request emits an error even if the body is not read, and an unhandled one ends the process.
    answer.body.on("error", () => {});
    return answer;
  };
  return {
    async send(url, outgoing) {
      const agent = isLongLived(url, outgoing) ? longLived : short;
      const { statusCode, headers, body } = await ask(agent, url, outgoing);
      return {
        status: statusCode,
        header: (name) => {
          const value = headers[name.toLowerCase()];
          return value === undefined ? null : Array.isArray(value) ? value.join(", ") : value;
        },
        bytes: async () => new Uint8Array(await body.arrayBuffer()),
        chunks: () => body as AsyncIterable<Uint8Array>,
        discard: async () => {
          body.destroy();
          await Promise.resolve();
        },
      };
    },
    async pass(url, outgoing) {
      const { statusCode, headers, body } = await ask(longLived, url, outgoing);
      const pairs = Object.entries(headers).flatMap(([name, value]) =>
        [value ?? []].flat().map((one): [string, string] => [name, one])
      );
      const bodiless = outgoing.method === "HEAD" || [204, 205, 304].includes(statusCode);
      if (bodiless) await body.dump();
      return new Response(bodiless ? null : body.body as unknown as ReadableStream<Uint8Array>, {
        status: statusCode,
        headers: pairs,
      });
    },
    async close() {
      await Promise.all([short.destroy(), longLived.destroy()]);
    },
  };
}

/**
 * undici rejects an aborted request only once it gets a connection, which may never happen. This rejects immediately,
 * with the code that `neverSent` recognizes.
 */
function endedWhileWaiting<T>(asked: Promise<T>, progress: Progress, signal: AbortSignal): Promise<T> {
  return new Promise((resolve, reject) => {
    const end = (): void => {
      if (progress.connected) return;
      reject(
        Object.assign(new Error("it was aborted before a connection was established"), { code: "NOT_SENT" }),
      );
    };
    asked.then(resolve, reject).finally(() => signal.removeEventListener("abort", end));
    signal.addEventListener("abort", end, { once: true });
    if (signal.aborted) end();
  });
}
