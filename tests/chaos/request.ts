/** An HTTP request with one of three outcomes, whatever happens. */
export type Reply =
  | { readonly kind: "answer"; readonly status: number; readonly headers: Headers; readonly body: string }
  /** Certainly not applied: the connection was refused, or the node reports so. */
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
    const { code = "" } = ((error as Error).cause ?? error) as { code?: string };
    const reason = `${code} ${(error as Error).message}`;
    return { kind: ["ConnectionRefused", "ECONNREFUSED"].includes(code) ? "none" : "unknown", reason };
  }
}
