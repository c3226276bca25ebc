/** A node that stalls briefly does not suspect its peers. */
import { expect, test } from "bun:test";
import type { Input } from "../../core/effects.ts";
import { defaultLimits } from "../../core/limits.ts";
import type { Message } from "../../core/message.ts";
import { CoreNode } from "../../core/node.ts";
import { parseTopology } from "../../core/topology.ts";
import { CoreEnv } from "../harness/core_env.ts";
import { slow } from "../harness/slow.ts";

const topology = parseTopology({ nodes: ["n1", "n2", "n3"].map((name) => ({ name })) });

/** The coordinator changes reported when n1, which coordinates under load, stalls for this long. */
function afterStall(phaseMs: number, stallMs: number): string[] {
  const env = new CoreEnv(topology, "sync");
  for (const id of [1, 2, 3]) env.start(id);
  env.tick(1_000 + phaseMs);
  const load = (ms: number, awake: (id: number) => boolean): void => {
    for (let n = 0; n < ms; n += 3) {
      env.propose(2, 1, `${n}`);
      env.tick(3, undefined, awake);
    }
  };
  load(300, () => true);
  env.take();
  for (const other of [2, 3]) {
    env.cut(other, 1);
    env.cut(1, other);
  }
  load(stallMs, (id) => id !== 1);
  env.mend();
  load(300, () => true);
  return env.take().filter((line) => / (coordinates|stops coordinating) | prepare /.test(line));
}

slow.test("a coordinator that was away for less than any node worries continues", () => {
  for (let phaseMs = 0; phaseMs < 40; phaseMs += 4) {
    for (const stallMs of [190, 225]) {
      expect(afterStall(phaseMs, stallMs), `phase ${phaseMs}, ${stallMs} ms`).toEqual([]);
    }
  }
});

// Regression: after a 20 s stall, a node measured an 18 s round trip, and retried a lost request
// only after 36 s.
test("messages read after a stall do not affect the distance estimate, at either end", () => {
  const cores = [1, 2, 3].map((id) =>
    new CoreNode({ id, topology, limits: defaultLimits, durability: "memory", seed: id, incarnation: 7 })
  );
  const wayMs = 2;
  const stoodFrom = 3_000;
  const stoodUntil = 23_000;
  const inboxes: { readonly at: number; readonly from: number; readonly message: Message }[][] = [[], [], []];
  const wakes = [0, 0, 0];
  let farthest = 0;
  for (let now = 1_000; now < stoodUntil + 2_000; now++) {
    for (const [index, core] of cores.entries()) {
      if (index === 0 && now >= stoodFrom && now < stoodUntil) continue;
      const inputs: Input[] = [];
      while (inboxes[index]![0] !== undefined && inboxes[index]![0]!.at <= now) {
        const { from, message } = inboxes[index]!.shift()!;
        inputs.push({ kind: "receive", from, message });
      }
      if (inputs.length === 0 && wakes[index]! > now) continue;
      // As little at a time as a host may read after a pause.
      while (inputs.length > 0 || wakes[index]! <= now) {
        wakes[index] = Infinity;
        for (const input of [...inputs.splice(0, 5), { kind: "wake" } as const]) {
          core.step(input, { mono: now, wall: now * 1_000 });
        }
        const { send, sendAfterPersist, wakeAt } = core.drain();
        for (const { to, message } of [...send, ...sendAfterPersist]) {
          for (const node of to) inboxes[node - 1]!.push({ at: now + wayMs, from: index + 1, message });
        }
        wakes[index] = Math.max(wakeAt, now + 1);
      }
      for (const { rttMs } of core.view().peers) farthest = Math.max(farthest, rttMs ?? 0);
    }
  }
  for (const core of cores) {
    expect(core.view().peers.map(({ rttMs }) => rttMs !== null)).toEqual([true, true]);
  }
  expect(farthest).toBeLessThan(2 * wayMs + 5);
});
