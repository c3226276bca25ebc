/** Which messages are sent as unreliable datagrams, and how incoming bytes are decoded. */
import { describe, expect, test } from "bun:test";
import { runtime } from "#runtime";
import type { Message } from "../../../../../core/message.ts";
import { FrameWriter } from "../../../../../edge/network/link/frames.ts";
import { Incoming } from "../../../../../edge/network/link/udp/incoming.ts";
import {
  asUnreliable,
  isWorthRepeating,
  RepeatedDatagrams,
} from "../../../../../edge/network/link/udp/unreliable.ts";
import { messageVersion } from "../../../../../edge/codec/message.ts";

const heartbeat: Message = {
  kind: "heartbeat",
  incarnation: 1,
  sequence: 1,
  sentAt: 1,
  echoIncarnation: 0,
  echoSentAt: 0,
  echoHeldMs: 0,
  nextInMs: 250,
  hurry: false,
  probes: [],
  beats: [],
};
const vote = (change: Partial<Message & { readonly kind: "vote" }> = {}): Message => ({
  kind: "vote",
  group: 1,
  ballot: 65_537,
  ring: false,
  votes: [{ node: 2, upTo: 7, clock: 1 }],
  ...change,
});
const ask: Message = { kind: "ask", group: 1, request: 7 };

describe("unreliable messages", () => {
  test("a newer one replaces an older one only if it supersedes it", () => {
    expect(asUnreliable(heartbeat)).toEqual({ key: "heartbeat", ttlMs: 250 });
    expect(asUnreliable(vote())).toEqual(asUnreliable(vote({ votes: [{ node: 2, upTo: 9, clock: 3 }] })));
    const keys = [
      vote(),
      vote({ group: 2 }),
      vote({ ballot: 65_538 }),
      vote({ votes: [{ node: 3, upTo: 7, clock: 1 }] }),
      vote({ ring: true, votes: [{ node: 2, upTo: 7, clock: 1 }, { node: 3, upTo: 7, clock: 1 }] }),
    ].map((message) => asUnreliable(message)!.key);
    expect(new Set(keys).size).toBe(keys.length);
    expect(asUnreliable(ask)).toBeNull();
  });

  test("the answer to a read is one only on a short path without loss", () => {
    const answer = (request: number): Message => ({ kind: "answer", group: 1, request, stamp: 5, slots: 0 });
    const near = { rttMinMs: 0.3, lossRatio: 0 };
    expect(asUnreliable(answer(7), near)!.key).not.toBe(asUnreliable(answer(8), near)!.key);
    expect(asUnreliable(ask, near)).toBeNull();
    for (const path of [null, { ...near, rttMinMs: 20 }, { ...near, lossRatio: 1 / 2_000 }]) {
      expect(asUnreliable(answer(7), path)).toBeNull();
    }
  });

  test("they are sent twice only on lossy paths with a long RTT", () => {
    expect(isWorthRepeating({ rttMs: 80, lossRatio: 0.001 })).toBe(true);
    for (
      const way of [{ rttMs: 80, lossRatio: 0.0005 }, { rttMs: 40, lossRatio: 0.1 }, {
        rttMs: null,
        lossRatio: 0.1,
      }]
    ) {
      expect(isWorthRepeating(way)).toBe(false);
    }
  });

  test("the copy is delayed, and is that of the newest message", async () => {
    const repeats = new RepeatedDatagrams(runtime.clock);
    const said: string[] = [];
    const from = performance.now();
    await new Promise<void>((resolve) => {
      repeats.add("a", () => said.push("older"));
      repeats.add("a", () => said.push("newer"));
      repeats.add("b", () => resolve());
    });
    expect(performance.now() - from).toBeGreaterThanOrEqual(3);
    expect(said).toEqual(["newer"]);
    repeats.add("a", () => said.push("never"));
    repeats.close();
    // Alarms fire in deadline order, so the cancelled one would have come first.
    await new Promise<void>((resolve) => runtime.clock.wakeAt(runtime.clock.now().mono + 10, resolve));
    expect(said).toEqual(["newer"]);
  });
});

describe("what comes in", () => {
  function listening(): {
    readonly incoming: Incoming;
    readonly heard: Message[];
    readonly malformed: string[];
  } {
    const heard: Message[] = [];
    const malformed: string[] = [];
    const incoming = new Incoming(new Set([0, 2]), {
      onMessage: (message) => heard.push(message),
      onMalformed: (reason) => malformed.push(reason),
    });
    return { incoming, heard, malformed };
  }
  const frame = new FrameWriter().write(ask);

  test("streams are cut into messages wherever their pieces end, each for itself; a datagram is one", () => {
    const { incoming, heard, malformed } = listening();
    incoming.stream(0, frame.subarray(0, 6));
    incoming.stream(2, frame);
    incoming.datagram(frame.subarray(4));
    incoming.stream(0, frame.subarray(6));
    expect(heard).toEqual([ask, ask, ask]);
    expect(malformed).toEqual([]);
  });

  test("after malformed data nothing more is read, and it is reported once", () => {
    const bad = frame.slice();
    bad[4] = 77;
    for (
      const [spoil, reason] of [
        [(incoming: Incoming) => incoming.stream(4, frame), "there is no group for lane 4"],
        [
          (incoming: Incoming) => incoming.stream(0, Uint8Array.of(255, 255, 255, 255)),
          "Cannot decode: a frame claims 4294967295 bytes",
        ],
        [
          (incoming: Incoming) => incoming.datagram(bad.subarray(4)),
          `Cannot decode: the message has version 77 and this node speaks ${messageVersion}`,
        ],
        [
          (incoming: Incoming) => incoming.datagram(new Uint8Array(0)),
          expect.stringContaining("Cannot decode"),
        ],
      ] as const
    ) {
      const { incoming, heard, malformed } = listening();
      incoming.stream(0, frame);
      for (let again = 0; again < 2; again++) spoil(incoming);
      incoming.stream(0, frame);
      incoming.datagram(frame.subarray(4));
      expect(malformed as unknown[]).toEqual([reason]);
      expect(heard).toEqual([ask]);
    }
  });
});
