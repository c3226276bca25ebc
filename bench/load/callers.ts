/** Concurrent callers that write the data set of a measurement. */

export const callers = 64;
/** The back-off after a node rejects a request because of overload or a pending checkpoint. */
const backOffMs = 200;

/** Calls `act` concurrently with each number below `count`. Returns calls per second. */
export async function callAll(
  count: number,
  act: (n: number) => Promise<unknown>,
  concurrency: number = callers,
): Promise<number> {
  const startedAt = performance.now();
  let next = 0;
  await Promise.all(Array.from({ length: concurrency }, async () => {
    for (let n = next++; n < count; n = next++) await act(n);
  }));
  return count / (performance.now() - startedAt) * 1_000;
}

/** `callAll` for HTTP requests. Retries after 429 and 503. */
export function requestAll(count: number, request: (n: number) => Promise<Response>): Promise<number> {
  return callAll(count, async (n) => {
    for (;;) {
      const response = await request(n);
      const text = await response.text();
      if (response.ok) return;
      if (response.status !== 429 && response.status !== 503) throw new Error(text);
      await Bun.sleep(backOffMs);
    }
  });
}
