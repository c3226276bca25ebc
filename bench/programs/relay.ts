/**
 * A wide-area network below the IP stack: forwards IPv4 packets between TUN devices, with delay, loss and a bottleneck.
 * Device `wanN` belongs to the host whose address ends in N. The argument is the number of hosts. Each line of the input
 * is a `Path`, and is answered with a line once it applies.
 */
import { dlopen, ptr } from "bun:ffi";
import { openSync, readSync, writeSync } from "node:fs";
import process from "node:process";

/** Applies to each direction between any two hosts. */
export interface Path {
  readonly roundTripMs: number;
  readonly lossPercent?: number;
  /** The rate of a bottleneck, which queues one round trip of packets. */
  readonly megabits?: number | undefined;
  /** Additional loss of UDP packets only. */
  readonly udpLossPercent?: number | undefined;
  /** A policer drops UDP packets above this rate. */
  readonly udpMegabits?: number | undefined;
}

/** One direction between two hosts. */
interface Line {
  readonly target: number;
  readonly packets: { readonly dueAt: number; readonly bytes: Uint8Array }[];
  /** When the bottleneck and the policer have passed all that they accepted. */
  freeAt: number;
  udpFreeAt: number;
}

const { symbols: libc } = dlopen("libc.so.6", {
  ioctl: { args: ["i32", "u64", "ptr"], returns: "i32" },
  poll: { args: ["ptr", "u64", "i32"], returns: "i32" },
  read: { args: ["i32", "ptr", "u64"], returns: "i32" },
  write: { args: ["i32", "ptr", "u64"], returns: "i32" },
});
const [tunSetIff, iffTun, iffNoPi, readWrite, nonBlocking, pollIn] = [0x400454ca, 1, 0x1000, 2, 0x800, 1];
const udpProtocol = 17;
const policerBurstMs = 100;

const devices = Array.from({ length: Number(process.argv[2]) }, (_, at) => openDevice(`wan${at + 1}`));
const lines = devices.map(() =>
  devices.map((target): Line => ({ target, packets: [], freeAt: 0, udpFreeAt: 0 }))
);
const allLines = lines.flat();
/** An array of `struct pollfd`: the devices, then the input. */
const polled = new Int32Array([...devices, 0].flatMap((descriptor) => [descriptor, pollIn]));
const buffer = Buffer.alloc(65_536);
let path: Path = { roundTripMs: 0 };

for (let waitMs = -1;; waitMs = deliver()) {
  libc.poll(ptr(polled), devices.length + 1, waitMs);
  for (const [source, device] of devices.entries()) {
    for (let length; (length = libc.read(device, ptr(buffer), buffer.length)) > 0;) accept(source, length);
  }
  if (polled.at(-1) === pollIn) continue;
  const length = readSync(0, buffer);
  if (length === 0) break;
  path = JSON.parse(buffer.toString("utf8", 0, length));
  writeSync(1, "\n");
}

function openDevice(name: string): number {
  const descriptor = openSync("/dev/net/tun", readWrite | nonBlocking);
  const request = Buffer.alloc(40);
  request.write(name);
  request.writeUInt16LE(iffTun | iffNoPi, 16);
  if (libc.ioctl(descriptor, tunSetIff, ptr(request)) < 0) throw new Error(`Cannot create device ${name}`);
  return descriptor;
}

function accept(source: number, length: number): void {
  const line = buffer[0]! >> 4 === 4 ? lines[source]![buffer[19]! - 1] : undefined;
  if (line === undefined) return;
  const now = performance.now();
  const sendMs = (megabits = Infinity): number => length * 8 / megabits / 1_000;
  if (buffer[9] === udpProtocol) {
    if (isLost(path.udpLossPercent) || line.udpFreeAt > now + policerBurstMs) return;
    line.udpFreeAt = Math.max(now, line.udpFreeAt) + sendMs(path.udpMegabits);
  }
  if (isLost(path.lossPercent) || line.freeAt > now + path.roundTripMs) return;
  line.freeAt = Math.max(now, line.freeAt) + sendMs(path.megabits);
  const bytes = new Uint8Array(buffer.subarray(0, length));
  line.packets.push({ dueAt: line.freeAt + path.roundTripMs / 2, bytes });
}

function isLost(percent = 0): boolean {
  return Math.random() * 100 < percent;
}

/** Returns the milliseconds until the next packet is due, or -1 if there is none. */
function deliver(): number {
  const now = performance.now();
  let nextAt = Infinity;
  for (const { target, packets } of allLines) {
    while (packets.length > 0 && packets[0]!.dueAt <= now) {
      const { bytes } = packets.shift()!;
      libc.write(target, ptr(bytes), bytes.length);
    }
    nextAt = Math.min(nextAt, packets[0]?.dueAt ?? Infinity);
  }
  return nextAt === Infinity ? -1 : Math.ceil(nextAt - now);
}
