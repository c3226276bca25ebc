/**
 * Deno ends the body of a reset HTTP/2 stream as if it were complete. Without a length, only the request's signal shows
 * the reset, and it does so later: Deno reports 128 resets, and the next ones after up to 61 turns of the event loop.
 */

const turnsMin = 64;

let waiting = 0;

/** Call it at the end of a body without a length. Afterwards, the signal shows whether the body was cut off. */
export async function awaitReset(request: Request, turn: () => Promise<void>): Promise<void> {
  // HTTP/1.1 reports a broken body as an error.
  if (!("Deno" in globalThis) || request.headers.has("transfer-encoding")) return await turn();
  const turns = turnsMin + ++waiting;
  for (let done = 0; done < turns && !request.signal.aborted; done++) await turn();
  waiting--;
}
