/**
 * A resumable stream: when its connection breaks, a new one to any node starts after the last event. The stream fails
 * only on a permanent error, or if no node responds for a long time. A silent one leaves a node that is cut off.
 */
import { CarillonError } from "../../core/errors.ts";
import { Backoff, isTemporary, policies } from "../../services/call/retry.ts";
import { problemOf } from "../requests/failure.ts";
import type { Answer } from "../requests/send.ts";
import type { Connections } from "./connections.ts";
import { malformed } from "./items.ts";
import { eventsOf, type ServerEvent } from "./sse.ts";
import type { Stream, Transport } from "./transport.ts";

/** A connection that has lasted this long counts as a success. */
const stableMs = 2_000;
const defaultRetryForMs = 30_000;
/** How often a stream asks whether its node is ready: while it is kept waiting, and while it is idle. */
const waitingCheckMs = 3_000;
const idleCheckMs = 12_000;

export interface FollowOptions {
  /**
   * Returns the path that requests the events after the id `last`, which is null at first, or null if the stream
   * cannot resume. `opened`: there has been a connection.
   */
  readonly path: (last: string | null, opened: boolean) => string | null;
  readonly signal: AbortSignal | undefined;
  /** The stream fails after this long without an event or a stable connection. Default 30 000. */
  readonly retryForMs?: number;
  /** Further headers of the next request. */
  readonly headers?: () => Record<string, string>;
  /** Called with each response that begins a stream. */
  readonly onOpen?: (response: Pick<Answer, "header">) => void;
  /** Called with the id at which the stream begins, if the node sends one before the first event. */
  readonly onBegin?: ((id: string) => void) | undefined;
  /** Called with the reason before each further connection. */
  readonly onReconnect?: ((error: CarillonError) => void) | undefined;
  /** It continues a stream that was established, and so waits for a quorum. */
  readonly continues?: boolean;
  /** Each connection owes a `caught-up`, so silence before that is suspect. */
  readonly catchesUp?: boolean;
}

/** For a stream that keeps its connection. One that takes turns uses `eventsFrom`. */
export function follow(transport: Transport, options: FollowOptions): AsyncGenerator<ServerEvent> {
  const { connections } = transport;
  const events = eventsFrom(transport, options);
  return connections ? keeping(connections, events) : events;
}

async function* keeping(
  connections: Connections,
  events: AsyncGenerator<ServerEvent>,
): AsyncGenerator<ServerEvent> {
  const release = connections.keep();
  try {
    yield* events;
  } finally {
    release();
  }
}

export async function* eventsFrom(
  transport: Transport,
  options: FollowOptions,
): AsyncGenerator<ServerEvent> {
  const { path, signal, headers, onOpen, onBegin, onReconnect, catchesUp = false } = options;
  const { continues = false, retryForMs = defaultRetryForMs } = options;
  let last: string | null = null;
  let opened = false;
  let hasBegun = continues;
  let brokenSince: number | null = null;
  const begins = (id: string): void => {
    last = id;
    onBegin?.(id);
  };
  const backoff = new Backoff(transport.platform, policies.stream);
  for (;;) {
    const next = path(last, opened);
    let broken: CarillonError;
    let openedAt = Infinity;
    const connection = new Connection(transport, signal);
    try {
      if (next === null) {
        throw new CarillonError(
          "unreachable",
          "Cannot continue the stream: it broke before the node had reported its start position",
        );
      }
      const answer = await transport.open({
        method: "GET",
        path: next,
        headers: { accept: "text/event-stream", ...headers?.() },
        signal: connection.signal,
      });
      connection.opened(answer, catchesUp);
      onOpen?.(answer);
      opened = true;
      openedAt = transport.clock.mono();
      // The first heartbeat only carries the headers.
      const idles = (): void => {
        if (transport.clock.mono() - openedAt >= waitingCheckMs) void connection.check(idleCheckMs);
      };
      for await (const event of eventsOf(answer.chunks(), begins, idles)) {
        if (event.event === "problem") {
          throw problemOf(event.data, false) ?? malformed("its last event is not a problem document");
        }
        if (event.event === "stalled") void connection.check(waitingCheckMs);
        else if (event.event === "caught-up") connection.caughtUp();
        hasBegun = true;
        backoff.reset();
        brokenSince = null;
        if (event.id !== "") last = event.id;
        transport.saw(event.id);
        yield event;
      }
      broken = new CarillonError("unreachable", "Cannot continue the stream: the node ended it", {
        retryable: true,
      });
    } catch (error) {
      if (!(error instanceof CarillonError) || transport.closed) throw error;
      // The token has expired during the stream. If the next one is refused too, the stream does not open.
      const hasExpired = error.code === "unauthenticated" && openedAt !== Infinity && transport.renewsToken;
      if (error.code === "no-quorum") await connection.check(waitingCheckMs);
      if (!connection.hasLeft && !hasExpired && !isTemporary(error, policies.stream)) throw error;
      broken = connection.hasLeft ? unready() : error;
    } finally {
      connection.close();
    }
    // A stream may be idle for hours, so a stable connection counts as success even without events.
    if (transport.clock.mono() - openedAt > stableMs) {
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
    brokenSince ??= transport.clock.mono();
    if (next === null || transport.clock.mono() - brokenSince > retryForMs) throw broken;
    onReconnect?.(broken);
    await transport.pause(backoff.nextMs(broken), signal);
  }
}

/** One connection of a stream. Its signal aborts with the caller's, or when the client has left its node. */
class Connection {
  hasLeft = false;
  readonly #transport: Transport;
  readonly #caller: AbortSignal | undefined;
  readonly #controller = new AbortController();
  readonly #cancel = (): void => this.#controller.abort(this.#caller?.reason);
  #stream: Stream | null = null;
  #cancelPoll = (): void => {};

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
    if (!await this.#stream?.leaveUnready(ageMsMax) || this.signal.aborted) return;
    this.hasLeft = true;
    this.#controller.abort();
  }

  close(): void {
    this.#cancelPoll();
    this.#caller?.removeEventListener("abort", this.#cancel);
  }

  #poll(): void {
    this.#cancelPoll = this.#transport.clock.after(waitingCheckMs, () => {
      if (this.signal.aborted || this.#transport.closed) return;
      void this.check(waitingCheckMs);
      this.#poll();
    });
  }
}

function unready(): CarillonError {
  const message = "Cannot continue the stream at a node that is not ready; it continues at another";
  return new CarillonError("unreachable", message, { retryable: true });
}
