/** A host whose event loop is often busy. It sends nothing meanwhile, and then reads what has arrived all at once. */
import type { Millis } from "../../core/ids.ts";
import type { Address, Host, Net } from "./net.ts";

export interface Business {
  /** Busy and free times alternate, each of a random length up to this. */
  readonly busyMsMax: Millis;
  readonly freeMsMax: Millis;
  /** What the socket's buffer holds. Further datagrams are dropped. */
  readonly datagramsMax: number;
}

export function makeBusy(net: Net, host: Host, { busyMsMax, freeMsMax, datagramsMax }: Business): void {
  const party = host.party!;
  const prng = net.prng.split(`busy ${host.name}`);
  let waiting: (readonly [Uint8Array, Address])[] | null = null;
  host.party = {
    receive: (bytes, from, now) => {
      if (waiting === null) party.receive(bytes, from, now);
      else if (waiting.length < datagramsMax) waiting.push([bytes, from]);
    },
    take: (now) => waiting === null ? party.take(now) : null,
    get wakeAt() {
      return waiting === null ? party.wakeAt : Infinity;
    },
    wake: (now) => party.wake(now),
  };
  const begin = (): void => {
    waiting = [];
    net.turn(host);
    net.queue.after(prng.range(0, busyMsMax), end);
  };
  const end = (): void => {
    for (const [bytes, from] of waiting!) party.receive(bytes, from, net.now);
    waiting = null;
    net.turn(host);
    net.queue.after(prng.range(0, freeMsMax), begin);
  };
  begin();
}
