/** The transport of calls between services (services/call/peers): each reply is a length u32 and its bytes. */
import { CarillonError } from "../../core/errors.ts";
import type { NodeId } from "../../core/ids.ts";
import type { PeerTransport } from "../../services/call/peers/transport.ts";
import { writeU32 } from "../../services/memory/bytes.ts";
import { neverSent } from "../client/failure.ts";
import { frameHeaderBytes, FrameReader } from "../link/frames.ts";
import { bodyWindowBytes, streamWindowBytes } from "./frames.ts";
import type { PeerRequests } from "./peer_requests.ts";

/** Far above the largest page. The description of a group's logs in a backup has no limit of its own. */
const replyBytesMax = 1 << 30;

export function peerTransport(
  requests: Pick<PeerRequests, "call" | "serveCallsWith">,
  nearestFirst: PeerTransport["nearestFirst"],
): PeerTransport {
  return {
    nearestFirst,
    serve: (handler) => requests.serveCallsWith((request, signal) => withLengths(handler(request, signal))),
    async *send(node: NodeId, request, signal, isLongLived) {
      const replies: Uint8Array[] = [];
      const frames = new FrameReader((reply) => void replies.push(reply), replyBytesMax);
      let reader: ReadableStreamDefaultReader<Uint8Array> | null = null;
      try {
        const window = isLongLived ? streamWindowBytes : bodyWindowBytes;
        reader = (await requests.call(node, request, window, signal)).getReader();
        for (let next = await reader.read(); !next.done; next = await reader.read()) {
          frames.push(next.value);
          yield* replies.splice(0);
        }
        reader = null;
      } catch (cause) {
        throw new CarillonError("unreachable", `Cannot call another node: ${(cause as Error).message}`, {
          outcome: neverSent(cause) ? "none" : "unknown",
          cause,
        });
      } finally {
        // It rejects with the error that has been thrown above.
        reader?.cancel().catch(() => {});
      }
    },
  };
}

async function* withLengths(replies: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  for await (const reply of replies) {
    const bytes = new Uint8Array(frameHeaderBytes + reply.byteLength);
    writeU32(bytes, 0, reply.byteLength);
    bytes.set(reply, frameHeaderBytes);
    yield bytes;
  }
}
