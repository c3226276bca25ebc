/** Transactions over several groups where one node has a replica of only some of them. */
import { expect, test } from "bun:test";
import type { Topology } from "../../../core/topology.ts";
import { slow } from "../../harness/slow.ts";
import { withoutVotes } from "../../harness/unvoted.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { again, digests, forget, inDirectory, Node, topologyOf } from "../storage/checkpoints/kit.ts";

onVirtualTime();

/** All nodes learn `near`, and n3 does not learn `far`. Keys from "m" on are in `far`. */
const apart = (): Promise<Topology> =>
  topologyOf(3, {
    groups: [
      { name: "near", keys: [{ to: "m" }] },
      { name: "far", keys: [{ from: "m" }], acceptors: ["n1", "n2"], learners: ["n1", "n2"] },
    ],
  });

const near = (node: Node): string =>
  JSON.stringify(Object.entries(digests(node)).filter(([name]) => name.startsWith("near/")));

async function withNodes(
  use: (nodes: [Node, Node, Node], restart: () => Promise<Node>) => Promise<void>,
): Promise<void> {
  await inDirectory(async (directory) => {
    const topology = await apart();
    const start = (self: number): Promise<Node> => Node.start(topology, self, directory, "sync");
    const nodes = await Promise.all([1, 2, 3].map(start)) as [Node, Node, Node];
    try {
      await again(() => nodes[0].services.kv.put("ready", "yes"));
      await use(nodes, async () => nodes[2] = await start(3));
    } finally {
      await Promise.all(nodes.map((node) => node.stop()));
    }
  });
}

/** Waits until this node's replica of `near` equals that of the first node. */
const caughtUp = ([n1, , n3]: [Node, Node, Node]): Promise<unknown> =>
  until("n3 has caught up", () => near(n1) === near(n3));

test.each([true, false])(
  "a node without one of the groups gets all that the others decide (votes: %p)",
  async (votes) => {
    using _ = votes ? null : withoutVotes();
    await withNodes(async (nodes) => {
      const [{ services: a }, { services: b }, { services: c }] = nodes;
      await again(() => a.log("audit").create({ group: "near" }));
      const { position } = await again(() => a.txn().put("anna", { json: 5 }).put("zoe", "1").commit());
      expect((await c.kv.get("anna"))!.json()).toBe(5);

      const all = await Promise.all([
        b.txn().check("zoe", position).sum("anna", 2).put("zoe", "2").commit({ idempotencyKey: "holds" }),
        b.txn().check("zoe", position).sum("anna", 4).put("zoe", "3").commit({ idempotencyKey: "fails" }),
        b.txn().check("zoe", null).put("anna", "no").commit(),
        b.txn().append("audit", "one").delete("zed").commit({ idempotencyKey: "appends" }),
      ]);
      expect(all.map(({ ok }) => ok)).toEqual([true, false, false, true]);
      expect((await c.kv.get("anna"))!.json()).toBe(7);
      expect((await c.log("audit").read()).records.map((record) => record.text())).toEqual(["one"]);
      const retry = () => a.txn().check("zoe", position).sum("anna", 4).put("zoe", "3");
      expect(await retry().commit({ idempotencyKey: "fails" })).toEqual({ ...all[1]!, replayed: true });
      await caughtUp(nodes);

      // Its own transactions are delegated.
      const own = await c.txn().put("anna", "own").put("zoe", "own").commit();
      expect((await a.kv.get("zoe"))!.version).toBe(own.position);
    });
  },
  60_000,
);

slow.test(
  "without votes it waits for the outcome query, reports the blocking group, and queries again after a restart",
  async () => {
    using _ = withoutVotes();
    await withNodes(async (nodes, restart) => {
      const [{ services: a }, , n3] = nodes;
      const link = n3.running.link!;
      const send = link.send.bind(link);
      link.send = (envelope) => envelope.message.kind === "note" || send(envelope);
      const { position } = await again(() => a.txn().put("anna", "1").put("zoe", "1").commit());
      await again(() => a.txn().check("zoe", null).put("anna", "no").commit({ idempotencyKey: "fails" }));
      await again(() => a.kv.put("anna", "2"));
      await until("n3 waits", () => n3.running.view().subscriptions.some(({ blockedOn }) => blockedOn === 2));
      await expect(n3.services.kv.get("anna", { timeoutMs: 300 })).rejects.toMatchObject({ code: "timeout" });
      expect(await n3.services.kv.get("anna", { consistency: "local" })).toBeNull();
      // The other nodes are not blocked.
      await again(() => a.txn().check("zoe", position).put("anna", "3").commit());
      expect((await a.kv.get("anna"))!.text()).toBe("3");
      // More than one response can hold.
      const fail = (index: number) =>
        again(() =>
          a.txn().check("zoe", null).put("anna", "no").commit({ idempotencyKey: `fails ${index}` })
        );
      for (let round = 0; round < 5; round++) {
        await Promise.all(Array.from({ length: 60 }, (_, index) => fail(60 * round + index)));
      }

      await n3.stop();
      const { services: c } = await restart();
      expect((await c.kv.get("anna"))!.text()).toBe("3");
      await caughtUp(nodes);
    });
  },
  60_000,
);

slow.test.each([true, false])(
  "after a long outage it resumes from a checkpoint (votes: %p)",
  async (votes) => {
    using _ = votes ? null : withoutVotes();
    await withNodes(async (nodes, restart) => {
      const [n1, n2, n3] = nodes;
      const commit = (index: number) =>
        again(() =>
          n1.services.txn().check("zed", null).sum("anna", index).sum("zoe", index).commit({
            idempotencyKey: `sum ${index}`,
          })
        );
      for (let index = 0; index < 10; index++) await commit(index);
      await n3.stop();
      const { last } = n3.running.view().groups[0]!;
      await again(() => n2.services.kv.put("zed", "there"));
      for (let index = 10; index < 20; index++) await commit(index);
      await again(() => n1.services.log("audit").create());
      await forget([n1, n2], 20, last);
      await again(() => n2.services.kv.delete("zed"));
      for (let index = 20; index < 30; index++) await commit(index);
      const { services: c, checkpoints } = await restart();
      expect((await c.kv.get("anna"))!.json()).toBe(45 + 245);
      await caughtUp(nodes);
      expect(checkpoints.stats().installed).toBeGreaterThan(0);
    });
  },
  120_000,
);
