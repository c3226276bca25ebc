/** Node: everything is made of `node:` builtins. The runtimes for Bun and Deno replace parts of this. */
import { versions } from "node:process";
import type { Runtime, TrustingOptions } from "../runtime.ts";
import { common } from "./common.ts";
import { openDatagrams } from "./datagrams.ts";
import { openDisk } from "./disk.ts";
import { connectHttp2 } from "./http2_client.ts";
import { openStream } from "./http2_stream.ts";
import type { WholeBodies } from "./serve.ts";
import { serveHttp } from "./serve_node.ts";
import { checkStandardLibrary } from "./standard_library.ts";
import { collectInV8 } from "./v8_gc.ts";

checkStandardLibrary();

export const runtime: Runtime = {
  ...common,
  name: "node",
  version: versions.node,
  openDisk: (directory) => openDisk(directory, { flags: true }),
  serveHttp,
  openStream,
  connectHttp2,
  openDatagrams,
  // V8 counts the memory of arrays, and collects soon enough by itself.
  collectGarbage: () => {},
  giveMemoryBack: collectInV8,
};

/** No options are needed: on Node, requests to other nodes go through undici, which uses no proxy. */
export const directly = (): RequestInit => ({});

/** Node's `fetch` has no such option. The CA is given to undici instead. */
export const trusting = (_ca: string): TrustingOptions => ({ of: directly, close: () => {} });

/** A response body, in the form that this runtime's server sends fastest. */
export const bodyOf = (bytes: Uint8Array<ArrayBuffer>): BodyInit => bytes;

/** This server sends the `Content-Length` of a stream too. */
export const wholeBodies: WholeBodies | null = null;

export { clientAddress, connectionOf } from "./client_address.ts";
