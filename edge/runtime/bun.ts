/** Bun: its own server speaks HTTP/1.1 and HTTP/2 on one port at a fraction of the cost of node:http2's. */
import { fullGC } from "bun:jsc";
import { Buffer } from "node:buffer";
import { getRandomValues } from "node:crypto";
import { crc32 } from "node:zlib";
import type { Runtime, TrustingOptions } from "../runtime.ts";
import { resolve } from "./addresses.ts";
import { newClock } from "./clock.ts";
import { cryptography } from "./cryptography.ts";
import { openDatagrams } from "./datagrams.ts";
import { openDisk } from "./disk.ts";
import { connectHttp2 } from "./http2_client.ts";
import { openStream } from "./http2_stream.ts";
import { longLived } from "./long_lived_bun.ts";
import { hasProxy } from "./proxy_variables.ts";
import { serveHttp } from "./serve_bun.ts";
import { resources } from "./usage.ts";

const { copy } = Buffer.prototype;

export const runtime: Runtime = {
  name: "bun",
  version: Bun.version,
  clock: newClock(),
  resources,
  openDisk: (directory) => openDisk(directory, { flags: true }),
  serveHttp,
  serveRpc: async (address, serve) => (await import("./serve_rpc.ts")).serveRpc(address, serve),
  openStream,
  longLived,
  connectHttp2,
  hasProxy,
  openDatagrams,
  resolve,
  cryptography,
  entropy: () => getRandomValues(new Uint32Array(1))[0]!,
  crc32: (bytes, seed) => crc32(bytes, seed),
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
export { clientAddress, wholeBodies } from "./serve_bun.ts";
