/** Chooses the HTTP client for this runtime. */
import { directly, runtime, trusting } from "#runtime";
import { withHttp2 } from "./http2.ts";
import { type HttpClient, isLongLived, type Pass, passByFetch, sendBy } from "./send.ts";

const platformFetch = globalThis.fetch;

/**
 * `proxied`: whether requests to a URL may use the environment's proxy. On Node, all requests go directly. `ca`: the CAs
 * to trust, as PEM.
 */
export async function newHttpClient(proxied: (url: string) => boolean, ca?: string): Promise<HttpClient> {
  const client = await newHttp1Client(proxied, ca);
  const { connectHttp2, hasProxy } = runtime;
  if (connectHttp2 === undefined) return client;
  // A program that has replaced `fetch` expects to see the requests.
  const isDirect = (url: string): boolean =>
    globalThis.fetch === platformFetch && !(hasProxy?.() && proxied(url));
  return withHttp2(client, (origin, signal) => connectHttp2(origin, ca, signal), isDirect);
}

export async function newHttp1Client(
  proxied: (url: string) => boolean,
  ca: string | undefined,
): Promise<HttpClient> {
  if (runtime.name === "node") return (await import("./undici.ts")).newUndiciClient(ca);
  const trust = ca === undefined ? null : trusting(ca);
  const byFetch = passByFetch((url) => trust?.of(!proxied(url)) ?? (proxied(url) ? {} : directly()));
  const { longLived } = runtime;
  const pass: Pass = (url, outgoing) =>
    longLived === undefined || !isLongLived(url, outgoing) || proxied(url) && runtime.hasProxy?.()
      ? byFetch(url, outgoing)
      : longLived.send(url, outgoing, ca);
  return { pass, send: sendBy(pass), close: () => Promise.resolve(trust?.close()) };
}
