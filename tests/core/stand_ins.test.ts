/** Entries and votes stand in for heartbeats, and failures are detected as before. */
import { expect, test } from "bun:test";
import type { Message } from "../../core/message.ts";
import { Apart } from "../harness/apart.ts";

/** Returns a cluster whose coordinator is node 1, and a function that runs it with a command every 20 ms. */
function busy(isLost: (from: number, message: Message) => boolean = () => false) {
  const nodes = new Apart(1);
  nodes.carry = (from, message) => isLost(from, message) ? null : message;
  for (const id of [1, 2, 3]) nodes.start(id);
  const run = (ms: number, until = () => false): number => {
    const began = nodes.now;
    while (nodes.now < began + ms && !until()) {
      if (nodes.now % 20 === 0) {
        nodes.step(1, { kind: "propose", ticket: nodes.now, group: 1, payload: new Uint8Array(9) });
      }
      nodes.tick();
    }
    return nodes.now - began;
  };
  run(2_000);
  expect(nodes.coordinator()).toBe(1);
  return { nodes, run };
}

test("a busy coordinator beats every 120 ms", () => {
  const { nodes, run } = busy();
  let beats = 0;
  nodes.onSend = (from, { kind }) => void (beats += Number(from === 1 && kind === "heartbeat"));
  run(1_200);
  expect(beats).toBe(2 * 1_200 / 120);
});

test("heartbeats resume within one interval of the last entry", () => {
  const { nodes, run } = busy();
  let [sentAt, gapMs] = [nodes.now, 0];
  nodes.onSend = (from) => {
    if (from === 1) [sentAt, gapMs] = [nodes.now, Math.max(gapMs, nodes.now - sentAt)];
  };
  run(50);
  for (let ms = 0; ms < 200; ms++) nodes.tick();
  expect(gapMs).toBe(40);
});

test.each([0, 45, 90])(
  "a coordinator that fails after %d ms is suspected 270 ms after its last message",
  (ms) => {
    let isDown = false;
    const { nodes, run } = busy((from) => isDown && from === 1);
    run(ms);
    isDown = true;
    const tookMs = run(1_000, () => nodes.suspects(2, 1));
    expect(tookMs).toBeGreaterThan(250);
    expect(tookMs).toBeLessThan(275);
  },
);

test("entries keep a coordinator unsuspected while its heartbeats are lost, but only for a second", () => {
  let isLossy = false;
  const { nodes, run } = busy((from, { kind }) => isLossy && from === 1 && kind === "heartbeat");
  isLossy = true;
  const tookMs = run(3_000, () => nodes.suspects(2, 1));
  expect(tookMs).toBeGreaterThan(800);
  expect(tookMs).toBeLessThan(1_300);
});
