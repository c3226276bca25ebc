/**
 * Streaming responses. Items are produced as fast as the client reads them, with heartbeats while the source is idle. A
 * stream ends when its source ends, or when the client disconnects or stalls; all its resources are then released.
 */
import { CarillonError } from "../../../../core/errors.ts";
import type { Trail } from "../../../../services/call/peers/trail.ts";
import type { Admitted } from "../../../access/admission.ts";
import { pathOf } from "../../../formats/path.ts";
import { asCarillonError, badRequest, problemDocument } from "../../../formats/problems.ts";
import { every, sleep, type Timers } from "../../../util/timer.ts";
import type { ServerContext } from "../context.ts";
import { type Format, heartbeatOf, lastEventId, mediaTypeOf, streamItem } from "../negotiate.ts";
import type { Reply } from "../reply.ts";
import type { RouteCall } from "../route.ts";
import { sessionOf } from "../sessions.ts";
import { chunkBytes, type Readers } from "./readers.ts";
import type { TimeSlices } from "./time_slices.ts";

/** Encoded items, one or several in each piece. */
type Pieces = AsyncIterator<Uint8Array>;

const utf8 = new TextEncoder();

/** How long the response waits for the first item. A stream that fails within this time gets a status. */
const firstItemMs = 5;

/** The format of another protocol. It has no item for an error, so the stream just ends. */
interface Framing {
  readonly type: string;
  /** Null for forwarded bytes, whose pieces may end anywhere in an item. An error then breaks the connection. */
  readonly heartbeat: Uint8Array | null;
}

/** What all streams of a node share. */
export interface StreamPacing {
  readonly clock: Timers;
  readonly readers: Readers;
  readonly slices: TimeSlices;
}

export interface StreamOptions extends StreamPacing {
  readonly format: Format | Framing;
  readonly heartbeatMs: number;
  /** A client is cut off when it has read nothing for this long although data was waiting. */
  readonly stallMs: number;
  /** The request's signal, which is aborted when the client disconnects. */
  readonly signal: AbortSignal;
  /** The request, which now counts as a stream. */
  readonly admitted?: Admitted | undefined;
  /** Produces the pieces. The signal is aborted when the stream ends, for any reason. */
  readonly open: (signal: AbortSignal) => AsyncIterable<Uint8Array>;
  /**
   * The query parameters with which a new request continues after the last item that was sent; undefined
   * if it has to begin again.
   */
  readonly resume?: () => Readonly<Record<string, string | number>> | undefined;
  /** Called when the client is cut off because it does not read. */
  readonly onCut?: () => void;
  /** Called with an unexpected error, of which the client only sees the code. */
  readonly onError?: (error: unknown) => void;
  /** Calls `revoked` when the client's token is removed. Returns a function that unsubscribes. */
  readonly onRevoked?: (revoked: (reason: CarillonError) => void) => () => void;
  readonly headers?: Record<string, string>;
  /** The response waits for this, unless an item or an error comes first. */
  readonly opened?: Promise<void>;
  /** The response also waits while another node opens the stream, so that its errors get a status too. */
  readonly trail?: Trail | undefined;
  /** Read once the stream is open. */
  readonly position?: string | undefined;
  /**
   * The id that a server-sent stream begins with, called once the stream is open. A browser that loses the connection
   * before the first event resumes after this id. Null if the URL specifies where to begin.
   */
  readonly initialId?: () => string | null;
  /** For HEAD: only the headers, without opening the stream. */
  readonly headOnly: boolean;
}

/** The options that are the same for every stream. */
export function streamFor(
  server: ServerContext,
  request: Request,
): Pick<
  StreamOptions,
  | keyof StreamPacing
  | "heartbeatMs"
  | "stallMs"
  | "signal"
  | "admitted"
  | "trail"
  | "headOnly"
  | "onCut"
  | "onError"
  | "onRevoked"
> {
  const { heartbeatMs, stallMs } = server.limits;
  const session = sessionOf(request);
  return {
    clock: server.access.clock,
    readers: server.readers,
    slices: server.slices,
    heartbeatMs,
    stallMs,
    signal: request.signal,
    admitted: session?.admitted,
    trail: session?.trail,
    headOnly: request.method === "HEAD",
    onCut: () => server.options.onCut?.(pathOf(request.url)),
    onError: (error) => server.options.report?.(error, `${request.method} ${pathOf(request.url)}`),
    ...(session === undefined ? {} : { onRevoked: (revoked) => session.onRevoked(revoked) }),
  };
}

/** The id after which a stream begins, if any. `check` throws for an invalid one, and is told where it was given. */
export function resumedAfter(
  { request, query, format }: RouteCall,
  check: (id: string, name: string) => unknown,
): string | undefined {
  const seen = lastEventId(request, format);
  const after = seen ?? query.get("after");
  if (after !== undefined) check(after, seen === null ? "after" : "Last-Event-ID");
  return after;
}

/** Throws `bad-request` for `?follow` with a page. Server-sent events always follow. */
export function follows({ format, streams, given }: RouteCall<{ readonly follow?: true }>): boolean {
  if (given.follow === undefined || streams) return given.follow ?? format === "sse";
  throw badRequest(
    'Cannot use "follow" with a page: ask for application/x-ndjson, application/cbor-seq or text/event-stream',
    { parameter: "follow" },
  );
}

/** An error before the first item is thrown, so that the client gets a status. A later error becomes the last item. */
export async function streamReply(options: StreamOptions): Promise<Reply> {
  const { clock, slices, format, headers = {} } = options;
  headers["content-type"] = typeof format === "string" ? mediaTypeOf(format) : format.type;
  // nginx would otherwise send nothing until its buffer is full.
  headers["x-accel-buffering"] = "no";
  if (options.headOnly) return { status: 200, headers, ...positionOf(options) };
  options.admitted?.linger();
  const room = options.admitted && options.readers.room(chunkBytes);
  if (room) await room;
  const waits = slices.next();
  if (waits !== null) await waits;
  const ending = new AbortController();
  const pieces = options.open(ending.signal)[Symbol.asyncIterator]();
  const first = pieces.next();
  // If it fails before anything waits for it, the runtime would report an unhandled rejection.
  first.catch(() => {});
  let cancelTimer!: () => void;
  const waited = new Promise<void>((resolve) => cancelTimer = clock.after(firstItemMs, resolve));
  let late = false;
  try {
    const quiet = (options.opened?.then(() => waited) ?? waited)
      .then(() => options.trail?.opening?.then(() => sleep(clock, firstItemMs)));
    late = await Promise.race([first, quiet]) === undefined;
  } catch (error) {
    ending.abort();
    throw error;
  } finally {
    cancelTimer();
    slices.end();
  }
  const id = format === "sse" ? options.initialId?.() ?? null : null;
  // Runtimes send the headers together with the first bytes, so something has to be sent immediately.
  const opening = id !== null ? utf8.encode(`id: ${id}\n\n`) : late ? heartbeatIn(format) : null;
  return {
    status: 200,
    headers,
    ...positionOf(options),
    body: (ended) => bodyOf(options, pieces, first, ending, opening, ended),
  };
}

function heartbeatIn(format: Format | Framing): Uint8Array | null {
  return typeof format === "string" ? heartbeatOf(format) : format.heartbeat;
}

function positionOf({ position }: StreamOptions): { readonly position?: string } {
  return position === undefined ? {} : { position };
}

function bodyOf(
  options: StreamOptions,
  pieces: Pieces,
  first: Promise<IteratorResult<Uint8Array>>,
  ending: AbortController,
  opening: Uint8Array | null,
  ended: () => void,
): ReadableStream<Uint8Array> {
  const { clock, readers, slices, format, heartbeatMs, stallMs, signal, resume, onCut, onRevoked } = options;
  const heartbeat = heartbeatIn(format);
  const highWaterMark = readers.queueShare();
  let controller!: ReadableStreamDefaultController<Uint8Array>;
  let stopBeat = (): void => {};
  let forget = (): void => {};
  let unwatch = (): void => {};
  /** Whether no item has been sent since the last heartbeat. */
  let quiet = true;
  /** Null while the stream is open. Once it is closed: the bytes that were unread at the last poll. */
  let rest: number | null = null;
  let next: Promise<IteratorResult<Uint8Array>> | null = first;
  /** The part of a large piece that has not been queued yet. */
  let unsent: Uint8Array | null = null;
  /** The size of the last piece. The next one is likely to be similar. */
  let pieceBytes = 0;

  const reader = {
    stalledSince: Infinity,
    stallMs,
    queued(): number {
      const room = controller.desiredSize ?? 0;
      const bytes = highWaterMark - room + (unsent?.byteLength ?? 0);
      if (rest === null) return bytes;
      // `desiredSize` is 0 once a closed stream has been read to its end.
      if (room === 0) leave();
      // `pull` is not called after the end, so this is the only way to see that the client reads.
      if (bytes !== rest) reader.stalledSince = clock.mono();
      rest = bytes;
      return room === 0 ? 0 : bytes;
    },
    cut(): void {
      if (rest !== null) return;
      onCut?.();
      endWith(stalled(stallMs, resume?.()));
    },
    drop(): void {
      if (rest === null) onCut?.();
      leave();
      controller.error(
        new Error("Cannot continue this stream: its client does not read, and others need the room"),
      );
    },
  };

  /** Stops producing items. The client can still read what is queued. */
  function end(): void {
    stopBeat();
    forget();
    ended();
    if (ending.signal.aborted) return;
    ending.abort();
    // The signal ends a generator that is waiting. One that is about to yield needs return().
    pieces.return?.().catch(() => {});
  }

  /** The client has disconnected, or has read everything. */
  function leave(): void {
    end();
    unsent = null;
    unwatch();
    signal.removeEventListener("abort", leave);
  }

  function add(bytes: Uint8Array): void {
    controller.enqueue(bytes);
    if ((controller.desiredSize ?? 0) <= 0) reader.stalledSince = clock.mono();
  }

  function addChunkOf(piece: Uint8Array): void {
    const chunk = new Uint8Array(piece.subarray(0, chunkBytes));
    add(chunk);
    readers.note(-chunk.byteLength);
    unsent = piece.byteLength > chunkBytes ? piece.subarray(chunkBytes) : null;
  }

  function close(): void {
    end();
    controller.close();
    rest = 0;
  }

  /** Adds the reason as the last item. The client sees it after everything that is queued. */
  function endWith(reason: CarillonError): void {
    if (heartbeat === null) {
      leave();
      return controller.error(reason);
    }
    end();
    while (unsent !== null) addChunkOf(unsent);
    if (typeof format === "string") {
      controller.enqueue(streamItem(format, problemDocument(reason), "problem", null));
    }
    close();
  }

  return new ReadableStream<Uint8Array>({
    start(given): void {
      controller = given;
      if (opening !== null) controller.enqueue(opening);
      stopBeat = every(clock, heartbeatMs, () => {
        if (heartbeat !== null && quiet && unsent === null && (controller.desiredSize ?? 0) > 0) {
          add(heartbeat);
        }
        quiet = true;
      });
      unwatch = readers.watchOver(reader);
      signal.addEventListener("abort", leave);
      if (signal.aborted) return leave();
      forget = onRevoked?.(endWith) ?? forget;
    },
    async pull(): Promise<void> {
      reader.stalledSince = Infinity;
      try {
        const room = unsent === null && pieceBytes > chunkBytes ? readers.room(pieceBytes) : null;
        if (room !== null) await room;
        const waits = slices.next();
        if (waits !== null) await waits;
        if (unsent !== null) {
          addChunkOf(unsent);
          return slices.end();
        }
        const { done, value } = await (next ?? pieces.next());
        next = null;
        quiet = false;
        slices.end();
        if (done) return close();
        pieceBytes = value.byteLength;
        if (pieceBytes <= chunkBytes) return add(value);
        readers.note(pieceBytes);
        addChunkOf(value);
      } catch (thrown) {
        // The status has been sent, so the error becomes the last item, unless the client has disconnected.
        if (ending.signal.aborted) return closeQuietly(controller);
        if (!(thrown instanceof CarillonError)) options.onError?.(thrown);
        endWith(asCarillonError(thrown, false));
      }
    },
    cancel: leave,
  }, new ByteLengthQueuingStrategy({ highWaterMark }));
}

function stalled(
  stallMs: number,
  resume: Readonly<Record<string, string | number>> | undefined,
): CarillonError {
  const onward = resume === undefined ? "begin again" : "continue with the parameters in `resume`";
  return new CarillonError(
    "slow-reader",
    `Cannot continue this stream: its client has read nothing for ${stallMs / 1_000} s; ${onward}`,
    { retryable: true, ...(resume === undefined ? {} : { facts: { resume } }) },
  );
}

/** Closing a stream that the client has cancelled throws, because it is closed already. */
function closeQuietly(controller: ReadableStreamDefaultController<Uint8Array>): void {
  try {
    controller.close();
  } catch {
    // Already closed.
  }
}
