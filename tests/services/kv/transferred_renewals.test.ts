/** A watch whose replica installs a peer's checkpoint sees all of the new state, or none of it. */
import { afterEach, expect, spyOn, test } from "bun:test";
import type { Replica } from "../../../services/replica/replica.ts";
import type { Services } from "../../../services/services.ts";
import { settled } from "../../harness/sequencer.ts";
import { closedAfterEach } from "../../harness/services_cluster.ts";

const cluster = closedAfterEach(afterEach);
const topology = { groups: [{ name: "eu", keys: [{ to: "m" }] }, { name: "us", keys: [{ from: "m" }] }] };
const eu = 1;

const replicaOf = (services: Services): Replica => services.replicas.find(({ home }) => home === eu)!;

test.each([[true, ["bob"]], [false, ["anna", "bob"]]])(
  "it reports no deadline of an entry that its reader may have seen replaced; parked write: %p",
  async (isParked, expected) => {
    const { services: [peer, node], orderers: [, lagging], sequencer } = cluster({ topology });
    sequencer.votes = true;
    for (const key of ["anna", "bob"]) await peer!.kv.put(key, "old", { ttlMs: 60_000 });
    await settled();
    lagging!.pause();
    // The other group never votes, so the command stays parked.
    using _ = spyOn(sequencer, "multicast").mockImplementationOnce((from, attempt) =>
      sequencer.multicast(from, { ...attempt, payloads: new Map([[eu, attempt.payloads.get(eu)!]]) })
    );
    if (isParked) peer!.txn().put("anna", "new").put("zoe", "new").commit().catch(() => {});
    await settled();
    const { position: after } = await peer!.kv.delete("absent");
    await peer!.kv.put("carl", "later");
    const renewed: string[] = [];
    (async () => {
      for await (const event of node!.kv.watch({ end: "m" }, { after, renewals: true })) {
        if (event.kind === "renew") renewed.push(event.key);
      }
    })().catch(() => {});
    await settled();

    expect(replicaOf(peer!).parking.isEmpty).toBe(!isParked);
    const snapshot = replicaOf(peer!).snapshot();
    const restore = replicaOf(node!).restore(snapshot.position);
    for (let piece; (piece = snapshot.next(1_000)) !== null;) restore.add(piece.slice());
    for (const _ of restore.takeOwn());
    expect(restore.finish()).toBe(true);
    await settled();
    expect(renewed).toEqual(expected);
  },
);
