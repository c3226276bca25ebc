/** What a route handler returns. `Exchange` turns it into a `Response`. */
import type { CarillonError } from "../../../core/errors.ts";
import type { PhaseTimer } from "../../../services/phases.ts";
import { problemDocument, type Variation } from "../../formats/problems.ts";
export interface Reply {
  readonly status: number;
  /** Names in lower case. The object is modified: more headers are added to it. */
  readonly headers?: Record<string, string>;
  /** A function creates a stream, and must call `ended` when that ends. It is not called for HEAD. */
  readonly body?: string | Uint8Array | ((ended: () => void) => ReadableStream<Uint8Array>) | null;
  /** The position at which the reply is valid. Default: the one up to which this node has delivered. */
  readonly position?: string;
  /** The phases for `Server-Timing`. Default: those of the request. */
  readonly timer?: PhaseTimer | undefined;
}

/** Set on the response to a write that had already been applied under the same Idempotency-Key. */
const replayedHeader = "idempotent-replayed";

export function replayedHeaders(result: { readonly replayed?: true }): Record<string, string> {
  return result.replayed ? { [replayedHeader]: "true" } : {};
}

export function problemReply(
  error: CarillonError,
  headers: Record<string, string> = {},
  variation?: Variation,
): Reply {
  const document = problemDocument(error, variation);
  const status = document["status"] as number;
  headers["content-type"] = "application/problem+json";
  if (status === 429 || status === 503) {
    headers["retry-after"] = String(Math.max(1, Math.ceil((error.retryAfterMs ?? 1_000) / 1_000)));
  }
  if (error.facts["header"] === "content-encoding") headers["accept-encoding"] = "identity";
  if (status === 401) headers["www-authenticate"] = "Bearer";
  if (error.facts["replayed"] === true) headers[replayedHeader] = "true";
  const position = error.facts["position"];
  return {
    status,
    headers,
    body: JSON.stringify(document) + "\n",
    ...(typeof position === "string" ? { position } : {}),
  };
}
