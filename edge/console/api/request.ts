/** Requests to the node that served this page. */
import { access, token } from "./access.ts";

/** An error response. The status is 0 if there was no response. */
export class Problem extends Error {
  readonly status: number;
  readonly code: string;
  /** The other fields of the problem document, such as the `current` entry of a failed compare-and-set. */
  readonly facts: Readonly<Record<string, unknown>>;

  constructor(status: number, code: string, sentence: string, facts: Record<string, unknown> = {}) {
    super(sentence);
    this.status = status;
    this.code = code;
    this.facts = facts;
  }
}

export interface RequestOptions {
  readonly method?: string;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: string;
  readonly signal?: AbortSignal;
  /** The node to forward the request to. By default, the node that served the page handles it. */
  readonly node?: string | undefined;
  /** Timeout for the whole response. Null for a stream. */
  readonly withinMs?: number | null;
}

/** Slightly longer than the node's own timeout of 10 s, so that its error response can arrive. */
const timeoutMs = 12_000;

/** How far the node's clock is ahead of the browser's. */
let skewMs = 0;
/** The `Date` header has a resolution of one second and may be stale, so a smaller skew is ignored. */
const skewMsMin = 3_000;

/** The time by the node's clock, which decides when entries expire. */
export function nodeNowMs(): number {
  return Date.now() + skewMs;
}

/** Throws a `Problem` for any status of 400 or above, and on a timeout. */
export async function request(path: string, options: RequestOptions = {}): Promise<Response> {
  const { method = "GET", body, signal, node, withinMs = timeoutMs } = options;
  const headers = new Headers(options.headers);
  if (token() !== "") headers.set("authorization", `Bearer ${token()}`);
  const ends = [signal, withinMs === null ? undefined : AbortSignal.timeout(withinMs)];
  const init: RequestInit = {
    method,
    headers,
    cache: "no-store",
    signal: AbortSignal.any(ends.filter((end) => end !== undefined)),
  };
  // Sent as bytes, because the browser would add a content type to a string.
  if (body !== undefined) init.body = new TextEncoder().encode(body);
  const response = await fetch(node === undefined ? path : withNode(path, node), init).catch((error) => {
    throw signal?.aborted === true ? error : noResponse();
  });
  const aheadMs = Date.parse(response.headers.get("date") ?? "") + 500 - Date.now();
  if (!Number.isNaN(aheadMs)) skewMs = Math.abs(aheadMs) < skewMsMin ? 0 : aheadMs;
  if (response.ok) return response;
  const problem = problemIn(await response.json().catch(() => null)) ??
    new Problem(response.status, "unknown", `${location.host} responded with status ${response.status}`);
  if (response.status === 401) access.set(token() === "" ? "needed" : "refused");
  throw problem;
}

export async function requestText(path: string, options: RequestOptions = {}): Promise<string> {
  const response = await request(path, options);
  return await response.text().catch((error) => {
    throw options.signal?.aborted === true ? error : noResponse();
  });
}

export async function requestJson<T>(path: string, options: RequestOptions = {}): Promise<T> {
  return JSON.parse(await requestText(path, options)) as T;
}

export function noResponse(): Problem {
  return new Problem(0, "offline", `No response from ${location.host}`);
}

/** The problem that a JSON document describes; null if it is something else. */
export function problemIn(document: unknown): Problem | null {
  if (typeof document !== "object" || document === null || !("outcome" in document)) return null;
  const { status, code, detail, ...facts } = document as Record<string, unknown>;
  return new Problem(Number(status), String(code), String(detail), facts);
}

export function asProblem(error: unknown): Problem {
  return error instanceof Problem ? error : new Problem(0, "failed", String(error));
}

function withNode(path: string, node: string): string {
  return `${path}${path.includes("?") ? "&" : "?"}node=${encodeURIComponent(node)}`;
}
