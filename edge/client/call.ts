/** What the client's methods ask the transport to do. */
import { checkDuration } from "../../services/call/arguments/duration.ts";
import type { Document } from "./items.ts";

export interface CallSettings {
  readonly signal?: AbortSignal | undefined;
  readonly timeoutMs?: number | undefined;
  readonly strict?: boolean | undefined;
  /** With this key, a write may be retried even if its outcome is unknown. */
  readonly idempotencyKey?: string | undefined;
  /** What the token function has returned for this call. */
  readonly token?: string | null;
  /** The token of a session, which the write has to follow in addition to what the client has seen. */
  readonly session?: string;
}

/** The data by which a call is routed. A call with neither a key nor a log goes to the client's current node. */
export interface Subject {
  /** As a binary string. For a range, its start. */
  readonly key?: string | undefined;
  /** For a range, its exclusive end; null if it has none. */
  readonly end?: string | null | undefined;
  readonly log?: string | undefined;
  /** The further data of a transaction or an append, or that of a call which is not routed. */
  readonly others?: readonly Subject[] | undefined;
}

/** One HTTP request. */
export interface Call extends CallSettings {
  readonly method: "GET" | "PUT" | "POST" | "DELETE";
  /** The path from `/v1` on, with the query. */
  readonly path: string;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: Uint8Array | string;
  /** The request changes nothing, whatever its method. */
  readonly onlyReads?: boolean;
  /** The duration of a long poll. It is added to the timeout. */
  readonly waitMs?: number | undefined;
  /** For a long poll, which bypasses the scheduler. */
  readonly subject?: Subject;
  /** Error statuses that the caller handles itself. */
  readonly expected?: readonly number[];
}

/** A response whose whole body has been read. */
export interface FullAnswer {
  readonly status: number;
  readonly bytes: Uint8Array;
  header(name: string): string | null;
}

/** A call in both of its forms: as an item of a batch, and as a request of its own. */
export interface Operation<T> extends Subject {
  /** Null if it cannot be part of a batch. The transport adds the settings. */
  readonly item: Record<string, unknown> | null;
  /** The item's verb. Absent for `multicast`, `append` and the calls for one key. */
  readonly verb?: string;
  /** The size of its key and value. */
  readonly bytes: number;
  /** See lanes.ts. */
  readonly lane: string;
  readonly writes: boolean;
  readonly settings: CallSettings;
  /** A renewal. It does not wait behind other calls when the client limits its concurrency. */
  readonly isUrgent?: boolean;
  /** A write that may concern several groups, and nothing but its subject. See detours.ts. */
  readonly mayDetour?: boolean;
  /** A transaction that sends a message. */
  readonly hasMessage?: boolean;
  fromResult(result: Document): T;
  /** The request, without the settings. */
  request(): Call;
  /** Only for a response that `resultIn` cannot turn into a result. */
  fromReply?(reply: FullAnswer): T;
}

export const defaultTimeoutMs = 10_000;

/** The node refuses a timeout above its own limit. */
export function timeoutOf({ timeoutMs }: CallSettings): number {
  return timeoutMs === undefined ? defaultTimeoutMs : checkDuration(timeoutMs, "timeoutMs", { minMs: 1 });
}

/** The settings of a call that has already taken this long. That time shortens a long poll, or else the timeout. */
export function remainderOf<S extends CallSettings & Partial<Call>>(call: S, elapsedMs: number): S {
  if (call.waitMs) {
    const waitMs = Math.max(0, call.waitMs - elapsedMs);
    return { ...call, waitMs, path: call.path!.replace(/([?&]wait=)\d+/, (_, name) => name + waitMs) };
  }
  // A node serves calls with the same timeout with one timer.
  const timeoutMs = timeoutOf(call);
  return elapsedMs * 16 < timeoutMs ? call : { ...call, timeoutMs: Math.max(1, timeoutMs - elapsedMs) };
}

export function writes({ method, onlyReads = false }: Call): boolean {
  return method !== "GET" && !onlyReads;
}
