/**
 * The HTTP client on Node. With undici's connection pool, a request costs a fraction of one with the global `fetch`,
 * which also reports some complete responses as broken connections. The package has only `Agent` (tools/package.ts).
 */
import { Agent } from "undici";
import { Dispatched, type Received } from "./dispatched.ts";
import { newLightController } from "./light_signal.ts";
import { type HttpClient, isLongLived, type Outgoing } from "./send.ts";

export function newUndiciClient(ca?: string): HttpClient {
  // Short requests share a bounded pool. It has room for a client's calls in flight, so none waits behind one that hangs.
  const short = newAgent(1_024, ca);
  // A stream occupies its connection, so a limit would block later requests. Admission control bounds what a node
  // forwards.
  const longLived = newAgent(null, ca);
  return {
    send: (url, outgoing) => dispatch(isLongLived(url, outgoing) ? longLived : short, url, outgoing),
    async pass(url, outgoing) {
      const answer = await dispatch(longLived, url, outgoing);
      const isBodiless = outgoing.method === "HEAD" || [204, 205, 304].includes(answer.status);
      return new Response(isBodiless ? null : streamOf(answer), {
        status: answer.status,
        headers: answer.headers(),
      });
    },
    newController: newLightController,
    async close() {
      await Promise.all([short.destroy(), longLived.destroy()]);
    },
  };
}

/** `connections`: at most this many to each node. */
function newAgent(connections: number | null, ca: string | undefined): Agent {
  const connect = { timeout: 5_000, ...ca && { ca } };
  // Callers have their own timeouts, and a stream may be idle for long. The client tries HTTP/2 by itself (http2.ts).
  return new Agent({ allowH2: false, bodyTimeout: 0, headersTimeout: 0, connections, connect });
}

function dispatch(agent: Agent, url: string, { method, headers, body, signal }: Outgoing): Promise<Received> {
  return new Promise((resolve, reject) => {
    const { origin, path } = partsOf(url);
    const handler = new Dispatched(signal, resolve, reject);
    if (!signal.aborted) agent.dispatch({ origin, path, method, headers, body: body ?? null }, handler);
  });
}

/** An origin, and a path that parsing would not change. */
const plainUrl = /^(https?:\/\/[\w.:-]+)((?:\/\w[\w%.-]*)+)$/;

function partsOf(url: string): { readonly origin: string; readonly path: string } {
  const plain = plainUrl.exec(url);
  if (plain !== null) return { origin: plain[1]!, path: plain[2]! };
  const { origin, pathname, search } = new URL(url);
  return { origin, path: pathname + search };
}

function streamOf(answer: Received): ReadableStream<Uint8Array> {
  const chunks = answer.chunks()[Symbol.asyncIterator]();
  return new ReadableStream({
    type: "bytes",
    async pull(controller): Promise<void> {
      const { done, value } = await chunks.next();
      // The stream takes the whole buffer, which other chunks may share.
      if (!done) return controller.enqueue(new Uint8Array(value));
      controller.close();
      controller.byobRequest?.respond(0);
    },
    cancel: answer.discard,
  });
}
