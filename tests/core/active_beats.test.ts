/** Under load, heartbeats are frequent only between the coordinator and the other members. */
import { expect, test } from "bun:test";
import type { NodeId } from "../../core/ids.ts";
import { defaultLimits } from "../../core/limits.ts";
import { Apart } from "../harness/apart.ts";

test("in a busy star, members that do not coordinate seldom beat to each other", () => {
  const beats = new Map<NodeId, number>([[1, 0], [2, 0], [3, 0]]);
  const nodes = new Apart(1);
  nodes.onSend = (from, { kind }) => {
    if (kind === "heartbeat" && nodes.now > 10_000) beats.set(from, beats.get(from)! + 1);
  };
  for (const id of beats.keys()) nodes.start(id);
  while (nodes.now <= 20_000) {
    if (nodes.now % 50 === 0) {
      nodes.step(1, { kind: "propose", ticket: nodes.now, group: 1, payload: new Uint8Array(9) });
    }
    nodes.tick();
  }
  const coordinator = nodes.coordinator();
  // Each entry and its votes stand in for a heartbeat, so one more is due between two commands.
  const often = 10_000 / 50;
  const seldom = 10_000 / defaultLimits.heartbeatIdleMs;
  for (const [node, count] of beats) {
    const usual = node === coordinator ? 2 * often : often + seldom;
    expect(count).toBeGreaterThan(usual * 0.9);
    expect(count).toBeLessThan(usual * 1.1);
  }
});
