/**
 * Streaming responses. Items are produced as fast as the client reads them, with heartbeats while the source is idle. A
 * stream ends when its source ends, or when the client disconnects or stalls; all its resources are then released.
 */
import { CarillonError } from "../../../../core/errors.ts";
import type { Trail } from "../../../../services/call/peers/trail.ts";
import { readWithin, setRoom } from "../../../../services/call/memory/stream_room.ts";
import type { Admitted } from "../../../access/admission.ts";
import type { ReaderRoom, Readers } from "../../../access/readers.ts";
import { pathOf } from "../../../formats/path.ts";
import { asCarillonError, badRequest, problemDocument } from "../../../formats/problems.ts";
import { restoreHeader } from "../../../requests/send.ts";
import { every, sleep, type Timers } from "../../../util/timer.ts";
import type { ServerContext } from "../context.ts";
import { type Format, heartbeatOf, lastEventId, mediaTypeOf, streamItem } from "../negotiate.ts";
import type { Reply } from "../reply.ts";
import type { RouteCall } from "../route.ts";
import { sessionOf } from "../sessions.ts";
import type { TimeSlices } from "./time_slices.ts";

/** Encoded items, one or several in each piece. */
type Pieces = AsyncIterator<Uint8Array>;

const utf8 = new TextEncoder();

/** How long the response waits for the first item. A stream that fails within this time gets a status. */
const firstItemMs = 5;
/**
 * A larger piece is sent in copied chunks. Otherwise a client would seem stalled until it has read all of it, and the runtime
 * would keep all of it after the stream has been dropped.
 */
export const wholeBytesMax: number = 16 << 10;

/** The format of another protocol. It has no item for an error, so the stream just ends. */
interface Framing {
  readonly type: string;
  /** Null for forwarded bytes, whose pieces may end anywhere in an item. An error then breaks the connection. */
  readonly heartbeat: Uint8Array | null;
}

/** A way into a stream's queue that needs no promise, for a source whose `next` is pending. */
export interface Outlet {
  /** Queues a piece that other streams get too. Returns false if the piece has to be the result of `next` instead. */
  push(piece: Uint8Array): boolean;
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
  /** The response goes straight to the node's own server. A program that reads one may change or transfer its chunks. */
  readonly isSentByNode?: boolean;
  /** From `firstPage`. */
  readonly room?: ReaderRoom | null;
  /** Produces the pieces. The signal is aborted when the stream ends, for any reason, and identifies its room. */
  readonly open: (signal: AbortSignal, outlet: Outlet) => AsyncIterable<Uint8Array>;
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
  | "isSentByNode"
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
    readers: server.access.admission.readers,
    slices: server.slices,
    heartbeatMs,
    stallMs,
    signal: request.signal,
    admitted: session?.admitted,
    // Bun also reports a connection for a request of the program's own server.
    isSentByNode: server.options.servesPort === true && !!session?.admitted?.arrival?.connection(),
    trail: session?.trail,
    headOnly: request.method === "HEAD",
    onCut: () => server.options.onCut?.(pathOf(request.url)),
    onError: (error) => server.options.report?.(error, `${request.method} ${pathOf(request.url)}`),
    ...(session === undefined ? {} : { onRevoked: (revoked) => session.onRevoked(revoked) }),
  };
}

/**
 * The name of a source that streams may share. Every stream is authorized for all of its source, so no right filters the events. But
 * another node may check a token that this one does not. Null for a restore: whether it reads closed data depends on its rights.
 */
export function sourceName({ request, format }: RouteCall, ...what: readonly unknown[]): string | null {
  if (request.headers.has(restoreHeader)) return null;
  const token = sessionOf(request)?.trail.uncheckedToken;
  return JSON.stringify([format, token, what]);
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

/**
 * Reads the page that precedes a stream's response, once there is room for it. Throws `overloaded` at the call's deadline. The
 * caller passes the room to `streamReply`, or closes it.
 */
export async function firstPage<T>(
  { server: { access: { admission, clock }, limits }, request, format, options }: RouteCall,
  read: () => Promise<T>,
  bytesOf: (page: T) => number,
): Promise<[page: T, room: ReaderRoom | null]> {
  const { readers } = admission;
  let room = null as ReaderRoom | null;
  let ended: Promise<never> | null = null;
  let cancel = (): void => {};
  const reserve = (bytes: number): Promise<void> | null => {
    if (bytes > readers.share) room ??= readers.open(growthIn(format));
    const wait = room?.reserve(bytes) ?? null;
    if (wait === null) return null;
    // It must not keep other requests out.
    sessionOf(request)?.admitted?.linger();
    ended ??= new Promise((_, reject) => {
      const refuse = (): void => reject(admission.refuse("other clients have not read their streams yet"));
      cancel = clock.after(options.timeoutMs ?? limits.timeoutMs, refuse);
      request.signal.addEventListener("abort", refuse, { once: true });
    });
    return Promise.race([wait, ended]);
  };
  try {
    return [await readWithin({ reserve }, read, bytesOf), room];
  } catch (error) {
    room?.close();
    throw error;
  } finally {
    cancel();
  }
}

/** An error before the first item is thrown, so that the client gets a status. A later error becomes the last item. */
export async function streamReply(options: StreamOptions): Promise<Reply> {
  const { clock, slices, format, headers = {} } = options;
  headers["content-type"] = typeof format === "string" ? mediaTypeOf(format) : format.type;
  // nginx would otherwise send nothing until its buffer is full.
  headers["x-accel-buffering"] = "no";
  if (options.headOnly) {
    options.room?.close();
    return { status: 200, headers, ...positionOf(options) };
  }
  try {
    options.admitted?.linger();
  } catch (error) {
    options.room?.close();
    throw error;
  }
  const room = options.room ?? options.readers.open(growthIn(format));
  const waits = slices.next();
  if (waits !== null) await waits;
  const ending = new AbortController();
  setRoom(ending.signal, room);
  let pieces: Pieces;
  const outlet: Outlet = { push: () => false };
  // The body takes it out, so that the reply does not keep the first piece.
  const first: Promise<IteratorResult<Uint8Array>>[] = [];
  let cancelTimer!: () => void;
  const waited = new Promise<void>((resolve) => cancelTimer = clock.after(firstItemMs, resolve));
  let late = false;
  try {
    pieces = options.open(ending.signal, outlet)[Symbol.asyncIterator]();
    first.push(pieces.next());
    const quiet = (options.opened?.then(() => waited) ?? waited)
      .then(() => options.trail?.opening?.then(() => sleep(clock, firstItemMs)));
    late = await Promise.race([first[0]!.then(() => true), quiet]) === undefined;
  } catch (error) {
    ending.abort();
    room.close();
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
    body: (ended) => bodyOf(options, room, pieces, outlet, first, ending, opening, ended),
  };
}

/** JSON has six bytes for a control character. */
function growthIn(format: Format | Framing): number {
  return format === "ndjson" || format === "sse" ? 5 : 0;
}

function heartbeatIn(format: Format | Framing): Uint8Array | null {
  return typeof format === "string" ? heartbeatOf(format) : format.heartbeat;
}

function positionOf({ position }: StreamOptions): { readonly position?: string } {
  return position === undefined ? {} : { position };
}

function bodyOf(
  options: StreamOptions,
  room: ReaderRoom,
  pieces: Pieces,
  outlet: Outlet,
  first: Promise<IteratorResult<Uint8Array>>[],
  ending: AbortController,
  opening: Uint8Array | null,
  ended: () => void,
): ReadableStream<Uint8Array> {
  const { clock, readers, slices, format, heartbeatMs, stallMs, signal, resume, onCut, onRevoked } = options;
  const heartbeat = heartbeatIn(format);
  const highWaterMark = readers.share;
  const { isSentByNode = false } = options;
  let controller!: ReadableStreamDefaultController<Uint8Array>;
  let stopBeat = (): void => {};
  let forget = (): void => {};
  /** Whether no item has been sent since the last heartbeat. */
  let quiet = true;
  /** Null while the stream is open. Once it is closed: the bytes that were unread at the last poll. */
  let rest: number | null = null;
  /** The part of a large piece that has not been queued yet, and what releases the piece. */
  let unsent: Uint8Array | null = null;
  let release = (): void => {};
  /** The size of the last chunk. While the client stalls, the runtime's buffer has about as much. */
  let chunkBytes = 0;
  /** Whether `pull` waits for the source. */
  let isPulling = false;
  /** The reason for which the stream ends after `unsent`. */
  let failure: CarillonError | null = null;

  const reader = {
    stalledSince: Infinity,
    poll(now: number): void {
      if (rest === null) {
        if (failure !== null || now - reader.stalledSince < stallMs) return count();
        onCut?.();
        return endWith(stalled(stallMs, resume?.()));
      }
      // `desiredSize` is 0 once a closed stream has been read to its end.
      if (!controller.desiredSize) return leave();
      // `pull` is not called after the end, so this is the only way to see that the client reads.
      const bytes = highWaterMark - controller.desiredSize;
      if (bytes !== rest) reader.stalledSince = now;
      room.count(rest = bytes);
    },
    drop(): void {
      if (rest === null && failure === null) onCut?.();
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
    room.close();
    signal.removeEventListener("abort", leave);
  }

  function count(spent = 0): void {
    const free = controller.desiredSize ?? 0;
    room.count(highWaterMark - free + (free <= 0 ? chunkBytes : 0), spent);
  }

  function add(bytes: Uint8Array, spent = 0): void {
    chunkBytes = bytes.byteLength;
    controller.enqueue(bytes);
    if ((controller.desiredSize ?? 0) <= 0) reader.stalledSince = clock.mono();
    count(spent);
  }

  /** A piece that fills the queue has to end the pending `pull`, whose next call shows that the client reads. */
  function push(piece: Uint8Array): boolean {
    const bytes = piece.byteLength;
    if (!isPulling || bytes > wholeBytesMax || bytes >= (controller.desiredSize ?? 0)) return false;
    quiet = false;
    controller.enqueue(isSentByNode ? piece : new Uint8Array(piece));
    count(bytes);
    return true;
  }

  /** A page of a log is a little larger than a chunk, and copying it would take a sixth of the stream's time. */
  function uncutBytesMax(): number {
    return isSentByNode ? Math.max(wholeBytesMax, 1.25 * readers.share) : wholeBytesMax;
  }

  function addChunkOf(piece: Uint8Array): void {
    const bytes = Math.max(wholeBytesMax, readers.share);
    unsent = piece.byteLength > bytes ? piece.subarray(bytes) : null;
    add(new Uint8Array(piece.subarray(0, bytes)));
    if (unsent !== null) return;
    release();
    if (failure !== null) endWith(failure);
  }

  function close(): void {
    end();
    controller.close();
    rest = 0;
    room.reserve(0);
  }

  /** Adds the reason as the last item. The client sees it after everything that is queued. */
  function endWith(reason: CarillonError): void {
    if (heartbeat === null) {
      leave();
      return controller.error(reason);
    }
    end();
    // Queuing the rest of a piece now would copy it for each of the streams that share it.
    if (unsent !== null) return void (failure = reason);
    if (typeof format === "string") {
      controller.enqueue(streamItem(format, problemDocument(reason), "problem", null));
    }
    close();
  }

  return new ReadableStream<Uint8Array>({
    start(given): void {
      controller = given;
      outlet.push = push;
      if (opening !== null) controller.enqueue(opening);
      stopBeat = every(clock, heartbeatMs, () => {
        if (heartbeat !== null && quiet && unsent === null && (controller.desiredSize ?? 0) > 0) {
          add(heartbeat);
        }
        quiet = true;
      });
      room.reader = reader;
      signal.addEventListener("abort", leave);
      if (signal.aborted) return leave();
      forget = onRevoked?.(endWith) ?? forget;
    },
    async pull(): Promise<void> {
      reader.stalledSince = Infinity;
      try {
        const waits = slices.next();
        if (waits !== null) await waits;
        if (unsent !== null) {
          addChunkOf(unsent);
          return slices.end();
        }
        isPulling = true;
        const { done, value } = await (first.pop() ?? pieces.next());
        isPulling = false;
        quiet = false;
        slices.end();
        if (done) return close();
        if (value.byteLength <= uncutBytesMax()) return add(value, value.byteLength);
        release = room.hold(value, value.byteLength);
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
