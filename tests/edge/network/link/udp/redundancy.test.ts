/** Redundant transmission: a lost ordering message is only milliseconds late, at no cost to other traffic. */
import { describe, expect, test } from "bun:test";
import { Pair } from "./pair.ts";

const delayMs = 75;

/** Two ends that have talked, and know the round trip. */
function far(twice: boolean): Pair {
  const pair = new Pair({ seed: 1, there: { delayMs }, back: { delayMs } });
  pair.a.send(0, 100);
  pair.b.send(0, 100);
  expect(pair.finish(2_000)).toBe(true);
  pair.net.run(3_000);
  pair.a.connection.setRedundancy(twice);
  return pair;
}

/** When 200 bytes are there, of which the first packet is lost. */
function arrivesAfter(pair: Pair, stream: number): number {
  const sentAt = pair.net.now;
  const { there } = pair.paths;
  there.conditions = { ...there.conditions, drop: [there.counts.sent + 1] };
  pair.a.send(stream, 200);
  expect(pair.finish(sentAt + 5_000)).toBe(true);
  expect(pair.b.received).toEqual(pair.a.written);
  return pair.net.now - sentAt;
}

describe("a message that is lost", () => {
  test("arrives a few milliseconds later with redundancy", () => {
    expect(arrivesAfter(far(true), 2)).toBeLessThan(delayMs + 25);
    expect(arrivesAfter(far(true), 0)).toBeLessThan(delayMs + 25);
  });

  test("takes a round trip more otherwise, and what is bulk always does", () => {
    expect(arrivesAfter(far(false), 2)).toBeGreaterThan(2 * delayMs);
    expect(arrivesAfter(far(true), 3)).toBeGreaterThan(2 * delayMs);
  });
});

test("a redundant copy is sent only once", () => {
  const pair = far(true);
  const before = pair.a.connection.stats();
  pair.a.send(2, 200);
  pair.net.run(pair.net.now + 2_000);
  const after = pair.a.connection.stats();
  expect(after.retransmittedBytes - before.retransmittedBytes).toBe(200);
  expect(after.lostPackets).toBe(before.lostPackets);
});

test("the copy is piggybacked on the next packet", () => {
  const packets = (twice: boolean): number => {
    const pair = far(twice);
    const before = pair.a.connection.stats().sentPackets;
    for (let count = 0; count < 50; count += 1) {
      pair.a.send(2, 200);
      pair.net.run(pair.net.now + 10);
    }
    return pair.a.connection.stats().sentPackets - before;
  };
  const once = packets(false);
  expect(once).toBeGreaterThanOrEqual(50);
  expect(packets(true)).toBeLessThanOrEqual(once + 2);
});

test("no copy is sent while the congestion window is full", () => {
  const seconds = 4;
  const carried = (twice: boolean): number => {
    const pair = far(twice);
    const { receivedBytes } = pair.b;
    pair.a.send(2, 10_000_000);
    pair.net.run(pair.net.now + seconds * 1_000);
    return pair.b.receivedBytes - receivedBytes;
  };
  expect(carried(true)).toBeGreaterThan(0.9 * carried(false));
});
