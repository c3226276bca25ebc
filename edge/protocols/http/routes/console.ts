/** `/`: the console, a page that shows the cluster and its data. */
import { fromBase64 } from "../../../../services/memory/text.ts";
import { version } from "../../../version.ts";
import type { ServerContext } from "../context.ts";
import { queryOf } from "../params.ts";
import { gzipBase64, policy, tag } from "./console_page.ts";

const etag = `"${tag}"`;

export function addConsoleRoutes(server: ServerContext): void {
  server.add("GET", "/", (request) => {
    queryOf(request.url, []);
    return consoleResponse(request);
  });
}

/**
 * The page for a browser, or a few lines of text for `curl`. Neither reveals anything about the cluster, so they need
 * no token; the page prompts for one if the node requires it.
 */
export function consoleResponse(request: Request): Response | Promise<Response> {
  const accepts = request.headers.get("accept") ?? "";
  if (!accepts.includes("text/html")) {
    const text = new TextEncoder().encode(introduction(new URL(request.url).origin));
    return withLength(request, text, { "content-type": "text/plain; charset=utf-8", vary: "accept" });
  }
  const headers: Record<string, string> = {
    "content-type": "text/html; charset=utf-8",
    "content-security-policy": policy,
    "cross-origin-opener-policy": "same-origin",
    "referrer-policy": "no-referrer",
    "x-content-type-options": "nosniff",
    // The browser revalidates each time, so that the page always matches the node. The response is usually 304.
    "cache-control": "no-cache",
    vary: "accept, accept-encoding",
    etag,
  };
  // A proxy that compresses changes the tag to W/"…".
  if (request.headers.get("if-none-match")?.includes(etag) === true) {
    return new Response(null, { status: 304, headers });
  }
  if (!/\bgzip\b/.test(request.headers.get("accept-encoding") ?? "")) {
    return unzipped().then((page) => withLength(request, page, headers));
  }
  return withLength(request, gzip(), { ...headers, "content-encoding": "gzip" });
}

/** Sets the length, without which the server would treat the response as a stream. */
function withLength(
  { method }: Request,
  body: Uint8Array<ArrayBuffer>,
  headers: Readonly<Record<string, string>>,
): Response {
  return new Response(method === "HEAD" ? null : body, {
    headers: { ...headers, "content-length": String(body.byteLength) },
  });
}

let bytes: Uint8Array<ArrayBuffer> | null = null;

function gzip(): Uint8Array<ArrayBuffer> {
  return bytes ??= new Uint8Array(fromBase64(gzipBase64)!);
}

async function unzipped(): Promise<Uint8Array<ArrayBuffer>> {
  const page = new Blob([gzip()]).stream().pipeThrough(new DecompressionStream("gzip"));
  return new Uint8Array(await new Response(page).arrayBuffer());
}

function introduction(origin: string): string {
  return `This is a node of Carillon ${version}. In a browser, this address shows the cluster and its data.

  curl -X PUT ${origin}/v1/kv/hello -d world    # write
  curl ${origin}/v1/kv/hello                    # read
  curl ${origin}/v1/cluster                     # nodes, groups and coordinators

If the node has a token, add: -H "Authorization: Bearer $CARILLON_TOKEN"
`;
}
