/** The replies to peer calls are assembled in memory, so only a limited number of large ones arrive at a time. */
import { expect, test } from "bun:test";
import { bodyWindowBytes } from "../../../../edge/network/forwarding/frames.ts";
import { IncomingBody } from "../../../../edge/network/forwarding/incoming_body.ts";
import { peerTransport } from "../../../../edge/network/forwarding/peer_calls.ts";
import { writeU32 } from "../../../../services/memory/bytes.ts";
import { until } from "../../../harness/until.ts";

const chunkBytes = 64 << 10;

/** A serving node that sends a reply as far as it has credit. */
class Sender {
  readonly body: IncomingBody;
  readonly #bytes: Uint8Array;
  #credit = bodyWindowBytes;
  sentBytes = 0;
  /** The sender stalls here. */
  untilBytes: number;

  constructor(replyBytes: number, untilBytes: number) {
    this.#bytes = new Uint8Array(replyBytes);
    writeU32(this.#bytes, 0, replyBytes - 4);
    this.untilBytes = untilBytes;
    this.body = new IncomingBody(bodyWindowBytes, { spareBytes: 0 }, {
      onCredit: (bytes) => {
        this.#credit += bytes;
        queueMicrotask(() => this.send());
      },
      onCancel: () => {},
    });
    this.send();
  }

  send(): void {
    while (this.#credit > 0 && this.sentBytes < Math.min(this.untilBytes, this.#bytes.byteLength)) {
      this.#credit -= chunkBytes;
      this.body.push(this.#bytes.subarray(this.sentBytes, this.sentBytes += chunkBytes));
      if (this.sentBytes === this.#bytes.byteLength) this.body.end("complete");
    }
  }
}

test("a large reply gets no credit until there is room for it, and small ones pass", async () => {
  const largeBytes = 4 * bodyWindowBytes;
  const [first, second, small] = [
    new Sender(largeBytes, largeBytes - chunkBytes),
    new Sender(largeBytes, Infinity),
    new Sender(chunkBytes, Infinity),
  ];
  const call = (node: number): Promise<IncomingBody> => Promise.resolve([first, second, small][node]!.body);
  const transport = peerTransport({ call, serveCallsWith: () => {} }, (nodes) => nodes, largeBytes);
  const [broken, waiting, passing] = [0, 1, 2].map(async (node) => {
    const replies = await Array.fromAsync(
      transport.send(node, new Uint8Array(), new AbortController().signal, false),
    );
    return replies.map(({ byteLength }) => byteLength);
  });
  expect(await passing).toEqual([chunkBytes - 4]);
  await until("the first has stalled", () => first.sentBytes === first.untilBytes);
  expect(second.sentBytes).toBe(bodyWindowBytes);
  first.body.end(new Error("the link broke"));
  await expect(broken).rejects.toMatchObject({ code: "unreachable", outcome: "unknown" });
  expect(await waiting).toEqual([largeBytes - 4]);
});
