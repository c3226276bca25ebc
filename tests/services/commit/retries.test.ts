/** A multi-group command meets another attempt of itself, or a group that has already finished it. */
import { afterEach, expect, spyOn, test } from "bun:test";
import { assert } from "../../../core/assert.ts";
import { comparePositions, parsePosition } from "../../../core/position.ts";
import { voteStatusOf } from "../../../services/commit/votes.ts";
import { txnService } from "../../../services/machines/command.ts";
import type { Replica } from "../../../services/replica/replica.ts";
import type { Services } from "../../../services/services.ts";
import { reaching } from "../../harness/marks.ts";
import { settled } from "../../harness/sequencer.ts";
import { closedAfterEach } from "../../harness/services_cluster.ts";

const cluster = closedAfterEach(afterEach);
const topology = { groups: [{ name: "eu", keys: [{ to: "m" }] }, { name: "us", keys: [{ from: "m" }] }] };
const [eu, us] = [1, 2];

const replicaOf = (services: Services, group: number): Replica =>
  services.replicas.find(({ home }) => home === group)!;

async function refuse(services: Services) {
  await services.kv.put("zoe", "taken");
  const result = await services.txn().check("zoe", null).put("anna", "1").commit({ idempotencyKey: "once" });
  assert(!result.ok, "The check must fail");
  return parsePosition(result.position)!;
}

test(
  "a watch has the whole transaction of an attempt that supersedes a parked one",
  reaching(["commit: a retry supersedes a parked attempt"], async () => {
    const { services: [a, b], orderers: [, lagging], sequencer, timers } = cluster({ topology });
    sequencer.votes = true;
    const keys: string[] = [];
    const watched = (async () => {
      for await (const change of b!.kv.watch({})) {
        if (change.kind !== "put") continue;
        keys.push(change.entry.key);
        if (!change.more) return;
      }
    })();
    await settled();
    // Its replica of eu will have executed the second attempt when that of us receives it.
    lagging!.pause();
    using _ = spyOn(sequencer, "multicast").mockImplementationOnce((from, attempt) => {
      sequencer.multicast(from, { ...attempt, payloads: new Map([[us, attempt.payloads.get(us)!]]) });
      sequencer.multicast(from, { ...attempt, at: sequencer.now });
    });
    // Its proposer does not know the second attempt.
    a!.txn().put("anna", "1").put("zoe", "1").commit({ idempotencyKey: "once" }).catch(() => {});
    await timers.advance(1_000);
    lagging!.resume();
    await watched;
    expect(keys).toEqual(["anna", "zoe"]);
  }),
);

test(
  "a message without votes does not pass a parked one with its idempotency key",
  reaching(["commit: a command is parked behind another"], async () => {
    const { services: [a, b], sequencer, timers } = cluster({ topology });
    using _ = spyOn(sequencer, "multicast").mockImplementationOnce((from, attempt) => {
      sequencer.votes = true;
      sequencer.multicast(from, attempt);
      sequencer.votes = false;
      sequencer.multicast(from, { ...attempt, at: sequencer.now });
      sequencer.votes = true;
    });
    await Promise.all([
      a!.multicast(["eu", "us"], "once", { idempotencyKey: "once" }),
      timers.advance(1_000),
    ]);
    await a!.multicast(["eu"], "end");
    const texts: string[] = [];
    for await (const event of b!.deliveries(["eu"], { after: "start" })) {
      if (event.kind === "message") texts.push(event.text());
      if (texts.includes("end")) break;
    }
    expect(texts).toEqual(["once", "end"]);
  }),
);

test("a group that has finished a refused transaction does not report that it has missed it", async () => {
  const { services: [a], orderers: [orderer], sequencer, timers } = cluster({ topology });
  sequencer.votes = true;
  const command = { position: await refuse(a!), origin: orderer!.origin, service: txnService };
  await timers.advance(100);
  const { parking, applied } = replicaOf(a!, eu);
  expect([parking.isEmpty, voteStatusOf(parking, applied, command, us)]).toEqual([true, { kind: "no" }]);
});

test("a replica stops before a transaction without votes if the other group has forgotten why it was refused", async () => {
  const { services: [a, b], orderers: [, lagging] } = cluster({ topology, limits: { idempotencyKeys: 2 } });
  lagging!.pause();
  const position = await refuse(a!);
  for (const idempotencyKey of "123") await a!.kv.put("tom", "1", { idempotencyKey });
  const snapshot = replicaOf(a!, us).snapshot();
  const restore = replicaOf(b!, us).restore(snapshot.position);
  for (let piece; (piece = snapshot.next(1_000)) !== null;) restore.add(piece.slice());
  for (const _ of restore.takeOwn());
  restore.finish();
  lagging!.resume();
  await settled();
  const { isLost, applied } = replicaOf(b!, eu);
  expect([isLost, comparePositions(applied, position) < 0]).toEqual([true, true]);
});
