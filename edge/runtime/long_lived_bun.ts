/**
 * Long-lived requests on Bun. Its `fetch` allows 256 concurrent requests per process and queues the rest, so
 * that many watches would block every put and lock renewal. node:http has no such limit.
 */
import type { Agent, IncomingMessage } from "node:http";
import type { LongLivedRequests } from "../runtime.ts";

/** By scheme. The global agents would use the environment's proxy if `NODE_USE_ENV_PROXY` is set. */
const agents: { http?: Agent; https?: Agent } = {};
/** Unused connections are closed long before a node or a proxy would do it. */
const idleMs = 5_000;

export const longLived: LongLivedRequests = {
  async send(url, { method, headers, body, signal }, ca): Promise<Response> {
    const scheme = url.startsWith("https:") ? "https" : "http";
    const { request, Agent } = scheme === "https" ? await import("node:https") : await import("node:http");
    const agent = agents[scheme] ??= new Agent({ keepAlive: true, timeout: idleMs });
    const answer = await new Promise<IncomingMessage>((resolve, reject) => {
      request(url, { method, headers, signal, agent, ...ca && { ca } }, resolve).on("error", reject).end(
        body,
      );
    });
    // A reader of the body gets the error. Without a reader, it must not crash the process.
    answer.on("error", () => {});
    const status = answer.statusCode!;
    const pairs = Object.entries(answer.headers).map((
      [name, value],
    ): [string, string] => [name, String(value)]);
    const isBodiless = method === "HEAD" || [204, 205, 304].includes(status);
    if (isBodiless) answer.resume();
    return new Response(isBodiless ? null : streamOf(answer), { status, headers: pairs });
  },
};

function streamOf(answer: IncomingMessage): ReadableStream<Uint8Array> {
  const chunks: AsyncIterator<Uint8Array> = answer[Symbol.asyncIterator]();
  return new ReadableStream({
    async pull(controller) {
      const { done, value } = await chunks.next();
      if (done) controller.close();
      else controller.enqueue(value);
    },
    cancel: () => void answer.destroy(),
  }, { highWaterMark: 0 });
}
