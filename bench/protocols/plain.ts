/** Puts through the runtime's own HTTP/2 client, so that neither a library nor our generator is part of the measurement. */
import type { Buffer } from "node:buffer";
import { connect } from "node:http2";
import { plainPut } from "./request.ts";

export interface PlainClient {
  /** Rejects unless the server reports success. */
  put(key: string): Promise<void>;
  close(): void;
}

/** The puts go to the hosts in turn. */
export function connectPlain(
  dialect: "carillon" | "etcd",
  hosts: readonly string[],
  value: Buffer,
): PlainClient {
  const sessions = hosts.map((host) => connect(`http://${host}`));
  let sent = 0;
  return {
    put: (key) =>
      new Promise((resolve, reject) => {
        const { headers, body } = plainPut(dialect, key, value);
        const stream = sessions[sent++ % sessions.length]!.request(headers);
        let isApplied = false;
        // gRPC responds with 200 even if the call fails.
        if (dialect === "etcd") {
          stream.on("trailers", (trailers) => isApplied = trailers["grpc-status"] === "0");
        } else stream.on("response", (response) => isApplied = response[":status"]! < 300);
        stream.on("end", () =>
          isApplied ? resolve() : reject(new Error(`Cannot put "${key}": ${dialect} refused it`)));
        stream.on("error", reject).resume().end(body);
      }),
    close: () => sessions.forEach((session) => session.close()),
  };
}
