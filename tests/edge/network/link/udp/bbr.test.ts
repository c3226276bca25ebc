/** Congestion control on a simulated bottleneck of 10 Mbit/s and 60 ms. Headers take 5 % of its rate. */
import { describe, expect, test } from "bun:test";
import { FairShare } from "../../../../../edge/network/link/udp/bbr/fair_share.ts";
import { LossSignal } from "../../../../../edge/network/link/udp/bbr/loss_signal.ts";
import { slow } from "../../../../harness/slow.ts";
import { Prng } from "../../../../sim/prng.ts";
import { Bottleneck } from "../../../../wire/bottleneck.ts";
import { makeBusy } from "../../../../wire/busy.ts";
import type { Pair } from "../../../../wire/pair.ts";
import type { Conditions } from "../../../../wire/path.ts";

const bottlenecks = {
  "a shallow buffer": { queue: 8 },
  "a buffer of one BDP": { queue: 50 },
  "a deep buffer": { queue: 300 },
  "a policer": { bytesPerMs: 125_000, queue: 1_000, policer: { bytesPerMs: 1_250, burstBytes: 25_000 } },
} satisfies Record<string, Partial<Conditions>>;

function bottleneck(conditions: Partial<Conditions>): Bottleneck {
  return new Bottleneck(1, { delayMs: 30, ...conditions });
}

describe.each(Object.entries(bottlenecks))("at %s, a link", (_, conditions) => {
  slow.test("alone uses the path, with little loss and a short queue", () => {
    const path = bottleneck(conditions);
    const link = path.bulk();
    path.run(2_000);
    const { shares, dropped, queueMs } = path.run(8_000, [link]);
    expect(shares[0]).toBeGreaterThan(0.75);
    expect(dropped).toBeLessThan(0.02);
    expect(queueMs).toBeLessThan(30);
  });

  slow.test.each(["cubic", "reno", "link"] as const)("shares the path with a later %s flow", (kind) => {
    const path = bottleneck(conditions);
    const link = path.bulk();
    path.run(2_000);
    const other = kind === "link" ? path.bulk() : path.tcp(kind);
    path.run(4_000);
    const { shares, dropped } = path.run(12_000, [link, other]);
    expect(Math.min(...shares)).toBeGreaterThan(0.15);
    expect(dropped).toBeLessThan(0.05);
  });
});

slow.test.each([
  [10, 60],
  [40, 200],
  [40, 40],
])(
  "six links at %d Mbit/s and a buffer of %d and two TCP flows each get half their share",
  (megabits, queue) => {
    const path = bottleneck({ bytesPerMs: 125 * megabits, queue });
    const links = Array.from({ length: 6 }, () => path.bulk());
    const flows = [path.tcp("cubic"), path.tcp("cubic")];
    path.run(6_000);
    // As many packets at either rate: a window of ten packets swings widely over a few seconds.
    const { shares, dropped } = path.run(320_000 / megabits, [...flows, ...links]);
    const total = shares.reduce((sum, share) => sum + share);
    expect(total).toBeGreaterThan(0.9);
    expect(Math.min(...shares)).toBeGreaterThan(total / shares.length / 2);
    expect(dropped).toBeLessThan(0.02);
  },
  60_000,
);

slow.test("three links share a bottleneck with random loss", () => {
  const path = bottleneck({ bytesPerMs: 2_500, queue: 60, loss: 0.01 });
  const links = [path.bulk(), path.bulk(), path.bulk()];
  path.run(12_000);
  expect(Math.min(...path.run(8_000, links).shares)).toBeGreaterThan(0.15);
}, 60_000);

describe("a link", () => {
  slow.test.each([[40, 1], [80, 3]])(
    "does not probe at the rate of a burst that a policer has let through (%d ms, %d MB)",
    (delayMs, megabytes) => {
      const policer = { bytesPerMs: 1_250, burstBytes: megabytes * 1_000_000 };
      const path = bottleneck({ delayMs, bytesPerMs: 125_000, queue: 1_000, policer });
      const link = path.bulk();
      path.run(2_000);
      const { shares, dropped } = path.run(8_000, [link]);
      expect(shares[0]).toBeGreaterThan(0.85);
      expect(dropped).toBeLessThan(0.05);
    },
  );

  test("in slow start has room for commands during a bulk transfer, since they are sent first", () => {
    const path = bottleneck({ delayMs: 80, bytesPerMs: 12_500, queue: 1_000 });
    const { a, b } = path.link();
    let arrivedBytes = 0;
    b.onStream = (stream, { byteLength }) => void (stream === 2 && (arrivedBytes += byteLength));
    a.connection.write(3, new Uint8Array(8_000_000));
    path.net.turn(a.host);
    path.run(500);
    const { roomBytes } = a.connection;
    expect(a.connection.stats().phase).toBe("startup");
    expect(roomBytes).toBeGreaterThan(50_000);
    a.connection.write(2, new Uint8Array(25_000));
    expect(a.connection.roomBytes).toBe(roomBytes - 25_000);
    path.net.turn(a.host);
    path.run(160);
    expect(arrivedBytes).toBe(25_000);
  });

  test("fills the path within ten round trips", () => {
    const path = bottleneck({ bytesPerMs: 5_000, queue: 200 });
    const link = path.bulk();
    path.run(600);
    expect(path.run(300, [link]).shares[0]).toBeGreaterThan(0.9);
  });

  slow.test.each([0.005, 0.02])("is not slowed by a random loss of %d", (loss) => {
    const path = bottleneck({ bytesPerMs: 2_500, queue: 100, loss });
    const link = path.bulk();
    path.run(1_000);
    expect(path.run(6_000, [link]).shares[0]).toBeGreaterThan(0.8);
  });

  slow.test("is not slowed by random loss between busy hosts, which delay packets as a queue does", () => {
    const path = bottleneck({ bytesPerMs: 2_500, queue: 200, loss: 0.01, jitterMs: 40 });
    const link = path.bulk();
    path.run(1_000);
    expect(path.run(8_000, [link]).shares[0]).toBeGreaterThan(0.8);
  });

  slow.test("learns of random loss that begins later", () => {
    const path = bottleneck({ bytesPerMs: 2_500, queue: 100 });
    const link = path.bulk();
    path.run(4_000);
    path.change({ loss: 0.02 });
    path.run(5_000);
    expect(path.run(4_000, [link]).shares[0]).toBeGreaterThan(0.75);
  });

  slow.test.each([8, 300])(
    "follows the capacity down to a fifth and up again, with a buffer of %d",
    (queue) => {
      const path = bottleneck({ bytesPerMs: 2_500, queue });
      const link = path.bulk();
      path.run(3_000);
      path.change({ bytesPerMs: 500 });
      path.run(queue === 8 ? 4_000 : 12_000);
      const { shares, dropped, queueMs } = path.run(5_000, [link]);
      expect(shares[0]).toBeGreaterThan(0.8);
      expect(dropped).toBeLessThan(0.05);
      expect(queueMs).toBeLessThan(60);
      path.change({ bytesPerMs: 2_500 });
      path.run(4_000);
      expect(path.run(2_000, [link]).shares[0]).toBeGreaterThan(0.7);
    },
  );

  test("follows a route that has become longer", () => {
    const path = bottleneck({ queue: 100 });
    const link = path.bulk();
    path.run(2_000);
    path.change({ delayMs: 250 });
    path.run(12_000);
    expect(path.run(4_000, [link]).shares[0]).toBeGreaterThan(0.7);
  });

  test("keeps sending while it probes the RTT", () => {
    const path = bottleneck({ queue: 100 });
    const two = path.link();
    path.bulk(two);
    path.tcp("cubic");
    const { connection, host } = two.a;
    let [probes, pauseMsMax, lastAt] = [0, 0, 0];
    host.onSend = () => {
      if (connection.stats().phase === "probe-rtt") {
        probes += 1;
        pauseMsMax = Math.max(pauseMsMax, path.net.now - lastAt);
      }
      lastAt = path.net.now;
    };
    path.run(15_000);
    expect(probes).toBeGreaterThan(50);
    expect(pauseMsMax).toBeLessThan(30);
  });

  test("never probes the RTT at the expense of callers who leave it idle", () => {
    const path = bottleneck({ queue: 100 });
    const two = path.link();
    path.callers(4, 1_000, two);
    path.tcp("cubic");
    const phases = new Set<string>();
    two.a.host.onSend = () => void phases.add(two.a.connection.stats().phase);
    path.run(15_000);
    expect([...phases]).not.toContain("probe-rtt");
  });

  test("keeps its rate through a time with little to send", () => {
    const path = bottleneck({ queue: 100 });
    const two = path.link();
    const { connection, host } = two.a;
    const sender = { received: 0 };
    two.b.onStream = (_, { byteLength }) => void (sender.received += byteLength);
    const write = (bytes: number, thenMs: number): number => {
      connection.write(2, new Uint8Array(bytes));
      path.net.turn(host);
      return path.run(thenMs, [sender]).shares[0]!;
    };
    write(2_000_000, 3_000);
    for (let count = 0; count < 200; count += 1) write(100, 100);
    expect(write(2_000_000, 400)).toBeGreaterThan(0.75);
  });

  test("that has lost heartbeats in an outage fills the path as fast as a new one, but for three rounds", () => {
    const path = bottleneck({ bytesPerMs: 5_000, queue: 200 });
    const two = path.link();
    for (let beat = 0; beat < 60; beat += 1) {
      path.change({ loss: beat >= 20 && beat < 40 ? 1 : 0 });
      two.a.connection.datagram(new Uint8Array(50));
      path.net.turn(two.a.host);
      path.run(100);
    }
    expect(two.a.connection.stats().phase).not.toBe("startup");
    const link = path.bulk(two);
    path.run(780);
    expect(path.run(300, [link]).shares[0]).toBeGreaterThan(0.9);
  });
});

describe("on a LAN between hosts that are busy for up to 10 ms at a time, a link", () => {
  function lan(datagramsMax: number): { readonly path: Bottleneck; readonly two: Pair } {
    const path = bottleneck({ delayMs: 0.1, bytesPerMs: 25_000, queue: 1_000 });
    const two = path.link();
    for (const { host } of [two.a, two.b]) {
      makeBusy(path.net, host, { busyMsMax: 10, freeMsMax: 2, datagramsMax });
    }
    return { path, two };
  }

  slow.test.each([150, 3_000])("fills the path, with socket buffers of %d packets", (datagramsMax) => {
    const { path, two } = lan(datagramsMax);
    const link = path.bulk(two);
    path.run(200);
    expect(path.run(400, [link]).shares[0]).toBeGreaterThan(0.85);
  });

  test("sends a caller's 100 KB in one burst, also after it has left startup", () => {
    const { path, two } = lan(3_000);
    const { connection, host } = two.a;
    connection.write(3, new Uint8Array(8_000_000));
    path.net.turn(host);
    path.run(800);
    expect(connection.stats().phase).not.toBe("startup");
    const sentAt: number[] = [];
    host.onSend = ({ bytes }) => void (bytes.byteLength > 1_000 && sentAt.push(path.net.now));
    connection.write(2, new Uint8Array(100_000));
    path.net.turn(host);
    path.run(100);
    expect([sentAt.length, new Set(sentAt).size]).toEqual([70, 1]);
  });
});

describe("the fair share", () => {
  /** After loss events at these levels of the queue, and a loss at a full one with 100 000 bytes in flight. */
  function after(levels: readonly number[], hasProbed = false): FairShare {
    const share = new FairShare();
    for (const level of levels) share.observe(level, hasProbed);
    share.lost(1, 50, 100_000, 100);
    return share;
  }
  const overflows: readonly number[] = Array(8).fill(1);

  test("sets no bound for losses at any RTT, or for those of the link's own probes", () => {
    expect(after(Array.from({ length: 100 }, (_, at) => at % 5 / 4)).flightBytesMax).toBe(Infinity);
    expect(after(overflows, true).flightBytesMax).toBe(Infinity);
  });

  test("falls once per round trip, and only at a full queue", () => {
    const share = after(overflows);
    share.lost(1, 90, 70_000, 150);
    share.lost(0.6, 105, 70_000, 160);
    expect(share.flightBytesMax).toBeCloseTo(70_000);
    share.lost(1, 110, 70_000, 170);
    expect(share.flightBytesMax).toBeCloseTo(49_000);
  });

  test("is lifted when the losses stop, or one comes at a low RTT", () => {
    const [calm, random] = [after(overflows), after(overflows)];
    for (let round = 0; round < 32; round += 1) calm.endRound(1_000);
    expect(calm.flightBytesMax).toBeLessThan(80_000);
    calm.endRound(1_000);
    random.observe(0.3, false);
    expect([calm.flightBytesMax, random.flightBytesMax]).toEqual([Infinity, Infinity]);
  });
});

describe("the loss signal", () => {
  /** The share of rounds of 400 packets that count as congested, once the signal has had 20 to learn. */
  function congested(signal: LossSignal, loss: number, rounds: number): number {
    const prng = new Prng(1);
    let count = 0;
    for (let round = -20, number = 0; round < rounds; round += 1) {
      for (let packet = 0; packet < 400; packet += 1, number += 1) {
        if (prng.chance(loss)) signal.lost(number, 400, false);
      }
      if (round >= 0 && signal.isCongested) count += 1;
      signal.endRound(400 * (1 - loss), true);
    }
    return count / rounds;
  }

  test.each([0.001, 0.005, 0.02, 0.04])("takes a steady loss of %d for chance", (loss) => {
    expect(congested(new LossSignal(), loss, 1_000)).toBeLessThan(0.003);
  });

  test("never takes a loss of a fifth for chance", () => {
    expect(congested(new LossSignal(), 0.2, 100)).toBe(1);
  });

  test("on a clean path, takes three separate losses for congestion, a burst of six, or one behind a queue", () => {
    const lossesUntilCongested = (apart: number, hasQueue: boolean): number => {
      const signal = new LossSignal();
      congested(signal, 0, 200);
      let losses = 0;
      while (!signal.isCongested) signal.lost(apart * losses++, 400, hasQueue);
      return losses;
    };
    expect([lossesUntilCongested(10, false), lossesUntilCongested(1, false), lossesUntilCongested(10, true)])
      .toEqual([3, 6, 1]);
  });
});
