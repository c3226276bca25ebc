/** The transport of calls between services (services/call/peers): each reply is a length u32 and its bytes. */
import { CarillonError } from "../../../core/errors.ts";
import type { NodeId } from "../../../core/ids.ts";
import type { PeerTransport } from "../../../services/call/peers/transport.ts";
import { readU32, writeU32 } from "../../../services/memory/bytes.ts";
import { neverSent } from "../../requests/failure.ts";
import { frameHeaderBytes, FrameReader } from "../link/frames.ts";
import { bodyWindowBytes, streamWindowBytes } from "./frames.ts";
import type { IncomingBody } from "./incoming_body.ts";
import type { PeerRequests } from "./peer_requests.ts";
import { heldBytesMax } from "./responder.ts";

/** Far above the largest page. The description of a group's logs in a backup has no limit of its own. */
const replyBytesMax = 1 << 30;

/** `largeBytesMax`: the memory for large replies that are arriving. */
export function peerTransport(
  requests: Pick<PeerRequests, "call" | "serveCallsWith">,
  nearestFirst: PeerTransport["nearestFirst"],
  largeBytesMax: number = heldBytesMax,
): PeerTransport {
  const room = new Room(largeBytesMax);
  return {
    nearestFirst,
    serve: (handler) => requests.serveCallsWith((request, signal) => withLengths(handler(request, signal))),
    async *send(node: NodeId, request, signal, isLongLived, isBulk) {
      const replies: Uint8Array[] = [];
      const frames = new FrameReader((reply) => void replies.push(reply), replyBytesMax);
      let body: IncomingBody | null = null;
      let heldBytes = 0;
      try {
        const window = isLongLived ? streamWindowBytes : bodyWindowBytes;
        body = await requests.call(node, request, window, signal, isBulk);
        let chunk = await body.read();
        // A reply is assembled in memory. Until there is room for it, its sender gets no credit.
        const firstBytes = chunk === null ? 0 : readU32(chunk, 0);
        if (firstBytes > window && firstBytes <= replyBytesMax) await room.take(heldBytes = firstBytes);
        for (; chunk !== null; chunk = await body.read()) {
          frames.push(chunk);
          while (replies.length > 0) yield replies.shift()!;
        }
        body = null;
      } catch (cause) {
        throw new CarillonError("unreachable", `Cannot call another node: ${(cause as Error).message}`, {
          outcome: neverSent(cause) ? "none" : "unknown",
          cause,
        });
      } finally {
        body?.cancel();
        if (heldBytes > 0) room.give(heldBytes);
      }
    },
  };
}

/** A budget of bytes, granted in the order of asking. What exceeds it is granted when nothing else is held. */
class Room {
  readonly #bytesMax: number;
  readonly #waiting: { readonly bytes: number; readonly resolve: () => void }[] = [];
  #bytes = 0;

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax;
  }

  take(bytes: number): Promise<void> {
    return new Promise((resolve) => {
      this.#waiting.push({ bytes, resolve });
      this.give(0);
    });
  }

  give(bytes: number): void {
    this.#bytes -= bytes;
    for (
      let next;
      (next = this.#waiting[0]) && (this.#bytes === 0 || this.#bytes + next.bytes <= this.#bytesMax);
    ) {
      this.#bytes += next.bytes;
      this.#waiting.shift()!.resolve();
    }
  }
}

async function* withLengths(replies: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  for await (const reply of replies) {
    const bytes = new Uint8Array(frameHeaderBytes + reply.byteLength);
    writeU32(bytes, 0, reply.byteLength);
    bytes.set(reply, frameHeaderBytes);
    yield bytes;
  }
}
