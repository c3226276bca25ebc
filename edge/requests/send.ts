/** One HTTP request and its response, sent with the platform's `fetch` or, on Node, with undici. */
import type { ClientRequest, ClientResponse } from "../runtime.ts";
import { lengthHeader, sentOnce } from "./send_once.ts";
import { inBrowser, pastNextCache } from "./platform.ts";

export type Outgoing = ClientRequest;
export type Answer = ClientResponse;

export type Send = (url: string, outgoing: Outgoing) => Promise<Answer>;

/** Like `Send`, but returns a Response that can be forwarded to another client. */
export type Pass = (url: string, outgoing: Outgoing) => Promise<Response>;

/** Sends requests from this process to nodes. */
export interface HttpClient {
  readonly send: Send;
  readonly pass: Pass;
  /** Gives cheaper signals than the platform's, which only this client accepts. */
  readonly newController?: () => AbortController;
  /** Call this once all requests have ended. */
  close(): Promise<void>;
}

/** Lets a caller with the right `admin` use data that is closed for a restore. */
export const restoreHeader = "carillon-restore";

/** Adds headers to every request. */
export function withHeaders<T>(
  send: (url: string, outgoing: Outgoing) => T,
  headers: Outgoing["headers"] | undefined,
): (url: string, outgoing: Outgoing) => T {
  if (headers === undefined) return send;
  return (url, outgoing) => send(url, { ...outgoing, headers: Object.assign({}, outgoing.headers, headers) });
}

/** Whether the request is a stream or a long poll. */
export function isLongLived(url: string, { headers }: Outgoing): boolean {
  return /event-stream|ndjson/.test(headers["accept"] ?? "") ||
    /[?&]wait=|\/v1\/(watch|deliveries|order)(\?|$)/.test(url);
}

/** `init`: further options for `fetch`, which may depend on the URL. */
export function passByFetch(init: (url: string) => RequestInit = () => ({})): Pass {
  return async (url, { method, headers: given, body, signal }) => {
    const bytes = typeof body === "string" ? utf8.encode(body) : body ?? null;
    const read = method === "GET" || method === "HEAD";
    const sent = read ? {} : inBrowser ? { body: bytes as Uint8Array<ArrayBuffer> } : sentOnce(bytes);
    const headers = read || inBrowser ? given : { ...given, [lengthHeader]: String(bytes?.byteLength ?? 0) };
    // React does not memoize a request that has a signal.
    // `redirect: "error"` would replace the check below, but workerd rejects it.
    const response = await fetch(url, {
      method,
      headers,
      signal,
      redirect: "manual",
      ...pastNextCache(headers),
      ...init(url),
      ...sent,
    });
    if (isRedirect(response)) {
      await response.body?.cancel();
      throw new Error("it redirects to another address, and nodes never do that");
    }
    return response;
  };
}

/** Browsers hide the status of a redirect, and show 0. */
function isRedirect({ status }: Response): boolean {
  return status === 0 || [301, 302, 303, 307, 308].includes(status);
}

export function sendBy(pass: Pass): Send {
  return async (url, outgoing) => {
    const response = await pass(url, outgoing);
    return {
      status: response.status,
      header: (name) => response.headers.get(name),
      bytes: async () => new Uint8Array(await response.arrayBuffer()),
      chunks: () => chunksOf(response.body),
      discard: async () => {
        await response.body?.cancel().catch(() => {});
      },
    };
  };
}

const utf8 = new TextEncoder();

async function* chunksOf(body: ReadableStream<Uint8Array> | null): AsyncIterable<Uint8Array> {
  if (body === null) return;
  const reader = body.getReader();
  try {
    for (;;) {
      const { done, value } = await reader.read();
      if (done) return;
      yield value;
    }
  } finally {
    await reader.cancel().catch(() => {});
  }
}
