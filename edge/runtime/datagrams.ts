/**
 * UDP sockets through node:dgram. On Bun, the underlying socket sends many datagrams per system call, which
 * halves the cost of each. Bun's public sockets do that too, but keep the kernel's small default buffers and
 * drop bursts.
 *
 * Don't Fragment cannot be set: the kernel fragments a datagram that it knows to exceed the path MTU.
 */
import { createSocket, type RemoteInfo, type Socket } from "node:dgram";
import { isIPv6 } from "node:net";
import { platform } from "node:process";
import type { Datagram, DatagramEvents, DatagramSocket } from "../runtime.ts";
import { mappedAddress, ownAddress, plainAddress } from "./addresses.ts";
import { type ConnectedSocket, ConnectedSockets } from "./connected.ts";
import { deliver } from "./deliver.ts";
import { cannotListen } from "./listen.ts";
import { localDatagramBytes } from "./local_mtu.ts";

/** The default of about 200 KiB overflows during a long tick of the event loop. */
const bufferBytes = 4 << 20;
/** The longest datagram of UDP over IPv4. */
const datagramBytesMax = 65_507;

export async function openDatagrams(
  { host, port }: { readonly host: string; readonly port: number },
  events: DatagramEvents,
): Promise<DatagramSocket> {
  const address = await ownAddress({ host, port });
  const nameOf = isIPv6(address) ? mappedAddress : (host: string): string => host;
  try {
    // An exclusive bind, which throws if the port is in use.
    let socket = await bind(address, port, false);
    const bound = socket.address().port;
    let sendAll = singly(socket, nameOf);
    let connected: ConnectedSockets | null = null;
    const native = nativeSocket(socket);
    if (native !== null) sendAll = batches(native, nameOf);
    if (native !== null && platform === "linux") {
      // The connected sockets are bound to the same port. For that, all sockets on it have to share it.
      await closed(socket);
      socket = await bind(address, bound, true);
      connected = new ConnectedSockets((host, port) =>
        connect(address, bound, { host: nameOf(host), port }, events)
      );
      sendAll = preferring(connected, batches(nativeSocket(socket)!, nameOf));
    }
    attach(socket, events);
    let closing: Promise<void> | null = null;
    return {
      host,
      port: bound,
      datagramBytesMax,
      localDatagramBytes,
      send(datagrams): void {
        if (closing === null) sendAll(datagrams);
      },
      close(): Promise<void> {
        return closing ??= Promise.all([connected?.close(), closed(socket)]).then(() => {});
      },
    };
  } catch (error) {
    throw cannotListen({ host, port }, error);
  }
}

/** `shared`: the port is shared with other sockets of this process and this user that also ask for it. */
function bind(address: string, port: number, shared: boolean): Promise<Socket> {
  return new Promise((resolve, reject) => {
    const type = isIPv6(address) ? "udp6" : "udp4";
    const socket = createSocket({
      type,
      recvBufferSize: bufferBytes,
      sendBufferSize: bufferBytes,
      lookup: asItIs,
      ...(shared ? { reusePort: true } : {}),
    });
    const refused = (error: Error): void => {
      socket.close();
      reject(error);
    };
    socket.once("error", refused);
    socket.bind({ address, port }, () => {
      socket.off("error", refused);
      resolve(socket);
    });
  });
}

function attach(socket: Socket, events: DatagramEvents): void {
  // An error may only be an ICMP port unreachable from a peer's host. The socket still works then.
  socket.on("error", (error) => events.onError(error.message));
  socket.on("message", (bytes: Uint8Array, { address, port }: RemoteInfo) => {
    deliver(events, { host: plainAddress(address), port, bytes });
  });
}

function closed(socket: Socket): Promise<void> {
  return new Promise((done) => socket.close(() => done()));
}

/** Null if the socket cannot be connected. */
async function connect(
  address: string,
  port: number,
  peer: { readonly host: string; readonly port: number },
  events: DatagramEvents,
): Promise<ConnectedSocket | null> {
  const socket = await bind(address, port, true);
  // Until this socket is connected, it may get datagrams that are meant for the first one.
  attach(socket, events);
  const failure = await new Promise<unknown>((resolve) =>
    socket.connect(peer.port, peer.host, resolve as (failure?: Error) => void)
  );
  const native = nativeSocket(socket);
  if (native === null || failure instanceof Error) {
    await closed(socket);
    return null;
  }
  return {
    send: (datagrams) =>
      datagrams.length === 1
        ? Number(native.send(datagrams[0]!.bytes))
        : native.sendMany(datagrams.map(({ bytes }) => bytes)),
    close: () => void socket.close(),
  };
}

type Send = (datagrams: readonly Datagram[]) => void;

function singly(socket: Socket, nameOf: (host: string) => string): Send {
  return (datagrams) => {
    for (const { host, port, bytes } of datagrams) socket.send(bytes, port, nameOf(host), ignore);
  };
}

/** Uses a connected socket if all datagrams go to one address, as in most batches. */
function preferring(connected: ConnectedSockets, others: Send): Send {
  return (datagrams) => {
    if (datagrams.length === 0) return;
    const { host, port } = datagrams[0]!;
    const sent = datagrams.every((one) => one.port === port && one.host === host)
      ? connected.send(datagrams)
      : 0;
    if (sent < datagrams.length) others(sent === 0 ? datagrams : datagrams.slice(sent));
  };
}

function batches(native: NativeSocket, nameOf: (host: string) => string): Send {
  return (datagrams) => {
    let from = 0;
    let failedAt = -1;
    while (from < datagrams.length) {
      // Most batches have one datagram. Sending it without a list saves an eighth of the cost.
      const sent = from === datagrams.length - 1
        ? sendOne(native, datagrams[from]!, nameOf)
        : sendMany(native, datagrams, from, nameOf);
      from += sent;
      if (sent > 0) continue;
      // A send can fail with the pending error of an earlier datagram. The retry then succeeds, or fails
      // because of this datagram.
      if (failedAt === from) from++;
      else failedAt = from;
    }
  };
}

function sendOne(
  native: NativeSocket,
  { host, port, bytes }: Datagram,
  nameOf: (host: string) => string,
): 0 | 1 {
  try {
    return native.send(bytes, port, nameOf(host)) ? 1 : 0;
  } catch {
    return 0;
  }
}

/** Returns how many were sent before the first failure. */
function sendMany(
  native: NativeSocket,
  datagrams: readonly Datagram[],
  from: number,
  nameOf: (host: string) => string,
): number {
  const parts: (Uint8Array | number | string)[] = [];
  for (let at = from; at < datagrams.length; at++) {
    const { host, port, bytes } = datagrams[at]!;
    parts.push(bytes, port, nameOf(host));
  }
  try {
    return native.sendMany(parts);
  } catch {
    return 0;
  }
}

interface NativeSocket {
  /** Returns whether the datagram has left. A connected socket needs no port and host. */
  send(bytes: Uint8Array, port?: number, host?: string): boolean;
  /**
   * `parts`: the bytes, port and host of each datagram in turn, or only the bytes if the socket is connected.
   * Returns how many datagrams have left.
   */
  sendMany(parts: readonly (Uint8Array | number | string)[]): number;
}

/**
 * Bun's native socket under a node:dgram socket, or null. It is not public API, so it is detected by its
 * methods.
 */
function nativeSocket(socket: Socket): NativeSocket | null {
  for (const symbol of Object.getOwnPropertySymbols(socket)) {
    const state = Reflect.get(socket, symbol) as {
      readonly handle?: { readonly socket?: Partial<NativeSocket> };
    } | undefined;
    const native = state?.handle?.socket;
    if (typeof native?.send === "function" && typeof native.sendMany === "function") {
      return native as NativeSocket;
    }
  }
  return null;
}

/** Peers are addressed by IP address, so there is nothing to look up before sending. */
function asItIs(
  host: string,
  _: unknown,
  callback: (error: null, address: string, family: number) => void,
): void {
  callback(null, host, isIPv6(host) ? 6 : 4);
}

function ignore(): void {}
