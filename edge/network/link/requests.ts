/**
 * Shared by stream and join requests between nodes: the header names, and the refusal response, which is a
 * problem document like the API's errors.
 */

export const headerNames = {
  from: "carillon-from",
  lane: "carillon-lane",
  nonce: "carillon-nonce",
  handshake: "carillon-handshake",
} as const;

export interface Refusal {
  readonly status: number;
  readonly code: string;
  readonly detail: string;
  readonly headers?: Readonly<Record<string, string>>;
}

/** `what`: the beginning of the title, for example "Cannot open a link stream". */
export function problem(what: string, { status, code, detail, headers = {} }: Refusal): Response {
  const title = `${what}: ${detail}`;
  return new Response(
    JSON.stringify({ type: "about:blank", title, status, code, detail, outcome: "none", retryable: false }) +
      "\n",
    {
      status,
      headers: { "content-type": "application/problem+json", ...headers },
    },
  );
}
