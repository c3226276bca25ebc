/** Bun: its own server speaks HTTP/1.1 and HTTP/2 on one port at a fraction of the cost of node:http2's. */
import { fullGC } from "bun:jsc";
import { Buffer } from "node:buffer";
import type { Runtime, TrustingOptions } from "../runtime.ts";
import { common } from "./common.ts";
import { openDatagrams } from "./datagrams.ts";
import { openDisk } from "./disk.ts";
import { connectHttp2 } from "./http2_client.ts";
import { openStream } from "./http2_stream.ts";
import { longLived } from "./long_lived_bun.ts";
import { hasProxy } from "./proxy_variables.ts";
import { serveHttp } from "./serve_bun.ts";

const { copy } = Buffer.prototype;

export const runtime: Runtime = {
  ...common,
  name: "bun",
  version: Bun.version,
  openDisk: (directory) => openDisk(directory, { flags: true }),
  serveHttp,
  openStream,
  longLived,
  connectHttp2,
  hasProxy,
  openDatagrams,
  // Bun remembers each view of long-lived memory until the next garbage collection, which costs more than the copy.
  copyPart: (source, from, to, target, at) => void copy.call(source, target, at, from, to),
  collectGarbage: () => void fullGC(),
  giveMemoryBack: () => Bun.gc(true),
};

/** The options with which `fetch` uses no proxy, even if the environment names one. */
export const directly = (): RequestInit => ({ proxy: false }) as RequestInit;

export function trusting(ca: string): TrustingOptions {
  return { of: (isDirect) => ({ ...isDirect && directly(), tls: { ca } }) as RequestInit, close: () => {} };
}

export { bodyOf } from "./bodies_bun.ts";
export { clientAddress, connectionOf, wholeBodies } from "./serve_bun.ts";
