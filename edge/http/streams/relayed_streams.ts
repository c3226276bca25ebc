/**
 * Streams relayed from another node. They cost as much as this node's own: a slot among the open streams, and memory
 * for unread data. So they count as streams until they end, and a client that does not read is cut off.
 */
import { pathOf } from "../../formats/path.ts";
import type { ServerContext } from "../context.ts";
import { admittedOf, sessionOf } from "../sessions.ts";

/**
 * The serving node also detects a stalled client, and ends the stream with the position to resume from. This node waits
 * longer, by this factor, so that the client can still read that.
 */
const stallFactor = 2;

/** The serving node usually ends a revoked stream itself, with an error that the client can read. It gets this long. */
const revocationGraceMs = 1_000;

/**
 * Whether another node's response is a stream. All others have a length, another status, or no body. Older nodes on Bun
 * send large responses without a length; those count as streams until they have been read.
 */
export function isStream({ method }: Request, { status, headers }: Response): boolean {
  return method === "GET" && status === 200 && !headers.has("content-length");
}

/** The same response as a stream of this node. Throws `overloaded` if there are too many. */
export function relayStream(server: ServerContext, request: Request, response: Response): Response {
  const { body, status, headers } = response;
  const admitted = admittedOf(request);
  try {
    admitted?.linger();
  } catch (error) {
    body?.cancel().catch(() => {});
    throw error;
  }
  const watched = watchedBody(server, body ?? new Blob().stream(), {
    signal: request.signal,
    stallMs: server.limits.stallMs * stallFactor,
    onCut: () => server.options.onCut?.(pathOf(request.url)),
    onEnd: () => admitted?.leave(),
    onRevoked: (revoked) => sessionOf(request)?.onRevoked(revoked),
  });
  return new Response(watched, { status, headers });
}

interface Watch {
  /** Aborted when the client disconnects. */
  readonly signal: AbortSignal;
  readonly stallMs: number;
  /** Called when the client is cut off, before `onEnd`. */
  readonly onCut: () => void;
  /** May be called more than once. */
  readonly onEnd: () => void;
  readonly onRevoked: (revoked: () => void) => (() => void) | undefined;
}

function watchedBody(
  { readers }: ServerContext,
  body: ReadableStream<Uint8Array>,
  { signal, stallMs, onCut, onEnd, onRevoked }: Watch,
): ReadableStream<Uint8Array> {
  const source = body.getReader();
  const highWaterMark = readers.queueShare();
  let controller!: ReadableStreamDefaultController<Uint8Array>;
  const drop = (): void => {
    onCut();
    leave();
    controller.error(new Error("Cannot relay this stream: its client does not read"));
  };
  const client = {
    stalledSince: Infinity,
    stallMs,
    queued: () => highWaterMark - (controller.desiredSize ?? 0),
    cut: drop,
    drop,
  };
  const unwatch = readers.watchOver(client);
  let cutOff: ReturnType<typeof setTimeout> | undefined;
  const unsubscribe = onRevoked(() => {
    cutOff = setTimeout(() => {
      leave();
      controller.error(new Error("Cannot relay this stream: its token is no longer valid"));
    }, revocationGraceMs);
  });
  const end = (): void => {
    unwatch();
    unsubscribe?.();
    clearTimeout(cutOff);
    signal.removeEventListener("abort", leave);
    onEnd();
  };
  function leave(): void {
    end();
    source.cancel().catch(() => {});
  }
  signal.addEventListener("abort", leave);
  return new ReadableStream<Uint8Array>({
    start(given): void {
      controller = given;
      if (signal.aborted) leave();
    },
    async pull(): Promise<void> {
      client.stalledSince = Infinity;
      try {
        const { done, value } = await source.read();
        if (done) {
          end();
          return controller.close();
        }
        controller.enqueue(value);
        if ((controller.desiredSize ?? 0) <= 0) client.stalledSince = performance.now();
      } catch (error) {
        end();
        controller.error(error);
      }
    },
    cancel: leave,
  }, new ByteLengthQueuingStrategy({ highWaterMark }));
}
