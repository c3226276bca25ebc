/** Loss recovery and pacing, on packets written by hand: RFC 9002 as numbers. */
import { describe, expect, test } from "bun:test";
import { Acks } from "../../../../../edge/network/link/udp/acks.ts";
import { Bbr } from "../../../../../edge/network/link/udp/bbr/bbr.ts";
import { Reordering } from "../../../../../edge/network/link/udp/reordering.ts";
import { Pacer } from "../../../../../edge/network/link/udp/pacer.ts";
import { Recovery } from "../../../../../edge/network/link/udp/recovery.ts";

/** Recovery that logs the fate of packets as lines. */
class Story {
  readonly lines: string[] = [];
  readonly congestion: Bbr = new Bbr(1_200, () => 0);
  readonly recovery: Recovery = new Recovery(this.congestion, {
    onAcked: ({ number }) => void this.lines.push(`acked ${number}`),
    onLost: ({ number }) => void this.lines.push(`lost ${number}`),
    onProbe: (packets) => void this.lines.push(`probe ${packets}`),
  });

  send(at: number, options: { readonly eliciting?: boolean; readonly probeBytes?: number } = {}): void {
    const { eliciting = true, probeBytes = 0 } = options;
    const number = this.recovery.next;
    this.recovery.sent({
      number,
      sentAt: at,
      bytes: 1_200,
      departure: this.recovery.depart(at),
      eliciting,
      datagramOnly: false,
      ackLargest: -1,
      pieces: [],
      windows: [],
      probeBytes,
      place: "alone",
    });
  }

  ack(first: number, last: number, now: number, delayMs = 0): void {
    expect(this.recovery.onAck({ largest: last, delayMs, ranges: [first, last] }, now)).toBe(null);
  }

  /** The lines since the last call. */
  get told(): readonly string[] {
    return this.lines.splice(0);
  }
}

describe("a sample", () => {
  test("is not taken from a delayed ACK of a packet that was not ack-eliciting", () => {
    const story = new Story();
    story.send(0);
    story.ack(0, 0, 100);
    story.send(200);
    // Its acknowledgement is lost. Then we acknowledge something, and receive nothing until the peer has data of
    // its own to send.
    story.send(210, { eliciting: false });
    story.ack(1, 2, 2_500, 2_190);
    expect([story.recovery.rtt.smoothedMs, story.recovery.rtt.tripMs]).toEqual([100, 100]);
    story.send(3_000);
    story.send(3_001, { eliciting: false });
    story.ack(3, 4, 3_109, 4);
    expect(story.recovery.rtt.smoothedMs).toBe(100.5);
    // Of one that has to be acknowledged it is: the peer is slow.
    story.send(4_000);
    story.ack(5, 5, 4_185, 80);
    expect(story.recovery.rtt.tripMs).toBe(185);
  });
});

describe("a packet", () => {
  test("is lost when one is acknowledged that was sent three later", () => {
    const story = new Story();
    for (let number = 0; number < 5; number += 1) story.send(number);
    story.ack(2, 2, 100);
    expect(story.told).toEqual(["acked 2"]);
    story.ack(3, 3, 101);
    expect(story.told).toEqual(["acked 3", "lost 0"]);
    story.ack(4, 4, 102);
    expect(story.told).toEqual(["acked 4", "lost 1"]);
    expect([story.recovery.inFlightBytes, story.recovery.outstanding, story.recovery.lostPackets]).toEqual([
      0,
      0,
      2,
    ]);
  });

  test("is lost 9/8 of a round trip after it was sent, when a later one has been acknowledged", () => {
    const story = new Story();
    story.send(0);
    story.send(4);
    story.ack(1, 1, 84);
    expect(story.recovery.timerAt).toBe(90);
    story.recovery.onTimer(89);
    expect(story.told).toEqual(["acked 1"]);
    story.recovery.onTimer(90);
    expect(story.told).toEqual(["lost 0"]);
    expect(story.recovery.timerAt).toBe(Infinity);
  });

  test("without an ACK is probed, at least every 350 ms or probe timeout", () => {
    const story = new Story();
    story.send(0);
    story.ack(0, 0, 40);
    story.send(200);
    const times: number[] = [];
    for (let count = 0; count < 6; count += 1) {
      const at = story.recovery.timerAt;
      times.push(at);
      story.recovery.onTimer(at - 1);
      story.recovery.onTimer(at);
    }
    expect(times).toEqual([325, 575, 925, 1_275, 1_625, 1_975]);
    expect(story.told).toEqual(["acked 0", "probe 1", "probe 2", "probe 2", "probe 2", "probe 2", "probe 2"]);
    expect([...story.recovery.unanswered()].map(({ number }) => number)).toEqual([1]);
    expect(story.recovery.probeTimeouts).toBe(6);
    story.ack(1, 1, 9_000);
    expect([story.recovery.probes, story.recovery.timerAt]).toEqual([0, Infinity]);
  });

  test("that only acknowledges is never lost, in flight, or waited for", () => {
    const story = new Story();
    for (let number = 0; number < 5; number += 1) story.send(number, { eliciting: false });
    expect([story.recovery.inFlightBytes, story.recovery.timerAt]).toEqual([0, Infinity]);
    story.send(5);
    story.ack(5, 5, 50);
    expect(story.told).toEqual(["acked 5"]);
  });

  test("that probes for size may be lost and tells nothing of congestion", () => {
    const story = new Story();
    story.send(0, { probeBytes: 1_452 });
    expect(story.recovery.inFlightBytes).toBe(0);
    for (let number = 1; number < 4; number += 1) story.send(1);
    story.ack(3, 3, 50);
    expect(story.told).toEqual(["acked 3", "lost 0"]);
    expect([story.recovery.lostPackets, story.congestion.recoveringSince]).toEqual([0, -Infinity]);
  });
});

describe("an acknowledgement", () => {
  test("of what was never sent, or was skipped, is reported", () => {
    const { recovery } = new Story();
    expect(recovery.onAck({ largest: 0, delayMs: 0, ranges: [0, 0] }, 1)).toBe(
      "the peer acknowledges packet 0, which was never sent",
    );
    recovery.skip();
    const story = new Story();
    story.send(0);
    story.recovery.skip();
    story.send(1);
    expect(story.recovery.onAck({ largest: 2, delayMs: 0, ranges: [2, 2] }, 9)).toBe(null);
    expect(story.recovery.onAck({ largest: 2, delayMs: 0, ranges: [0, 2] }, 9)).toBe(
      "the peer acknowledges packet 1, which was skipped",
    );
  });

  test("with too many gaps omits short runs rather than a long one, which would all be sent again", () => {
    const acks = new Acks();
    for (let number = 0; number < 200; number += number < 100 ? 1 : 2) {
      acks.received(number, "soon", false, 0);
    }
    const { count, starts, ends } = acks.ranges;
    expect([count, starts[0], ends[0], starts[1], starts.at(-1)]).toEqual([32, 0, 101, 138, 198]);
  });

  test("with too many gaps keeps a long run that follows a longer one", () => {
    const acks = new Acks();
    for (let number = 0; number < 300; number += number === 100 || number >= 130 ? 2 : 1) {
      acks.received(number, "soon", false, 0);
    }
    const { count, starts, ends } = acks.ranges;
    expect([count, starts.slice(0, 3), ends.slice(0, 3)]).toEqual([32, [0, 102, 240], [101, 131, 241]]);
  });

  test("is counted once, and old packets are forgotten", () => {
    const story = new Story();
    for (let round = 0; round < 1_000; round += 1) {
      story.send(round);
      story.ack(0, round, round + 0.5);
    }
    expect(story.told.length).toBe(1_000);
    expect(story.recovery.inFlightBytes).toBe(0);
  });
});

describe("a path that reorders", () => {
  test("is learnt from packets that were given up and came: losses are judged later, and congestion control is as before", () => {
    const story = new Story();
    for (let number = 0; number < 40; number += 1) story.send(number);
    const evens = Array.from({ length: 7 }, (_, at) => [14 - 2 * at, 14 - 2 * at]).flat();
    expect(story.recovery.onAck({ largest: 14, delayMs: 0, ranges: [...evens, 0, 0] }, 50)).toBe(null);
    expect(story.told.slice(8)).toEqual(["lost 1", "lost 3", "lost 5", "lost 7", "lost 9", "lost 11"]);
    expect(story.congestion.phase).not.toBe("startup");
    story.ack(0, 9, 52);
    expect(story.congestion.phase).not.toBe("startup");
    story.ack(11, 13, 53);
    expect(story.congestion.phase).toBe("startup");
    // Packet 1 was overtaken by 13, and came 51 ms after it was sent.
    story.told;
    story.ack(30, 30, 54);
    expect(story.told).toEqual(["acked 30", "lost 15", "lost 16"]);
  });

  test("does not take an older event's packets for those of the newest", () => {
    const overtaken = new Reordering();
    const come = (number: number): boolean =>
      overtaken.acknowledged({ largest: number, delayMs: 0, ranges: [number, number] }, number + 5, 50, 60);
    overtaken.lost(0, 0, true);
    overtaken.lost(5, 0, true);
    expect([come(0), come(5), come(5)]).toEqual([false, true, false]);
  });

  test("does not undo a loss event for packets of an older one", () => {
    const story = new Story();
    for (let number = 0; number < 40; number += 1) story.send(number);
    story.ack(5, 5, 60);
    for (let number = 40; number < 60; number += 1) story.send(62);
    story.ack(50, 50, 120);
    const { phase } = story.congestion;
    expect(phase).not.toBe("startup");
    // Of the first event all have come, of the second not one.
    story.ack(0, 2, 121);
    expect(story.congestion.phase).toBe(phase);
  });
});

describe("congestion control", () => {
  test("falls to four packets when the path was dead for three probe time-outs", () => {
    const story = new Story();
    story.send(0);
    story.ack(0, 0, 50);
    story.send(100);
    story.send(2_000);
    story.send(2_001);
    for (let number = 4; number < 8; number += 1) story.send(3_000);
    story.ack(7, 7, 3_050);
    expect(story.told).toEqual(["acked 0", "acked 7", "lost 1", "lost 2", "lost 3", "lost 4"]);
    expect([story.congestion.windowBytes, story.congestion.phase]).toEqual([4_800, "startup"]);
  });

  test("does not take two losses with something acknowledged in between for a dead path", () => {
    for (const between of [true, false]) {
      const story = new Story();
      story.send(0);
      story.ack(0, 0, 50);
      for (const at of [100, 400, 700, 710, 710, 710]) story.send(at);
      const frame = { largest: 6, delayMs: 0, ranges: between ? [6, 6, 2, 2] : [6, 6] };
      expect(story.recovery.onAck(frame, 760)).toBe(null);
      expect(story.congestion.windowBytes > 6_000).toBe(between);
    }
  });
});

describe("the pacer", () => {
  /** When packets of 1 200 bytes leave in one second, at one a millisecond, if each wake-up is `lateMs` late. */
  function departures(lateMs: number, inPairs = false): number[] {
    const pacer = new Pacer();
    const sentAt: number[] = [];
    for (let now = 0; now < 1_000;) {
      const next = pacer.nextAt(1_200, 1_200, now, inPairs);
      if (next > now) {
        now = next + lateMs;
        continue;
      }
      sentAt.push(now);
      pacer.sent(1_200);
    }
    return sentAt;
  }

  test("lets a burst go, and then keeps to the rate", () => {
    const sentAt = departures(0);
    expect(sentAt.filter((at) => at === 0).length).toBe(10);
    expect(Math.abs(sentAt.length - 10 - 1_000)).toBeLessThanOrEqual(2);
    const pauses = sentAt.slice(1).map((at, index) => at - sentAt[index]!).filter((pause) => pause > 0);
    expect(Math.min(...pauses)).toBeGreaterThan(0.999);
  });

  test("sends no packet alone if asked, at the same rate", () => {
    const sentAt = departures(0, true);
    expect(Math.abs(sentAt.length - 10 - 1_000)).toBeLessThanOrEqual(2);
    expect(sentAt.filter((at, index) => at !== sentAt[index - 1] && at !== sentAt[index + 1])).toEqual([]);
  });

  test("makes up for a busy event loop, but not for a long stall", () => {
    expect(departures(20).length).toBeGreaterThan(980);
    expect(departures(500).length).toBe(10 + 27);
  });
});
