/**
 * Keeps `fetch` from resending a write. It retries automatically when a reused connection turns out to be closed: Bun
 * resends PUT and DELETE, Deno also POST. If the node applied the first request, a resent append adds a second
 * record, and a resent compare-and-set fails. A stream body cannot be resent, and a new connection is never stale.
 *
 * On Bun, a stream body takes a second packet. Bun's `node:http` and `node:http2` cost no less than that.
 */

/** States the length of a stream body, for which `fetch` sends no `Content-Length`. See whole_body.ts. */
export const lengthHeader = "carillon-length";

/** The options with which `fetch` sends a write with this body, besides method and headers. */
export function sentOnce(body: Uint8Array | null): RequestInit {
  const empty = body === null || body.byteLength === 0;
  const stream = new ReadableStream<Uint8Array>({
    start(controller): void {
      if (!empty) controller.enqueue(body);
      controller.close();
    },
  });
  // Bun treats an empty stream as no body at all. Then only a new connection is safe.
  return { body: stream, duplex: "half", ...(empty ? { keepalive: false } : {}) } as RequestInit;
}
