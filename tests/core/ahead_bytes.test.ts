/** An acceptor that has missed an entry buffers only a bounded amount of those after it. */
import { expect, test } from "bun:test";
import type { Input } from "../../core/effects.ts";
import { defaultLimits } from "../../core/limits.ts";
import type { Message } from "../../core/message.ts";
import { CoreNode } from "../../core/node.ts";
import { parseTopology } from "../../core/topology.ts";

/** How many of 20 entries of 1 000 bytes n3 has in its log, if the first arrives last. */
function accepted(aheadBytes: number): number {
  const topology = parseTopology({ nodes: [{ name: "n1" }, { name: "n2" }, { name: "n3" }] });
  const limits = { ...defaultLimits, aheadBytes };
  const nodes = [1, 2, 3].map((id) =>
    new CoreNode({ id, topology, limits, durability: "sync", seed: id, incarnation: 1 })
  );
  const handed = [0, 0, 0];
  let now = 1_000;
  let withheld: Message[] | null = null;
  const run = (first: number, input: Input): void => {
    const queue: [number, Input][] = [[first, input]];
    for (const [id, next] of queue) {
      nodes[id - 1]!.step(next, { mono: now, wall: now * 1_000 });
      const { send, sendAfterPersist, records } = nodes[id - 1]!.drain();
      if (records.length > 0) {
        queue.push([id, { kind: "persisted", upTo: handed[id - 1]! += records.length }]);
      }
      for (const { to, message } of [...send, ...sendAfterPersist]) {
        for (const node of to) {
          if (withheld === null || node !== 3 && id !== 3) {
            queue.push([node, { kind: "receive", from: id, message }]);
          } else if (node === 3 && message.kind === "accept") withheld.push(message);
        }
      }
    }
  };
  for (; now < 3_000; now += 50) for (const id of [1, 2, 3]) run(id, { kind: "wake" });
  const held: Message[] = withheld = [];
  for (let ticket = 1; ticket <= 20; ticket++) {
    run(1, { kind: "propose", ticket, group: 1, payload: new Uint8Array(1_000) });
  }
  for (const message of [...held.slice(1), held[0]!]) run(3, { kind: "receive", from: 1, message });
  return nodes[2]!.view().groups[0]!.suffix.filter(({ kind }) => kind === "batch").length;
}

test("entries after a gap are buffered up to aheadBytes", () => {
  expect([accepted(1 << 20), accepted(5_000)]).toEqual([20, 6]);
});
