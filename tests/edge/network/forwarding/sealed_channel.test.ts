/** The two ends of an HTTP/2 channel, joined by hand, on a clock that the test advances. */
import { expect, test } from "bun:test";
import { runtime } from "#runtime";
import { SealedChannel } from "../../../../edge/network/link/http2/channel.ts";
import type { Clock } from "../../../../edge/runtime.ts";

function end(send: number, receive: number) {
  const state = { records: [] as Uint8Array[], text: "", isClosed: false, tick: () => {} };
  const wakeAt: Clock["wakeAt"] = (_, callback) => {
    state.tick = callback;
    return () => state.tick = () => {};
  };
  const channel = new SealedChannel({
    runtime: { ...runtime, clock: { ...runtime.clock, soon: queueMicrotask, wakeAt } },
    keys: {
      hash: new Uint8Array(32),
      send: new Uint8Array(32).fill(send),
      receive: new Uint8Array(32).fill(receive),
    },
    stream: { write: (record) => state.records.push(record) > 0, close: () => {} },
    accept: () => ({
      onBytes: (bytes) => state.text += new TextDecoder().decode(bytes),
      onDrain: () => {},
      onClose: () => state.isClosed = true,
    }),
    onEnd: () => {},
  });
  return Object.assign(state, { channel });
}

test("an idle channel stays open, and a half-open one closes", () => {
  const [a, b] = [end(1, 2), end(2, 1)];
  for (let ticks = 0; ticks < 20; ticks++) {
    for (const record of a.records.splice(0)) b.channel.receive(record);
    a.tick();
    b.tick();
    if (ticks === 4) expect([a.isClosed, b.isClosed]).toEqual([false, false]);
    if (ticks === 5) expect([a.isClosed, b.isClosed]).toEqual([true, false]);
  }
  expect(b.isClosed).toBe(true);
});

test("a changed, repeated or missing record closes the channel", () => {
  const cases: readonly (readonly [(records: Uint8Array[]) => Uint8Array[], string, boolean])[] = [
    [(records) => records, "onetwo", false],
    [([empty, one]) => [empty!, one!.with(4, one![4]! ^ 1)], "", true],
    [([empty, one]) => [empty!, one!, one!], "one", true],
    [([empty, , two]) => [empty!, two!], "", true],
  ];
  for (const [change, text, isClosed] of cases) {
    const [a, b] = [end(1, 2), end(2, 1)];
    for (const word of ["one", "two"]) a.channel.write(new TextEncoder().encode(word));
    for (const record of change(a.records)) b.channel.receive(record);
    expect([b.text, b.isClosed]).toEqual([text, isClosed]);
  }
});
