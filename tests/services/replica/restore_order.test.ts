/** A restore replaces a replica's machines one by one. No vote and no reader may see only some of them replaced. */
import { afterEach, expect, spyOn, test } from "bun:test";
import { start } from "../../../core/position.ts";
import { order } from "../../../services/call/order.ts";
import { logMoveService } from "../../../services/machines/command.ts";
import { encodeStep, opHandOver, opSelect } from "../../../services/machines/log/move_command.ts";
import type { Replica } from "../../../services/replica/replica.ts";
import type { Services } from "../../../services/services.ts";
import { settled } from "../../harness/sequencer.ts";
import { closedAfterEach } from "../../harness/services_cluster.ts";

const cluster = closedAfterEach(afterEach);
const topology = { groups: [{ name: "eu", keys: [{ to: "m" }] }, { name: "us", keys: [{ from: "m" }] }] };
const [eu, us] = [1, 2];

const replicaOf = (services: Services): Replica => services.context.replicas.kv(us).replica;

/** `install` gives b the state that a has of the group us. */
function pair() {
  const { services, orderers, sequencer, timers } = cluster({ topology });
  const [a, b] = services as [Services, Services];
  sequencer.votes = true;
  /** Holds back a multi-group command, and returns a function that orders one group's part. */
  const intercept = async (call: () => Promise<unknown>) => {
    using multicast = spyOn(sequencer, "multicast").mockImplementation(() => {});
    call().catch(() => {});
    await settled();
    const [from, attempt] = multicast.mock.calls[0]!;
    return (group: number) => {
      const at = sequencer.now;
      sequencer.multicast(from, {
        ...attempt,
        at,
        payloads: new Map([[group, attempt.payloads.get(group)!]]),
      });
      return settled();
    };
  };
  /** Completes a multi-group command at a, while b stops before its decision. */
  const parkAtB = async (call: () => Promise<unknown>) => {
    using _ = spyOn(replicaOf(b).parking.events, "changed").mockImplementation(() => orderers[1]!.pause());
    await Promise.all([call(), timers.advance(1_000)]);
  };
  const install = (): void => {
    const snapshot = replicaOf(a).snapshot();
    const restore = replicaOf(b).restore(snapshot.position);
    for (let piece; (piece = snapshot.next(1_000)) !== null;) restore.add(piece.slice());
    for (const _ of restore.takeOwn());
    expect(restore.finish()).toBe(true);
  };
  return { a, b, lagging: orderers[1]!, intercept, parkAtB, install };
}

test("a restored command votes against an append to a log that has moved away", async () => {
  const { a, b, lagging, intercept, install } = pair();
  await a.log("jobs").create({ group: "us" });
  await settled();
  lagging.pause();
  const orderIn = await intercept(() => a.txn().put("anna", "1").append("jobs", "1").commit());
  const step = {
    number: 1,
    settled: 0,
    epoch: 0,
    other: eu,
    after: start,
    logs: [{ name: "jobs", moves: 0 }],
  };
  for (const op of [opSelect, opHandOver]) {
    const bytes = encodeStep(op, step, []);
    await order(a.context, { service: logMoveService, group: us, bytes, what: () => "move", options: {} });
  }
  await orderIn(us);
  install();
  expect([a, b].map((node) => [...replicaOf(node).parking.all].map(({ vote }) => vote?.isYes))).toEqual([[
    false,
  ], [false]]);
});

test("a listener that waits for a parked message finds it among the restored ones", async () => {
  const { a, b, parkAtB, install } = pair();
  await parkAtB(() => a.multicast(["eu", "us"], "both"));
  const [parked] = replicaOf(b).parking.all;
  const { retained } = b.context.replicas.messages(us).machine;
  const found: boolean[] = [];
  parked!.waiters.add(() => found.push(retained.has(parked!.position)));
  install();
  expect(found).toEqual([true]);
});

test("expiry is planned again once a restore has released a key", async () => {
  const { a, b, parkAtB, install } = pair();
  await a.kv.put("zoe", "1", { ttlMs: 60_000 });
  await parkAtB(() => a.txn().put("anna", "1").put("zoe", "2", { ttlMs: 60_000 }).commit());
  const { machine } = b.context.replicas.kv(us);
  let planned = machine.firstDeadline;
  expect(planned).toBeNull();
  machine.onDeadline = () => void (planned = machine.firstDeadline);
  install();
  expect(planned).toBeGreaterThan(0);
});

test("a hook whose position a restore has passed sees the restored entries", async () => {
  const { a, b, lagging, install } = pair();
  lagging.pause();
  await a.kv.put("tom", "1");
  const { machine } = b.context.replicas.kv(us);
  let keys: readonly string[] = [];
  replicaOf(b).at(replicaOf(a).applied, () => {}, () => keys = machine.keys({ from: "", to: null }));
  await a.kv.put("zoe", "1");
  install();
  expect(keys).toEqual(["tom", "zoe"]);
});
