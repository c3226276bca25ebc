/** Chooses the HTTP client for this runtime. */
import { directly, runtime, trusting } from "#runtime";
import type { Runtime } from "../runtime.ts";
import { withHttp2 } from "./http2.ts";
import { isFetchWrapped } from "./platform.ts";
import { type HttpClient, isLongLived, type Pass, passByFetch, sendBy } from "./send.ts";

/** Bun's `fetch` queues the requests beyond 256, even behind ones that hang. */
const fetchesMax = 224;
let fetches = 0;

/** Whether requests go through a wrapper of `fetch`. Its program expects to see all of them. Node's client has no `fetch`. */
export function usesWrappedFetch(): boolean {
  return runtime.name !== "node" && runtime.request === undefined && isFetchWrapped();
}

/**
 * `proxied`: whether requests to a URL may use the environment's proxy. On Node, all requests go directly. `ca`: the CAs
 * to trust, as PEM.
 */
export async function newHttpClient(
  proxied: (url: string) => boolean,
  ca?: string,
  { request }: Runtime = runtime,
): Promise<HttpClient> {
  if (request !== undefined) return { pass: request, send: sendBy(request), close: () => Promise.resolve() };
  const client = await newHttp1Client(proxied, ca);
  const { connectHttp2, hasProxy } = runtime;
  if (connectHttp2 === undefined) return client;
  const isDirect = (url: string): boolean => !(hasProxy?.() && proxied(url));
  const both = withHttp2(client, (origin, signal) => connectHttp2(origin, ca, signal), isDirect);
  return { ...both, send: (url, outgoing) => (usesWrappedFetch() ? client : both).send(url, outgoing) };
}

export async function newHttp1Client(
  proxied: (url: string) => boolean,
  ca: string | undefined,
): Promise<HttpClient> {
  if (runtime.name === "node") return (await import("./undici.ts")).newUndiciClient(ca);
  const trust = ca === undefined ? null : trusting(ca);
  const byFetch = passByFetch((url) => trust?.of(!proxied(url)) ?? (proxied(url) ? {} : directly()));
  const { longLived } = runtime;
  const pass: Pass = longLived === undefined ? byFetch : (url, outgoing) => {
    const mayBlock = fetches >= fetchesMax && runtime.name === "bun" || isLongLived(url, outgoing);
    if (mayBlock && !usesWrappedFetch() && !(proxied(url) && runtime.hasProxy?.())) {
      return longLived.send(url, outgoing, ca);
    }
    fetches++;
    return byFetch(url, outgoing).finally(() => fetches--);
  };
  return { pass, send: sendBy(pass), close: () => Promise.resolve(trust?.close()) };
}
