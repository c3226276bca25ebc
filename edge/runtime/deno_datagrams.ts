/**
 * UDP sockets of Deno's own, because its node:dgram takes a thousand times as long per datagram. They have
 * the system's buffers of about 200 KiB, and no way to ask for larger ones.
 */
import type { DatagramEvents, DatagramSocket } from "../runtime.ts";
import { mappedAddress, ownAddress, plainAddress } from "./addresses.ts";
import { deliver } from "./deliver.ts";
import { cannotListen } from "./listen.ts";
import { localDatagramBytes } from "./local_mtu.ts";

/** Longer datagrams are truncated. A buffer of the maximum size would make each receive nine times slower. */
const datagramBytesMax = 2_048;

export async function openDatagrams(
  { host, port }: { readonly host: string; readonly port: number },
  events: DatagramEvents,
): Promise<DatagramSocket> {
  const address = await ownAddress({ host, port });
  const socket = bind(address, port);
  const nameOf = address.includes(":") ? mappedAddress : (host: string): string => host;
  let closed = false;
  const receive = async (): Promise<void> => {
    while (!closed) {
      try {
        const [bytes, from] = await socket.receive(new Uint8Array(datagramBytesMax));
        const { hostname, port } = from as Deno.NetAddr;
        deliver(events, { host: plainAddress(hostname), port, bytes });
      } catch (error) {
        if (closed) return;
        events.onError((error as Error).message);
      }
    }
  };
  const received = receive();
  return {
    host,
    port: (socket.addr as Deno.NetAddr).port,
    datagramBytesMax,
    localDatagramBytes,
    send(datagrams): void {
      for (const { host, port, bytes } of datagrams) {
        if (!closed) socket.send(bytes, { transport: "udp", hostname: nameOf(host), port }).catch(ignore);
      }
    },
    close(): Promise<void> {
      if (!closed) socket.close();
      closed = true;
      // The port is free once the last `receive` has ended.
      return received;
    },
  };
}

function bind(hostname: string, port: number): Deno.DatagramConn {
  try {
    return Deno.listenDatagram({ transport: "udp", hostname, port });
  } catch (error) {
    throw cannotListen({ host: hostname, port }, error);
  }
}

/** The datagram is too long, or there is no route to its receiver. */
function ignore(): void {}
