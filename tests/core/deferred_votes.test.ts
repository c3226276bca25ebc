/** How long a coordinator defers its vote, which tells the other replicas of a decision unless the next entry does. */
import { expect, test } from "bun:test";
import { Apart } from "../harness/apart.ts";

const commands = 30;

/** One caller at the coordinator, who pauses after each response. */
function loop(oneWayMs: number, pauseMs: number) {
  const nodes = new Apart(oneWayMs);
  for (const id of [1, 2, 3]) nodes.start(id);
  while (nodes.coordinator() === 0 || nodes.now < 3_000) nodes.tick();
  const coordinator = nodes.coordinator();
  for (const id of [1, 2, 3]) {
    nodes.step(id, { kind: "subscribe", subscription: 1, groups: [1], after: "now", demand: Infinity });
  }
  const deliveredAt: number[][] = [[], [], [], []];
  let votes = 0;
  nodes.onDelivery = (node, { from, to }) => void (to > from && deliveredAt[node]!.push(nodes.now));
  nodes.onSend = (from, { kind }) => void (from === coordinator && kind === "vote" && votes++);
  const responses = deliveredAt[coordinator]!;
  for (let ticket = 1; ticket <= commands; ticket++) {
    nodes.step(coordinator, { kind: "propose", ticket, group: 1, payload: Uint8Array.of(ticket) });
    while (responses.length < ticket || nodes.now < responses.at(-1)! + pauseMs) nodes.tick();
  }
  for (let ms = 0; ms < 100; ms++) nodes.tick();
  const elsewhere = deliveredAt[coordinator % 3 + 1]!;
  expect(elsewhere).toHaveLength(commands);
  return { votes, lagMs: Math.max(...elsewhere.map((at, index) => at - responses[index]!)) };
}

test.each([1, 2, 5])(
  "at %d ms each way, a loop takes a vote only for its first and last command",
  (oneWayMs) => {
    const { votes, lagMs } = loop(oneWayMs, 1);
    expect(votes).toBe(2);
    // A heartbeat may announce the last decision sooner.
    expect(lagMs).toBeLessThanOrEqual(2 + oneWayMs);
  },
);

test("a caller that pauses does not delay the other replicas", () => {
  expect(loop(2, 3)).toEqual({ votes: commands, lagMs: 0 });
});

test("distant replicas deliver before the coordinator, even in a loop", () => {
  expect(loop(20, 1)).toEqual({ votes: commands, lagMs: 2 - 20 });
});
