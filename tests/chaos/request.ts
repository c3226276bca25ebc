/** An HTTP request with one of three outcomes, whatever happens. */
export type Reply =
  | { readonly kind: "answer"; readonly status: number; readonly headers: Headers; readonly body: string }
  /** Certainly not applied: a simulated connection was refused, or the node reports so. */
  | { readonly kind: "none"; readonly reason: string }
  /** Perhaps applied. */
  | { readonly kind: "unknown"; readonly reason: string };

const timeoutMs = 3_000;

export async function request(url: string, init: RequestInit = {}): Promise<Reply> {
  try {
    const response = await fetch(url, { ...init, signal: AbortSignal.timeout(timeoutMs) });
    const body = await response.text();
    const { status, headers } = response;
    // An earlier attempt with this idempotency key timed out here, but is still running at the node.
    const isRunning = status === 409 && body.includes('"code":"in-progress"');
    if (status < 500 && status !== 429 && !isRunning) return { kind: "answer", status, headers, body };
    // Only a problem document specifies whether the write may have been applied.
    const outcome = headers.get("content-type")?.startsWith("application/problem+json")
      ? JSON.parse(body).outcome
      : "unknown";
    return { kind: outcome === "none" ? "none" : "unknown", reason: `${status} ${body}` };
  } catch (error) {
    const { code = "", cause, message } = error as Error & { code?: string; cause?: { code?: string } };
    // Only the simulated `fetch` gives a cause. Bun's resends a PUT when a reused connection breaks, and then reports that
    // the new one was refused.
    const isRefused = cause?.code === "ECONNREFUSED";
    return { kind: isRefused ? "none" : "unknown", reason: `${cause?.code ?? code} ${message}` };
  }
}
