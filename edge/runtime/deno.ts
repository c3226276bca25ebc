/**
 * Deno: HTTP uses its own server and client, because its node:http2 ends the process when a peer closes the
 * connection at the wrong moment.
 */
import type { CarillonError } from "../../core/errors.ts";
import { errorFrom } from "../../core/reasons.ts";
import type { Runtime, TrustingOptions } from "../runtime.ts";
import { common } from "./common.ts";
import { openDatagrams } from "./deno_datagrams.ts";
import { connectHttp2, longLived, newDirectClient } from "./deno_direct.ts";
import { openDisk } from "./disk.ts";
import { openFetchStream } from "./fetch_stream.ts";
import { hasProxy } from "./proxy_variables.ts";
import type { WholeBodies } from "./serve.ts";
import { serveHttp } from "./serve_deno.ts";
import { arrayBytesInV8, collectInV8 } from "./v8_gc.ts";

export { clientAddress, connectionOf } from "./client_address.ts";
export { directly } from "./deno_direct.ts";

/** On Deno 2.7, a node wrote a superblock that no later start could read. */
const damagesFiles: boolean = /^(1|2\.[0-7])\./.test(Deno.version.deno);

export const runtime: Runtime = {
  ...common,
  name: "deno",
  version: Deno.version.deno,
  // Deno's node:fs silently drops the flags that it does not know.
  openDisk: (directory) =>
    damagesFiles ? Promise.reject(tooOld(directory)) : openDisk(directory, { flags: false }),
  resources: { ...common.resources, streamBufferBytes: 256 << 10 },
  serveHttp,
  openStream(url, headers, events) {
    // Each client has its own connection, so a stalled link does not block others.
    const client = newDirectClient({ http1: false, http2: true, poolMaxIdlePerHost: 0 });
    return openFetchStream(url, headers, {
      onAnswer: (status, header) => events.onAnswer?.(status, header),
      onOpen: () => events.onOpen(),
      onBytes: (bytes) => events.onBytes?.(bytes),
      onDrain: () => events.onDrain(),
      onClose(reason: string): void {
        client.close();
        events.onClose(reason);
      },
    }, { client });
  },
  connectHttp2,
  longLived,
  hasProxy,
  openDatagrams,
  // V8 counts the memory of arrays, and collects soon enough by itself.
  collectGarbage: () => {},
  giveMemoryBack: collectInV8,
  arrayBytes: arrayBytesInV8,
};

function tooOld(directory: string): CarillonError {
  return errorFrom("config", {
    kind: "unusable-directory",
    subject: directory,
    action: `use "${directory}"`,
    text: `Deno ${Deno.version.deno} would damage it`,
    remark: ". Nothing was written. Use Deno 2.8 or later",
  });
}

/** Deno trusts the CA in addition to its own. */
export function trusting(ca: string): TrustingOptions {
  const clients = [Deno.createHttpClient({ caCerts: [ca] }), newDirectClient({ caCerts: [ca] })];
  return {
    of: (isDirect) => ({ client: clients[Number(isDirect)] }) as RequestInit,
    close: () => clients.splice(0).forEach((client) => client.close()),
  };
}

/** A response body, in the form that this runtime's server sends fastest. */
export const bodyOf = (bytes: Uint8Array<ArrayBuffer>): BodyInit => bytes;

/** This server sends the `Content-Length` of a stream too. */
export const wholeBodies: WholeBodies | null = null;
