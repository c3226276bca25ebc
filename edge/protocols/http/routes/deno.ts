/** /v1/deno/{database}: carries Deno KV Connect. The adapter is loaded with the first request. */
import { AbandonedBody } from "../../../access/admission.ts";
import { reasonOf } from "../../../../core/reasons.ts";
import type { Service } from "../../../access/service.ts";
import { pathOf } from "../../../formats/path.ts";
import { asCarillonError } from "../../../formats/problems.ts";
import { unixMillis } from "../../../runtime.ts";
import { readBody } from "../body.ts";
import type { ServerContext } from "../context.ts";
import { bearerToken } from "../guard.ts";
import type { Reply } from "../reply.ts";
import { streamFor, streamReply } from "../streams/streams.ts";

let adapter: typeof import("../../facades/deno/connect.ts") | undefined;

export function addDenoRoutes(server: ServerContext): void {
  for (const path of ["/v1/deno/{database}", "/v1/deno/{database}/{method}"]) {
    server.add("POST", path, (request, _, session) => serve(server, request, session!.service), {
      returnsData: true,
      watches: true,
    });
  }
}

/** Clients of KV Connect give up at any 4xx, so a request that admission control has refused gets 503 instead of 429. */
export function withDenoStatus(
  request: Request,
  response: Response | Promise<Response>,
): Response | Promise<Response> {
  if (request.method !== "POST" || !pathOf(request.url).startsWith("/v1/deno/")) return response;
  return Promise.resolve(response).then((sent) =>
    sent.status === 429 ? new Response(sent.body, { status: 503, headers: sent.headers }) : sent
  );
}

async function serve(server: ServerContext, request: Request, service: Service): Promise<Reply> {
  const { answer, statusOf } = adapter ??= await import("../../facades/deno/connect.ts");
  const [database, method] = pathOf(request.url).split("/").slice(3) as [string, string?];
  try {
    const body = await readBody(request, server.limits.batchBodyBytesMax);
    const nowMs = unixMillis(server.access.time().time);
    const answered = await answer(server.access, service, {
      database,
      method,
      body,
      nowMs,
      token: bearerToken(request),
    });
    if ("body" in answered) {
      return { status: 200, headers: { "content-type": answered.type }, body: answered.body };
    }
    const options = streamFor(server, request);
    const connection = options.admitted?.arrival?.connection();
    if (connection && server.access.admission.isFull(connection)) {
      const body = await firstOf(answered.open, request.signal);
      return { status: 200, headers: { "content-type": answered.type }, body };
    }
    return await streamReply({ ...options, format: answered, open: answered.open });
  } catch (thrown) {
    if (thrown instanceof AbandonedBody) throw thrown;
    const error = asCarillonError(thrown, method === "atomic_write");
    if (error.code === "internal" || error.code === "corrupt") {
      server.options.report?.(thrown, "POST /v1/deno");
    }
    return {
      status: statusOf(error),
      headers: {
        "content-type": "text/plain; charset=utf-8",
        "carillon-kind": reasonOf(error)?.kind ?? error.code,
      },
      body: error.message,
    };
  }
}

/**
 * A Deno program has one connection to a database, and Bun and Deno limit its streams. A watch beyond that gets the current
 * entries and ends. Its client opens it again after a pause, and skips entries that it has seen (docs/design/calls.md).
 */
async function firstOf(
  open: (signal: AbortSignal) => AsyncIterable<Uint8Array>,
  leaving: AbortSignal,
): Promise<Uint8Array> {
  const stop = new AbortController();
  try {
    for await (const frame of open(AbortSignal.any([leaving, stop.signal]))) return frame;
    return new Uint8Array(0);
  } finally {
    stop.abort();
  }
}
