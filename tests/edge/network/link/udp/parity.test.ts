/** Parity: the receiver rebuilds a lost packet of a busy lane without waiting for its retransmission. */
import { describe, expect, test } from "bun:test";
import { FrameWriter, readFrames } from "../../../../../edge/network/link/udp/frames.ts";
import { ParityReceiver, ParitySender } from "../../../../../edge/network/link/udp/parity.ts";
import { type Piece, SendStream } from "../../../../../edge/network/link/udp/send_stream.ts";
import { Random } from "../../../../fuzz/random.ts";
import { slow } from "../../../../harness/slow.ts";
import { deaf } from "../../../../wire/attacker.ts";
import { Pair } from "./pair.ts";

const delayMs = 40;

describe("a span", () => {
  /** Five pieces of random lengths, and what a receiver makes of their parity. */
  function span(seed: number): {
    readonly pieces: readonly { readonly start: number; readonly bytes: Uint8Array }[];
    repair(receiver: ParityReceiver): unknown;
  } {
    const random = new Random(seed);
    const all = random.bytes(2_000);
    const [stream, sender, writer] = [new SendStream(2, Infinity), new ParitySender(), new FrameWriter(400)];
    for (let at = 0; at < all.length; at += 77) stream.write(all.subarray(at, at + 77));
    const send = (): Piece => {
      writer.begin(50 + random.below(250));
      return stream.fill(writer, Infinity)!;
    };
    send();
    const sent = Array.from({ length: 5 }, send);
    for (const piece of sent) sender.sent(piece, false, 80, 0);
    sender.closeDue(10);
    writer.begin(400);
    sender.fill(writer);
    return {
      pieces: sent.map(({ start, end }) => ({ start, bytes: all.slice(start, end) })),
      repair: (receiver) => {
        let repaired: unknown;
        readFrames(writer.view(), {
          ...deaf,
          onParity: (...frame) => void (repaired = receiver.repair(...frame)),
        });
        return repaired;
      },
    };
  }

  test("gives back any one piece, also beside duplicates and other streams, and whatever readers do", () => {
    for (let seed = 0; seed < 200; seed += 1) {
      const { pieces, repair } = span(seed);
      const lost = pieces[seed % 5]!;
      const receiver = new ParityReceiver();
      receiver.keep(4, lost.start, lost.bytes);
      for (const { start, bytes } of pieces.filter((piece) => piece !== lost)) {
        receiver.keep(2, start + 10, bytes.subarray(10, 20));
        receiver.keep(2, start, bytes);
        bytes.fill(0);
      }
      expect(repair(receiver)).toEqual({ id: 2, ...lost });
    }
  });

  test("never gives back wrong bytes if two pieces are missing", () => {
    for (let seed = 0; seed < 200; seed += 1) {
      const { pieces, repair } = span(seed);
      const lost = [pieces[seed % 3]!, pieces[seed % 3 + 1 + seed % 2]!] as const;
      const receiver = new ParityReceiver();
      for (const piece of pieces) if (!lost.includes(piece)) receiver.keep(2, piece.start, piece.bytes);
      const both = { id: 2, start: lost[0].start, bytes: Uint8Array.of(...lost[0].bytes, ...lost[1].bytes) };
      expect([null, both]).toContainEqual(repair(receiver) as null);
    }
  });
});

describe("a link with redundancy", () => {
  function far(): Pair {
    const pair = new Pair({ seed: 1, there: { delayMs, bytesPerMs: 12_500, queue: 1_000 } });
    pair.a.send(2, 300_000);
    pair.net.run(2_000);
    pair.a.connection.setRedundancy(true);
    return pair;
  }

  /** How long the bytes take if their `nth` packet is lost. */
  function takesMs(pair: Pair, stream: number, bytes: number, nth: number): number {
    const sentAt = pair.net.now;
    const { there } = pair.paths;
    there.conditions = { ...there.conditions, drop: [there.counts.sent + nth] };
    pair.a.send(stream, bytes);
    expect(pair.finish(sentAt + 5_000)).toBe(true);
    expect(pair.b.received).toEqual(pair.a.written);
    const tookMs = pair.net.now - sentAt;
    pair.net.run(pair.net.now + 500);
    return tookMs;
  }

  /** The receiver has seen a gap and asked for parity, and has had some. */
  function asked(): Pair {
    const pair = far();
    takesMs(pair, 2, 20_000, 2);
    takesMs(pair, 2, 20_000, 1_000_000);
    return pair;
  }

  /** Bytes on the path for each byte of the stream. */
  function cost(pair: Pair, stream: number, bytes: number): number {
    const before = pair.paths.there.counts.sentBytes;
    takesMs(pair, stream, bytes, 1_000_000);
    return (pair.paths.there.counts.sentBytes - before) / bytes;
  }

  test("repairs any packet of a burst within half a round trip, and still counts it as lost", () => {
    const pair = asked();
    const { lostPackets } = pair.a.connection.stats();
    for (const nth of [1, 5, 10, 12, 15]) expect(takesMs(pair, 2, 21_000, nth)).toBeLessThan(2 * delayMs);
    expect(takesMs(pair, 2, 1_000, 1)).toBeLessThan(2 * delayMs);
    expect(pair.b.connection.stats().repairedPackets).toBe(6);
    expect(pair.a.connection.stats().lostPackets - lostPackets).toBe(6);
  });

  test("sends no parity to a peer that has not asked, since older releases would close the connection", () => {
    expect(cost(far(), 2, 100_000)).toBeLessThan(1.05);
    expect(cost(asked(), 2, 100_000)).toBeGreaterThan(1.1);
  });

  slow.test("sends none for bulk lanes, and little for a lane that saturates the path", () => {
    expect(cost(asked(), 3, 100_000)).toBeLessThan(1.05);
    expect(cost(asked(), 2, 10_000_000)).toBeLessThan(1.06);
  });

  slow.test.each([1, 2, 3])(
    "delivers every byte over a path that loses, repeats and reorders, seed %d",
    (seed) => {
      const there = {
        delayMs,
        bytesPerMs: 12_500,
        queue: 500,
        loss: 0.04,
        duplicate: 0.05,
        reorder: 0.1,
        reorderMs: 15,
      };
      const pair = new Pair({ seed, there });
      pair.a.connection.setRedundancy(true);
      for (let count = 0; count < 300; count += 1) {
        pair.a.send(2 * pair.net.prng.int(3), 1 + pair.net.prng.int(6_000));
        pair.net.run(pair.net.now + pair.net.prng.int(30));
      }
      expect(pair.finish(30_000)).toBe(true);
      expect(pair.b.received).toEqual(pair.a.written);
      expect(pair.b.connection.stats().repairedPackets).toBeGreaterThan(10);
    },
  );
});
