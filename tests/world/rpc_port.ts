/** The etcd port of a simulated process. It carries the JSON gateway; gRPC would need trailers. */
import { afterHost } from "../../edge/runtime/sent_path.ts";
import { ClientGone, type Exchange, type RpcAddress, type RpcServer } from "../../edge/runtime/serve_rpc.ts";
import type { HttpCall } from "./http_call.ts";
import type { Incarnation } from "./machine.ts";
import { hostOf } from "./network.ts";
import { Port } from "./port.ts";

export function openRpcPort(
  incarnation: Incarnation,
  address: RpcAddress,
  serve: (exchange: Exchange) => void,
): RpcServer {
  const port = new Port(incarnation, address, { serve: (call) => serve(exchangeOf(call)) });
  return {
    host: port.host,
    port: port.port,
    close: (withinMs) => port.close(withinMs),
    drain: () => port.stopListening(),
    changeClientCa: () => {},
  };
}

function exchangeOf(call: HttpCall): Exchange {
  let unread = call.body;
  let isClosed = false;
  let blocked: Promise<void> | null = null;
  call.whenClosed(() => isClosed = true);
  return {
    method: call.method,
    path: call.url.slice(afterHost(call.url)),
    authority: call.headers["host"]!,
    commonName: null,
    connection: call,
    header: (name) => call.headers[name],
    address: () => hostOf(call.from),
    read() {
      if (isClosed) return Promise.reject(new ClientGone());
      const bytes = unread;
      unread = null;
      return Promise.resolve(bytes);
    },
    whenClosed: (callback) => call.whenClosed(callback),
    respond: (status, headers, isLast) =>
      isLast ? call.reply({ status, headers }, null) : call.respond({ status, headers }),
    write(bytes) {
      const written = blocked = call.write(bytes);
      return written.then(() => void (blocked === written && (blocked = null)));
    },
    get blocked() {
      return blocked;
    },
    abort: () => call.cut(),
    end(bytes) {
      if (bytes !== undefined) void call.write(bytes);
      call.end();
    },
  };
}
