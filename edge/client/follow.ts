/**
 * A resumable stream: when its connection breaks, a new one to any node starts after the last event. The stream fails
 * only on a permanent error, or if no node responds for a long time. A silent one leaves a node that is cut off.
 * It is read a chunk at a time, as CBOR or as server-sent events (docs/design/calls.md).
 *
 * Callers copy each value out of its chunk: a view would keep the whole chunk in memory, and expose its neighbours.
 */
import { CarillonError } from "../../core/errors.ts";
import { Backoff, isTemporary, policies } from "../../services/call/retry.ts";
import { DecodeError } from "../codec/bytes.ts";
import { SequenceParser } from "../codec/cbor_sequence.ts";
import { errorOfProblem, NoResponse } from "../requests/failure.ts";
import type { Answer } from "../requests/send.ts";
import type { Connections } from "./connections.ts";
import { asDocument, type Document, malformed, parseDocument } from "./items.ts";
import { EventParser } from "./sse.ts";
import type { Call, Stream, Transport } from "./transport.ts";

/** A connection that has lasted this long counts as a success. */
const stableMs = 2_000;
const defaultRetryForMs = 30_000;
/** How often a stream asks whether its node is ready: while it is kept waiting, and while it is idle. */
const waitingCheckMs = 3_000;
const idleCheckMs = 12_000;
/** A CBOR stream that owes bytes for this long is taken to be behind a proxy that buffers it. */
const owedMs = 3_000;
/** Until a small chunk has shown that no proxy buffers CBOR, a stream that is silent for this long is probed. */
const silentMs = 1_000;
const smallChunkBytes = 512;
/** A watch holds back this much of its existing entries in CBOR. With more, it begins again as server-sent events. */
const heldBytesMax = 1 << 20;
/** A stream that had to begin as server-sent events changes to CBOR after this much. Less does not repay a second request. */
const textBytesMax = 256 << 10;
/** How long a client that has met such a proxy asks only for server-sent events. The cause may have been the network. */
const textOnlyMs = 600_000;
/** An endless item would otherwise exhaust memory. */
const itemBytesMax = 32 << 20;

const cborType = "application/cbor-seq";
const textType = "text/event-stream";

export interface StreamEvent {
  /** The kind of the item. A record in CBOR has none. */
  readonly event: unknown;
  /** Its byte strings are views of a chunk. */
  readonly data: Document;
}

export interface FollowOptions {
  /**
   * Returns the path that requests the events after those that have been yielded, or null if the stream cannot resume.
   * `opened`: there has been a connection.
   */
  readonly path: (opened: boolean) => string | null;
  /** Whether `path` has a position to resume from. Otherwise only a stream that `startsAsCbor` is read as CBOR. */
  readonly hasPosition?: () => boolean;
  /** Ask for CBOR even without a position. Events are then held back until `caught-up`. */
  readonly startsAsCbor?: boolean;
  readonly signal: AbortSignal | undefined;
  /** The stream fails after this long without an event or a stable connection. Default 30 000. */
  readonly retryForMs?: number;
  /** Further headers of the next request. */
  readonly headers?: () => Record<string, string>;
  /** Called with each response that begins a stream. */
  readonly onOpen?: (response: Pick<Answer, "header">) => void;
  /** Called with the position at which the stream begins, if the node reports one before the first event. */
  readonly onBegin?: (position: string) => void;
  /** Called with the reason before each further connection. */
  readonly onReconnect?: ((error: CarillonError) => void) | undefined;
  /** It continues a stream that was established, and so waits for a quorum. */
  readonly continues?: boolean;
  /** Each connection owes a `caught-up`, so silence before that is suspect. */
  readonly catchesUp?: boolean;
}

/** For a stream that keeps its connection. One that takes turns uses `eventsFrom`. */
export function follow(transport: Transport, options: FollowOptions): AsyncGenerator<StreamEvent[]> {
  const { connections } = transport;
  const events = eventsFrom(transport, options);
  return connections ? keeping(connections, events) : events;
}

async function* keeping(
  connections: Connections,
  events: AsyncGenerator<StreamEvent[]>,
): AsyncGenerator<StreamEvent[]> {
  const release = connections.keep();
  try {
    yield* events;
  } finally {
    release();
  }
}

/** Yields the events of each chunk together. */
export async function* eventsFrom(
  transport: Transport,
  options: FollowOptions,
): AsyncGenerator<StreamEvent[]> {
  const { clock } = transport;
  const { path, hasPosition, signal, headers, onOpen, onBegin, onReconnect, catchesUp = false } = options;
  const { continues = false, retryForMs = defaultRetryForMs } = options;
  let opened = false;
  let { startsAsCbor } = options;
  let hasBegun = continues;
  let brokenSince: number | null = null;
  const backoff = new Backoff(transport.platform, policies.stream);
  const callFor = (path: string, asksForCbor: boolean | undefined, { signal }: Connection): Call => ({
    method: "GET",
    path,
    headers: { accept: asksForCbor ? `${cborType}, ${textType}` : textType, ...headers?.() },
    signal,
  });
  /** Null if the stream cannot resume as CBOR. Its present connection then continues, so the attempt risks nothing. */
  const openAsCbor = async (): Promise<[Connection, Stream] | null> => {
    const connection = new Connection(transport, signal);
    connection.expect();
    try {
      const answer = await transport.open(callFor(path(true)!, true, connection));
      const chunks = ifResumed(answer);
      const { done } = await chunks.next();
      connection.received();
      if (!done) return [connection, { ...answer, chunks: () => chunks }];
    } catch {
      // The present connection reports its own failure.
    }
    connection.close();
    return null;
  };
  let successor: [Connection, Stream] | null = null;
  connecting: for (;;) {
    const next = path(opened);
    let broken: CarillonError;
    let openedAt = Infinity;
    const connection: Connection = successor?.[0] ?? new Connection(transport, signal);
    try {
      if (next === null) {
        throw new CarillonError(
          "unreachable",
          "Cannot continue the stream: it broke before the node had reported its start position",
        );
      }
      const asksForCbor = (hasPosition?.() || startsAsCbor) && clock.mono() >= transport.textOnlyUntil;
      const answer: Stream = successor?.[1] ?? await transport.open(callFor(next, asksForCbor, connection));
      // The caller does not notice a change to CBOR, so it gets no second `caught-up`.
      let hidesCaughtUp = successor !== null;
      let isCaughtUp = false;
      successor = null;
      connection.opened(answer, catchesUp);
      onOpen?.(answer);
      opened = true;
      openedAt = clock.mono();
      const isCbor = answer.header("content-type")?.startsWith(cborType);
      const [sequence, text] = [new SequenceParser(true), new EventParser()];
      // Until it has a position, the stream can only change to text if it has yielded nothing.
      let holds = isCbor && !hasPosition?.();
      let heldBytes = 0;
      // A watch does not change, because a restore ends one that has resumed.
      let textBytesLeft = asksForCbor || catchesUp ? Infinity : textBytesMax;
      let events: StreamEvent[] = [];
      // A node sends the first bytes with the headers.
      if (isCbor) connection.expect();
      for await (const chunk of answer.chunks()) {
        connection.received();
        const isSmall = sequence.pending === 0 && chunk.byteLength < smallChunkBytes;
        let problem: Document | undefined;
        const add = (event: unknown, data: Document | null): void => {
          if (data === null) {
            // The first heartbeat only carries the headers.
            if (clock.mono() - openedAt >= waitingCheckMs) void connection.check(idleCheckMs);
          } else if (event === "problem") problem = data;
          else if (event === "caught-up" && hidesCaughtUp) hidesCaughtUp = false;
          else {
            if (event === "stalled") {
              hidesCaughtUp = false;
              void connection.check(waitingCheckMs);
            } else if (event === "caught-up") {
              connection.caughtUp();
              isCaughtUp = true;
              holds = false;
            }
            events.push({ event, data });
          }
        };
        if (isCbor) parseCbor(sequence, chunk, add);
        else {
          for (const item of text.push(chunk)) {
            if (item === null) add("", null);
            else if (item.data === null) onBegin?.(item.id);
            else add(item.event, parseDocument(item.data));
          }
        }
        if (sequence.pending + text.pending > itemBytesMax) malformed("an item is too large");
        // A stall may last long, and has to be reported. No buffer would have let it through alone.
        if (isSmall && events.at(-1)?.event === "stalled") holds = false;
        if (holds && !problem) {
          if ((heldBytes += chunk.byteLength) > heldBytesMax) {
            startsAsCbor = false;
            continue connecting;
          }
          if (events.length + sequence.pending > 0) connection.expect();
          continue;
        }
        if (events.length > 0) {
          hasBegun = true;
          backoff.reset();
          brokenSince = null;
          yield events;
          events = [];
        }
        if (problem) {
          throw errorOfProblem(problem, false) ?? malformed("its last event is not a problem document");
        }
        if (!hasPosition?.()) continue;
        if ((textBytesLeft -= chunk.byteLength) < 0 && isCaughtUp) {
          textBytesLeft = Infinity;
          successor = clock.mono() < transport.textOnlyUntil ? null : await openAsCbor();
          if (successor !== null) continue connecting;
        }
        if (sequence.pending > 0) connection.expect();
        else if (isCbor && !(transport.passesCbor ||= isSmall)) {
          connection.probeIfSilent(() => callFor(path(true)!, true, connection));
        }
      }
      broken = new CarillonError("unreachable", "Cannot continue the stream: the node ended it", {
        retryable: true,
      });
    } catch (error) {
      if (!(error instanceof CarillonError) || transport.closed) throw error;
      // A proxy may also hold back the headers, or whole items and the heartbeats.
      if (error instanceof NoResponse) connection.preferText();
      // The token has expired during the stream. If the next one is refused too, the stream does not open.
      const hasExpired = error.code === "unauthenticated" && openedAt !== Infinity && transport.renewsToken;
      if (error.code === "no-quorum") await connection.check(waitingCheckMs);
      if (!connection.left && !hasExpired && !isTemporary(error, policies.stream)) throw error;
      broken = connection.left ?? error;
    } finally {
      connection.close();
    }
    // A stream may be idle for hours, so a stable connection counts as success even without events.
    if (clock.mono() - openedAt > stableMs) {
      hasBegun ||= broken.code !== "no-quorum";
      backoff.reset();
      brokenSince = null;
    }
    // Without a quorum, a new stream fails like any read. An established one waits for its group indefinitely.
    if (broken.code === "no-quorum") {
      if (!hasBegun) throw broken;
      brokenSince = null;
    }
    // Nor does the load of other clients end it.
    if (broken.code === "overloaded" && opened) brokenSince = null;
    brokenSince ??= clock.mono();
    if (next === null || clock.mono() - brokenSince > retryForMs) throw broken;
    onReconnect?.(broken);
    await transport.pause(backoff.nextMs(broken), signal);
  }
}

/**
 * Ends without a result unless the first item shows that deliveries have resumed. Otherwise the first result is only a signal,
 * and all chunks follow it. Status 200 is no proof: a node that reads groups at other nodes reports `compacted` in the body.
 */
async function* ifResumed(answer: Answer): AsyncGenerator<Uint8Array> {
  const parser = new SequenceParser(true);
  const held: Uint8Array[] = [];
  let first: unknown;
  for await (const chunk of answer.chunks()) {
    held.push(chunk);
    if (!first) {
      parseCbor(parser, chunk, (event) => first ||= event);
      if (first === "problem" || first === "stalled") return;
      if (!first) continue;
      yield chunk;
    }
    yield* held.splice(0);
  }
}

function parseCbor(
  parser: SequenceParser,
  chunk: Uint8Array,
  add: (event: unknown, data: Document | null) => void,
): void {
  try {
    parser.push(chunk, (item) => {
      const data = item === null ? null : asDocument(item);
      add(data?.code === undefined ? data?.kind : "problem", data);
    });
  } catch (error) {
    throw error instanceof DecodeError ? malformed("it is not CBOR") : error;
  }
}

/** One connection of a stream. Its signal aborts with the caller's, or when the client has left it. */
class Connection {
  /** Why the client has left it. */
  left: CarillonError | null = null;
  readonly #transport: Transport;
  readonly #caller: AbortSignal | undefined;
  readonly #controller = new AbortController();
  readonly #cancel = (): void => this.#controller.abort(this.#caller?.reason);
  #stream: Stream | null = null;
  #cancelPoll = (): void => {};
  /** Ends the wait that `expect` or `probeIfSilent` has begun. */
  received = (): void => {};

  constructor(transport: Transport, caller: AbortSignal | undefined) {
    this.#transport = transport;
    this.#caller = caller;
    if (caller?.aborted) this.#cancel();
    else caller?.addEventListener("abort", this.#cancel, { once: true });
  }

  get signal(): AbortSignal {
    return this.#controller.signal;
  }

  opened(stream: Stream, catchesUp: boolean): void {
    this.#stream = stream;
    if (catchesUp) this.#poll();
  }

  caughtUp(): void {
    this.#cancelPoll();
  }

  async check(ageMsMax: number): Promise<void> {
    if (await this.#stream?.leaveUnready(ageMsMax)) {
      this.#leave("at a node that is not ready; it continues at another");
    }
  }

  /** The node owes bytes. */
  expect(): void {
    this.received = this.#transport.clock.after(owedMs, () => {
      this.preferText();
      this.#leave("as CBOR, which a proxy may be buffering; it continues as server-sent events");
    });
  }

  /**
   * A proxy may be holding back whole items. It would then also hold back the few bytes with which the node responds to
   * a second request from the same position.
   */
  probeIfSilent(callOf: () => Call): void {
    const transport = this.#transport;
    this.received = transport.clock.after(silentMs, async () => {
      if (transport.passesCbor) return;
      const probe = new AbortController();
      this.expect();
      const cancel = this.received;
      const end = this.received = (): void => {
        cancel();
        probe.abort();
      };
      try {
        for await (const _ of (await transport.open({ ...callOf(), signal: probe.signal })).chunks()) break;
        transport.passesCbor = true;
      } catch {
        // The stream reports its own failure.
      }
      end();
    });
  }

  preferText(): void {
    this.#transport.textOnlyUntil = this.#transport.clock.mono() + textOnlyMs;
  }

  close(): void {
    this.#cancelPoll();
    this.received();
    // The body may not have been read.
    this.#cancel();
    this.#caller?.removeEventListener("abort", this.#cancel);
  }

  #leave(why: string): void {
    if (this.signal.aborted) return;
    this.left = new CarillonError("unreachable", `Cannot continue the stream ${why}`, { retryable: true });
    this.#controller.abort();
  }

  #poll(): void {
    this.#cancelPoll = this.#transport.clock.after(waitingCheckMs, () => {
      if (this.signal.aborted || this.#transport.closed) return;
      void this.check(waitingCheckMs);
      this.#poll();
    });
  }
}
