/** Writes that wait for their client's position keep their order. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { ClientOrder } from "../../../services/call/ordering/client_order.ts";
import { fake } from "../../harness/fakes.ts";

test("a write does not overtake a waiting one whose timer is late", async () => {
  let [now, latest] = [0, 0];
  const order = new ClientOrder(fake({
    mono: () => now,
    after: () => () => {},
    orderer: {
      topology: parseTopology({ nodes: [{ name: "n1" }] }),
      session: { latest: () => latest, follow: (stamp: number) => latest = stamp },
      multiGroup: { clock: () => ({ stamp: 0 }) },
      timekeeping: { now: () => now * 1_000 },
    },
  }));
  const proposed: string[] = [];
  const write = (name: string, major: number) =>
    order.follow({ major, group: 1, minor: 0 })?.then(() => proposed.push(name)) ?? proposed.push(name);
  write("first", 5_000);
  now = 6;
  write("another client's", 1_000);
  await write("second", 5_000);
  expect(proposed).toEqual(["another client's", "first", "second"]);
});
