/**
 * `?node=NAME` addresses one node, so a client that reaches one node can query all of them. The request is forwarded once,
 * over the link, and never to another node. At the named node it is an ordinary request, whose token is checked again.
 */
import { CarillonError, unknownAdvice } from "../../../core/errors.ts";
import { errorFrom } from "../../../core/reasons.ts";
import { badRequest, quote } from "../../formats/problems.ts";
import { neverSent, reasonOf } from "../../requests/failure.ts";
import { forNextHop, hopHeader, restrictedHeader } from "../../requests/next_hop.ts";
import type { Outgoing } from "../../requests/send.ts";
import { didYouMean } from "../../util/suggest.ts";
import type { Timers } from "../../util/timer.ts";
import { readBody } from "./body.ts";
import type { ServerContext } from "./context.ts";
import { leftMs } from "./deadline.ts";
import { bearerToken } from "./guard.ts";
import { largeBytes, noRoomFor } from "./large_responses.ts";
import type { HttpLimits } from "./limits.ts";
import { duration, without } from "./params.ts";
import { problemReply, type Reply } from "./reply.ts";
import { admittedOf, waitSignal } from "./sessions.ts";
import { streamFor, streamReply } from "./streams/streams.ts";

const timeoutHeader = "carillon-timeout";
/** The timestamp at which a write was forwarded, and that at which it arrived if it seemed late. A resend has both. */
const sentHeader = "carillon-sent";
const arrivedHeader = "carillon-arrived";
/** The allowance for the difference of the two nodes' clocks. */
const skewMs = 250;
/** How long the named node gets to report a timeout or a revocation itself, with an error that the client can read. */
const graceMs = 1_000;
/** The named node also detects a stalled client, and tells it where to resume. So this node waits longer, by this factor. */
const stallFactor = 2;
/** These are about the named node's own connection. */
const ownHeaders = [
  arrivedHeader,
  "connection",
  "keep-alive",
  "transfer-encoding",
  "content-encoding",
  "carillon-draining",
];

/** The response of the node `name`. Throws `unreachable` if there is none. */
export async function forwardToNode(
  server: ServerContext,
  request: Request,
  name: string,
): Promise<Reply> {
  const { access, access: { nodeName, nodes }, limits } = server;
  const node = nodes.find((node) => node.name === name);
  if (node === undefined) {
    throw unknownNode(
      name,
      nodes.length === 0 ? [nodeName] : nodes.map(({ name }) => name),
    );
  }
  const from = request.headers.get(hopHeader);
  if (from !== null) return loop(from, nodeName, name);
  const writes = request.method !== "GET" && request.method !== "HEAD";
  const lost = (cause: unknown): never => {
    throw noResponse(node, writes && !neverSent(cause), cause);
  };
  const marks = {
    [hopHeader]: nodeName,
    ...!access.isRoot(bearerToken(request)) && { [restrictedHeader]: "true" },
  };
  const response = await sendOnce(
    access.clock,
    limits,
    request,
    async (path, outgoing) => {
      const send = (sent: number | undefined, arrived?: string): Promise<Response> => {
        const headers = {
          ...outgoing.headers,
          ...marks,
          ...sent !== undefined && { [sentHeader]: `${sent}` },
          ...arrived !== undefined && { [arrivedHeader]: arrived },
        };
        return access.sendToNode(node.id, path, { ...outgoing, headers }).catch(lost);
      };
      const sentMs = access.clock.mono();
      const first = await send(writes ? access.stamp() : undefined);
      const arrived = first.headers.get(arrivedHeader);
      if (arrived === null || outgoing.signal?.aborted) return first;
      // The two clocks may differ. So it is dated again, by the named node's clock.
      first.body?.cancel().catch(() => {});
      return await send(Number(arrived) - Math.ceil((access.clock.mono() - sentMs) * 1_000), arrived);
    },
  );
  if (writes && response.ok) admittedOf(request)!.effects.add();
  return await forwarded(server, request, response, lost);
}

/**
 * At the named node, counts the time that a write was on its way towards its timeout. Only this node's clock can measure
 * that, so a write that seems late by another's is refused, and comes again.
 */
export function countTransit({ access, limits }: ServerContext, request: Request): Reply | undefined {
  const sent = request.headers.get(sentHeader);
  if (sent === null) return;
  const [admitted, stamp] = [admittedOf(request), access.stamp()];
  if (admitted === undefined || stamp === undefined) return;
  const transitMs = (stamp - Number(sent)) / 1_000 - admitted.ageMs() - skewMs;
  if (!(transitMs > 0)) return;
  const timeoutMs = timeoutIn(request.headers, limits) ?? limits.timeoutMs;
  if (request.headers.has(arrivedHeader) && transitMs < timeoutMs) {
    return void (admitted.transitMs = transitMs);
  }
  const message = "Cannot serve this request: it was too long on the way from another node";
  return problemReply(new CarillonError("timeout", message, { retryable: true }), {
    [arrivedHeader]: `${stamp}`,
  });
}

/** Passes a request on, with what is left of its timeout. That lasts until the headers arrive: a stream has no time limit. */
export async function sendOnce(
  clock: Timers,
  limits: HttpLimits,
  request: Request,
  send: (path: string, outgoing: Outgoing) => Promise<Response>,
): Promise<Response> {
  const { method, url } = request;
  const { timeoutMs, waitMs } = timeOf(limits, request);
  const admitted = admittedOf(request);
  // The body has to arrive within this time too.
  if (timeoutMs !== null) admitted?.setDeadline(timeoutMs);
  const content = method !== "GET" && method !== "HEAD" &&
    { body: await readBody(request, limits.batchBodyBytesMax) as Uint8Array<ArrayBuffer> };
  const forMs = leftMs(request, timeoutMs ?? limits.timeoutMs);
  const headers = forNextHop(request.headers);
  // `Origin` is compared with `Host`, which differs at the next node, so only the first node can check it.
  headers.delete("origin");
  headers.set("accept-encoding", "identity");
  headers.set(timeoutHeader, `${forMs}ms`);
  // `timeout=` would take precedence over the header.
  const path = without("timeout", url.slice(url.indexOf("/", url.indexOf("://") + 3)));
  if (waitMs > 0) admitted?.linger();
  const signal = waitMs > 0 ? waitSignal(request) : request.signal;
  const stop = new AbortController();
  if (signal.aborted) stop.abort();
  signal.addEventListener("abort", () => stop.abort(), { once: true });
  const withinMs = forMs + waitMs + graceMs;
  const cancel = clock.after(
    withinMs,
    () => stop.abort(new Error(`it has not responded within ${withinMs} ms`)),
  );
  try {
    return await send(path, {
      method,
      headers: Object.fromEntries(headers),
      ...content,
      signal: stop.signal,
    });
  } finally {
    cancel();
  }
}

/** Throws `bad-request`: the next node does not receive the parameter `timeout`, so it cannot validate it. */
function timeOf(limits: HttpLimits, { url, headers }: Request): { timeoutMs: number | null; waitMs: number } {
  const { searchParams } = new URL(url);
  const [timeout, wait] = [searchParams.get("timeout"), searchParams.get("wait")];
  return {
    timeoutMs: timeout === null
      ? timeoutIn(headers, limits)
      : duration(timeout, "timeout", 1, limits.timeoutMsMax),
    waitMs: wait === null ? 0 : duration(wait, "wait", 0, limits.waitMsMax),
  };
}

/** Not every route uses this header, so an invalid value is not an error here. */
function timeoutIn(headers: Headers, limits: HttpLimits): number | null {
  const text = headers.get(timeoutHeader);
  try {
    return text === null ? null : duration(text, timeoutHeader, 1, limits.timeoutMsMax);
  } catch {
    return null;
  }
}

/** The response as one of this node, so that its limits for large responses and for streams apply. */
async function forwarded(
  server: ServerContext,
  request: Request,
  response: Response,
  lost: (cause: unknown) => never,
): Promise<Reply> {
  const { access, responses } = server;
  const { status, body } = response;
  const headers = Object.fromEntries([...response.headers].filter(([name]) => !ownHeaders.includes(name)));
  const { "carillon-via": via, "carillon-position": position, "content-length": length } = headers;
  headers["carillon-via"] = via === undefined ? access.nodeName : `${access.nodeName}, ${via}`;
  const head = { status, headers, ...position !== undefined && { position } };
  if (body === null || request.method === "HEAD") return head;
  if (length === undefined && status === 200) {
    return { ...await forwardedStream(server, request, body, headers, lost), ...head };
  }
  const bytes = Number(length ?? 0);
  if (bytes >= largeBytes && request.method === "GET" && !responses.hasRoom(bytes)) {
    body.cancel().catch(() => {});
    throw access.admission.refuse(noRoomFor(bytes));
  }
  const read = response.arrayBuffer().catch(lost);
  return {
    ...head,
    body: new Uint8Array(await (bytes >= largeBytes ? responses.receive(bytes, read) : read)),
  };
}

async function forwardedStream(
  server: ServerContext,
  request: Request,
  body: ReadableStream<Uint8Array>,
  headers: Record<string, string>,
  lost: (cause: unknown) => never,
): Promise<Reply> {
  const { clock, stallMs, admitted, onRevoked, ...options } = streamFor(server, request);
  const reader = body.getReader();
  const read = (): ReturnType<typeof reader.read> => reader.read().catch(lost);
  let cancelCut = (): void => {};
  admitted!.onLeave(() => {
    reader.cancel().catch(() => {});
    cancelCut();
  });
  return await streamReply({
    ...options,
    clock,
    headers,
    format: { type: headers["content-type"]!, heartbeat: null },
    stallMs: stallMs * stallFactor,
    // The results of a batch are not refused: its writes have been sent.
    admitted: request.method === "GET" ? admitted : undefined,
    onRevoked: (end) => onRevoked!((reason) => cancelCut = clock.after(graceMs, () => end(reason))),
    async *open() {
      for (let next = await read(); !next.done; next = await read()) yield next.value;
    },
  });
}

function unknownNode(name: string, names: readonly string[]): CarillonError {
  const hint = didYouMean(name.slice(0, 64), names);
  return badRequest(`Cannot forward to node ${quote(name)}: this cluster has ${names.join(", ")}${hint}`, {
    parameter: "node",
    nodes: names,
  });
}

function loop(from: string, self: string, name: string): Reply {
  const error = new CarillonError(
    "unreachable",
    `Cannot serve this request: node ${from} sent this to node ${self}, but it is for node ${name}; ` +
      "compare their configurations",
  );
  return problemReply(error, {}, { status: 508, title: "Loop between nodes" });
}

function noResponse(
  { name, http }: { readonly name: string; readonly http: string },
  mayBeApplied: boolean,
  cause: unknown,
): CarillonError {
  const advice = mayBeApplied ? unknownAdvice : "nothing was done, so retry later, or use another node";
  return errorFrom("unreachable", {
    action: `get a response from node ${name}`,
    text: reasonOf(cause),
    remark: `; ${advice}`,
  }, {
    outcome: mayBeApplied ? "unknown" : "none",
    retryable: true,
    facts: { node: name, url: http },
    cause,
  });
}
