/** While both ends of a long path send steadily, their ACKs wait for their next packets. */
import { expect, test } from "bun:test";
import { Pair } from "./pair.ts";

const rttMs = 80;
const beatMs = 30;

/** Both ends send a note in every beat, half a beat apart. */
function exchange(pair: Pair, beats: number): void {
  for (let half = 0; half < 2 * beats; half++) {
    pair[half % 2 === 0 ? "a" : "b"].send(0, 200);
    pair.net.run(pair.net.now + beatMs / 2);
  }
}

/** The ends have exchanged their first hundred packets, which are acknowledged early. */
function steady(delayMs = rttMs / 2): Pair {
  const pair = new Pair({ seed: 1, there: { delayMs, bytesPerMs: Infinity } });
  exchange(pair, 150);
  return pair;
}

function packetsFor(pair: Pair, beats: number): number {
  const before = pair.paths.there.counts.sent;
  exchange(pair, beats);
  return pair.paths.there.counts.sent - before;
}

/** How long a note takes whose first packet is lost, if the exchange continues meanwhile or not. */
function recoveryMs(pair: Pair, continues: boolean): number {
  const { net, a, b, paths: { there } } = pair;
  there.conditions = { ...there.conditions, drop: [there.counts.sent + 1] };
  const sentAt = net.now;
  a.send(0, 200);
  const { askedBytes } = a;
  while (!net.run(net.now + beatMs, () => b.receivedBytes >= askedBytes)) if (continues) a.send(0, 200);
  return Math.round(net.now - sentAt);
}

test("steady notes need no ACK packets, and the waits cause no retransmission and do not count as RTT", () => {
  const pair = steady();
  expect(packetsFor(pair, 100)).toBe(100);
  pair.net.run(pair.net.now + 1_000);
  for (const { connection } of [pair.a, pair.b]) {
    expect(connection.stats()).toMatchObject({ retransmittedPackets: 0, probeTimeouts: 0, inFlightBytes: 0 });
    expect(connection.stats().rttMs).toBeCloseTo(rttMs, 0);
  }
});

test("on a lossy or a short path, each note is acknowledged as usual", () => {
  const lossy = steady();
  lossy.b.connection.setRedundancy(true);
  expect(packetsFor(lossy, 100)).toBeGreaterThanOrEqual(199);
  expect(packetsFor(steady(2), 100)).toBe(200);
});

test("the next note reveals a loss immediately", () => {
  expect(recoveryMs(steady(), true)).toBe(beatMs + 1.5 * rttMs);
});

test("the last note is probed half an RTT later than usual, and one after a pause is not", () => {
  const paused = steady();
  paused.net.run(paused.net.now + 2 * rttMs);
  expect([recoveryMs(steady(), false), recoveryMs(paused, false)]).toEqual([2 * rttMs + 6, 1.5 * rttMs + 6]);
});

test("a burst that needs the window is acknowledged as usual", () => {
  const pair = steady();
  const { a, net } = pair;
  const sentAt = net.now;
  a.send(2, Math.ceil(a.connection.stats().windowBytes * 0.6));
  expect(pair.finish(sentAt + 1_000)).toBe(true);
  expect(net.run(net.now + rttMs / 2 + 6, () => a.connection.stats().inFlightBytes === 0)).toBe(true);
});
