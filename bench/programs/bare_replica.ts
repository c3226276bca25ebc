/**
 * The least that a replicated put needs. The leader sends each request body to two followers, all three sync it in
 * batches, and the leader responds once two have. There is no state, no encryption and no file management.
 * Arguments: the file, the server's port, and for the leader the ports of its followers.
 */
import { constants, openSync, write, writeFileSync } from "node:fs";
import { connect, createServer, type Socket } from "node:net";
import { until } from "../../tests/harness/until.ts";

const [path, port, ...followers] = process.argv.slice(2);
const sectorBytes = 4_096;
const fileBytes = 16 << 20;
writeFileSync(path!, new Uint8Array(fileBytes), { flush: true });
const file = openSync(path!, constants.O_RDWR | constants.O_DSYNC);

/** Returns a function that appends to the file, which is overwritten in a circle. `onSynced` gets the total bytes. */
function journal(onSynced: (bytes: number) => void): (bytes: Uint8Array) => void {
  const waiting: Uint8Array[] = [];
  let [offset, total, isWriting] = [0, 0, false];
  const pump = (): void => {
    if (isWriting || waiting.length === 0) return;
    isWriting = true;
    const bytes = waiting.reduce((sum, { length }) => sum + length, 0);
    const batch = Buffer.concat(waiting.splice(0), Math.ceil(bytes / sectorBytes) * sectorBytes);
    if (offset + batch.length > fileBytes) offset = 0;
    write(file, batch, 0, batch.length, offset, (error) => {
      if (error) throw error;
      offset += batch.length;
      isWriting = false;
      pump();
      onSynced(total += bytes);
    });
  };
  return (bytes) => (waiting.push(bytes), pump());
}

function follow(leader: Socket): void {
  leader.on("data", journal((bytes) => leader.write(new Uint8Array(Float64Array.of(bytes).buffer))));
}

function dial(port: string): Promise<Socket | null> {
  return new Promise((resolve) => {
    const socket = connect({ host: "127.0.0.1", port: Number(port), noDelay: true }, () => resolve(socket));
    socket.once("error", () => resolve(null));
  });
}

async function lead(): Promise<void> {
  const sockets = await Promise.all(followers.map((port) => until("a follower listens", () => dial(port))));
  const synced = [0, 0, 0];
  const requests: { readonly end: number; readonly respond: () => void }[] = [];
  const onSynced = (server: number, bytes: number): void => {
    synced[server] = bytes;
    const durable = synced.toSorted((a, b) => a - b)[1]!;
    while (requests.length > 0 && requests[0]!.end <= durable) requests.shift()!.respond();
  };
  const append = journal((bytes) => onSynced(0, bytes));
  for (const [at, socket] of sockets.entries()) {
    socket.on("data", (counts: Buffer) => onSynced(at + 1, counts.readDoubleLE(counts.length - 8)));
  }
  const bodies: Uint8Array[] = [];
  const replicate = (): void => {
    const batch = Buffer.concat(bodies.splice(0));
    for (const socket of sockets) socket.write(batch);
    append(batch);
  };
  let end = 0;
  Bun.serve({
    hostname: "127.0.0.1",
    port: Number(port),
    http2: true,
    async fetch(request) {
      const body = await request.bytes();
      if (bodies.push(body) === 1) setImmediate(replicate);
      await new Promise<void>((respond) => requests.push({ end: end += body.length, respond }));
      return new Response("{}");
    },
  });
}

if (followers.length > 0) await lead();
else createServer({ noDelay: true }, follow).listen(Number(port), "127.0.0.1");
