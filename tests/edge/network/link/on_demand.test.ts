/** Links between nodes that are not neighbours. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../../core/topology.ts";
import { withMeta } from "../../../../edge/cluster/document/document.ts";
import { Cluster } from "../../../harness/cluster.ts";
import { reaching } from "../../../harness/marks.ts";
import { until } from "../../../harness/until.ts";

test(
  "a restarted node resets the UDP connection of a peer that it does not dial",
  reaching(["link: a peer resets a connection that it has lost"], async () => {
    const nodes = ["a", "a", "b"].map((region, at) => ({ name: `n${at + 1}`, region }));
    const groups = [
      { name: "a", acceptors: ["n1"], learners: ["n1"], keys: [{ from: "", to: "m" }] },
      { name: "b", acceptors: ["n3"], learners: ["n3"], keys: [{ from: "m", to: null }] },
    ];
    await using cluster = await Cluster.start(withMeta(parseTopology({ nodes, groups })), {
      durability: "sync",
      hasPageCache: true,
      options: () => ({ links: { driver: "udp" } }),
    });
    await cluster.settled();
    await cluster.node("n2").kv.put("z", "1");
    await cluster.restart(["n3"]);
    const { incarnation } = cluster.running("n3").view();
    const hears = (): boolean =>
      cluster.running("n2").view().peers.some((peer) => peer.incarnation === incarnation && !peer.isIndirect);
    // After 1.7 s, n3 would dial n2 itself.
    expect(await cluster.time(() => until("n2 hears the new process", hears))).toBeLessThan(1_000);
    expect((await cluster.node("n2").kv.get("z"))?.text()).toBe("1");
  }),
);
