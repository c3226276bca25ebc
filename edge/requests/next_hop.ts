/** The headers of a request that is forwarded to a node. */

/** Headers for the next hop only (RFC 9110 7.6.1), and those that `fetch` writes itself. */
const hopByHop: readonly string[] = [
  "connection",
  "keep-alive",
  "proxy-connection",
  "te",
  "trailer",
  "transfer-encoding",
  "upgrade",
  "host",
  "content-length",
  "accept-encoding",
  "expect",
];

/** Returns the headers that may be forwarded. */
export function forNextHop(headers: Headers): Headers {
  const kept = new Headers(headers);
  for (const name of hopByHop) kept.delete(name);
  return kept;
}

/**
 * Returns the headers that a gateway sends. It adds its own `token`, except to cross-origin requests, which any web
 * page can make a browser send.
 */
export function forNode({ url, headers }: Request, token: string | null): Headers {
  const kept = forNextHop(headers);
  const origin = headers.get("origin");
  const foreign = origin !== null && !(URL.canParse(origin) && new URL(origin).host === new URL(url).host);
  // A node compares `Origin` with its own `Host`, which differs from the gateway's. It only needs to see foreign
  // origins.
  if (!foreign) kept.delete("origin");
  if (token !== null && !foreign && !kept.has("authorization")) kept.set("authorization", `Bearer ${token}`);
  // Otherwise `fetch` may request a compressed response and decompress it, but keep its Content-Encoding header.
  kept.set("accept-encoding", "identity");
  return kept;
}
