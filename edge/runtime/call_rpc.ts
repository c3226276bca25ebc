/** Requests over one HTTP/2 connection, with the trailers that gRPC needs and the fetch API lacks. */
import { connect } from "node:http2";
import type { PemPair } from "../runtime.ts";
import { deferEnding } from "./http2_deno.ts";

export interface RpcResponse {
  /** Headers and trailers together. */
  readonly fields: Readonly<Record<string, unknown>>;
  readonly chunks: readonly Uint8Array[];
}

export interface RpcConnection {
  /** Rejects with the system's error if the connection fails or the response takes too long. */
  post(path: string, headers: Readonly<Record<string, string>>, body: Uint8Array): Promise<RpcResponse>;
  close(): void;
}

const windowBytes = 4 << 20;

export function connectRpc(
  origin: string,
  tls: Partial<PemPair> & { readonly ca?: string },
  timeoutMs: number,
): RpcConnection {
  const session = connect(origin, { ...tls, settings: { initialWindowSize: windowBytes } });
  deferEnding(session);
  let failure: Error | null = null;
  session.on("error", (error) => failure ??= error);
  session.on("connect", () => session.destroyed || session.setLocalWindowSize(windowBytes));
  return {
    post: (path, headers, body) =>
      new Promise((resolve, reject) => {
        if (failure !== null) throw failure;
        const fields: Record<string, unknown> = {};
        const chunks: Uint8Array[] = [];
        // Node itself would leave out the brackets of an IPv6 address.
        const authority = new URL(origin).host;
        const stream = session.request({
          ...headers,
          ":method": "POST",
          ":path": path,
          ":authority": authority,
        });
        const timer = setTimeout(() => fail(new Error(`no response within ${timeoutMs} ms`)), timeoutMs);
        const fail = (error: Error): void => {
          clearTimeout(timer);
          reject(failure ?? (error.cause instanceof Error ? error.cause : error));
        };
        stream.on("response", (head) => Object.assign(fields, head))
          .on("trailers", (trailers) => Object.assign(fields, trailers))
          .on("data", (chunk: Uint8Array) => chunks.push(chunk))
          .on("error", fail)
          .on("close", () => {
            if (fields[":status"] === undefined) return fail(new Error("the connection was closed"));
            clearTimeout(timer);
            resolve({ fields, chunks });
          })
          .end(body);
      }),
    close: () => session.destroy(),
  };
}
