/**
 * Deno's `node:http2` ends a session from inside nghttp2's callbacks, as when the peer sends GOAWAY. That frees memory which
 * nghttp2 goes on to use, and aborts the process (denoland/deno#36788). tests/contract/rpc_closing.ts checks the workaround.
 */
import type { Http2Session } from "node:http2";

/** On Deno, the session then ends only after the current callback. Returns a function that destroys it immediately. */
export function deferEnding(session: Http2Session): () => void {
  const [close, destroy] = [session.close.bind(session), session.destroy.bind(session)];
  if ("Deno" in globalThis) {
    session.close = (...args) => queueMicrotask(() => close(...args));
    session.destroy = (...args) => queueMicrotask(() => destroy(...args));
  }
  return destroy;
}
