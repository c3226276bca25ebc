/** Congestion control at simulated bottlenecks of 10 Mbit/s that drop packets without delaying them much. */
import { describe, expect, test } from "bun:test";
import { TailDrops } from "../../../../../edge/network/link/udp/bbr/tail_drops.ts";
import { sample } from "../../../../harness/exhaustive.ts";
import { slow } from "../../../../harness/slow.ts";
import { Prng } from "../../../../sim/prng.ts";
import { Bottleneck, type Sender, type Usage } from "../../../../wire/bottleneck.ts";
import { makeBusy } from "../../../../wire/busy.ts";
import type { Conditions } from "../../../../wire/path.ts";

type Kind = "link" | "cubic" | "reno";

function policer(rttMs: number, kilobytes: number): Partial<Conditions> {
  const policer = { bytesPerMs: 1_250, burstBytes: 1_000 * kilobytes };
  return { delayMs: rttMs / 2, bytesPerMs: 125_000, queue: 1_000, policer };
}

function times(count: number, kind: Kind): Kind[] {
  return Array(count).fill(kind);
}

/** Starts saturating senders at random times, so that they do not run in step. */
function start(path: Bottleneck, kinds: readonly Kind[]): Sender[] {
  return kinds.map((kind) => {
    path.run(path.net.prng.range(10, 100));
    return kind === "link" ? path.bulk() : path.tcp(kind);
  });
}

function usage(conditions: Partial<Conditions>, kinds: readonly Kind[]): Usage {
  const path = new Bottleneck(1, conditions);
  const senders = start(path, kinds);
  const forMs = Math.max(4_000, 300 * path.path.conditions.delayMs);
  path.run(forMs / 2);
  return path.run(forMs, senders);
}

const crowds: readonly (readonly [string, number, number, Kind, Partial<Conditions>])[] = [
  ["a policer, 60 ms", 6, 2, "cubic", policer(60, 25)],
  ["a policer, 1 ms", 6, 2, "cubic", policer(1, 25)],
  ["a policer, 1 ms", 1, 1, "cubic", policer(1, 25)],
  ["a policer, 10 ms", 12, 2, "cubic", policer(10, 25)],
  ["a policer, 60 ms", 3, 2, "reno", policer(60, 25)],
  ["a policer, 60 ms", 12, 4, "reno", policer(60, 25)],
  ["a policer, 160 ms", 6, 2, "cubic", policer(160, 25)],
  ["a policer with a bucket of 5 KB, 60 ms", 3, 2, "cubic", policer(60, 5)],
  ["a policer with a bucket of 1 MB, 5 ms", 3, 1, "cubic", policer(5, 1_000)],
  ["a policer with a bucket of 1 MB, 60 ms", 6, 2, "cubic", policer(60, 1_000)],
  ["a policer with random loss, 60 ms", 6, 2, "cubic", { ...policer(60, 25), loss: 0.005 }],
  ["a buffer of 2 packets, 60 ms", 6, 2, "cubic", { delayMs: 30, queue: 2 }],
  ["a buffer of 8 packets, 60 ms", 6, 2, "reno", { delayMs: 30, queue: 8 }],
];

slow.test.each(sample(2, crowds))(
  "at %s, %d links and %d %s flows each get a third of what TCP gets among its own kind",
  (_, links, flows, kind, conditions) => {
    const mixed = usage(conditions, [...times(links, "link"), ...times(flows, kind)]);
    const tcp = usage(conditions, times(links + flows, kind));
    const fairShare = tcp.shares.reduce((sum, share) => sum + share) / tcp.shares.length;
    expect(Math.min(...mixed.shares)).toBeGreaterThan(fairShare / 3);
    expect(mixed.dropped).toBeLessThan(tcp.dropped + 0.09);
  },
  60_000,
);

slow.test("a link alone fills a policer whose rate is below its smallest window, and loses little", () => {
  const { shares, dropped } = usage(policer(1, 25), ["link"]);
  expect(shares[0]).toBeGreaterThan(0.8);
  expect(dropped).toBeLessThan(0.05);
}, 60_000);

slow.test("a link takes the capacity when a policer is removed", () => {
  const path = new Bottleneck(1, policer(60, 25));
  const links = start(path, ["link"]);
  path.run(6_000);
  path.change({ policer: null, bytesPerMs: 5_000, queue: 200 });
  path.run(12_000);
  expect(path.run(1_000, links).shares[0]).toBeGreaterThan(0.8);
}, 60_000);

slow.test("a caller's writes keep completing at a policer that links and TCP flows saturate", () => {
  const path = new Bottleneck(1, policer(60, 25));
  start(path, [...times(6, "link"), ...times(2, "cubic")]);
  const caller = path.callers(4, 1_000);
  path.run(3_000);
  const shares = Array.from({ length: 20 }, () => path.run(400, [caller]).shares[0]!);
  expect(Math.min(...shares)).toBeGreaterThan(0);
}, 60_000);

slow.test.each([[1.25, 2], [2.25, 3]])(
  "at %d ms, a caller's writes keep completing beside %d TCP flows that fill a buffer of four packets",
  (rttMs, flows) => {
    const path = new Bottleneck(1, { delayMs: rttMs / 2, queue: 4 });
    const caller = path.callers(4, 1_000);
    start(path, ["link", ...times(flows, "cubic")]);
    path.run(1_000);
    const shares = Array.from({ length: 8 }, () => path.run(500, [caller]).shares[0]!);
    expect(Math.min(...shares)).toBeGreaterThan(0.05);
  },
  60_000,
);

slow.test("a receiver whose pauses overflow its socket buffer is not taken for a policer", () => {
  const path = new Bottleneck(2, { delayMs: 2, bytesPerMs: 12_500, queue: 1_000 });
  const two = path.link();
  for (const { host } of [two.a, two.b]) {
    makeBusy(path.net, host, { busyMsMax: 40, freeMsMax: 300, datagramsMax: 90 });
  }
  const link = path.bulk(two);
  path.run(3_000);
  expect(path.run(7_000, [link]).shares[0]).toBeGreaterThan(0.68);
}, 60_000);

describe("tail drops", () => {
  /** The share of 10 000 bursts whose loss is blamed on a bottleneck. */
  function blamed(losesHead: () => boolean, losesTail: () => boolean, hasStalled = false): number {
    const drops = new TailDrops();
    const circumstances = { hasStalled, hasProbed: false };
    let count = 0;
    for (let sentAt = 0; sentAt < 10_000; sentAt += 1) {
      if (losesHead()) drops.observe({ place: "head", sentAt }, circumstances);
      if (losesTail() && drops.observe({ place: "tail", sentAt }, circumstances)) count += 1;
      drops.endRound(1_200, 60, sentAt);
    }
    return count / 10_000;
  }

  test("are not seen in random loss, or in an outage", () => {
    const prng = new Prng(1);
    expect(blamed(() => prng.chance(0.1), () => prng.chance(0.1))).toBeLessThan(0.003);
    expect(blamed(() => true, () => true)).toBe(0);
  });

  test("are not seen while the receiver stalls", () => {
    expect(blamed(() => false, () => true, true)).toBe(0);
  });

  test("are seen after eight lost tails and two rounds", () => {
    expect(blamed(() => false, () => true)).toBe(0.9991);
  });

  test("lower the rate once per round trip, and never below a pair of packets in each", () => {
    const drops = new TailDrops();
    drops.decrease(0, 1_000, 1_200, 100, 100);
    drops.decrease(50, 1_000, 1_200, 100, 150);
    expect(drops.bytesPerMsMax).toBeCloseTo(700);
    for (let now = 300; now < 9_000; now += 200) drops.decrease(now - 100, 1_000, 1_200, 100, now);
    expect(drops.bytesPerMsMax).toBe(24);
  });
});
