/** Two groups, each with a node of its own that votes. The second node's clock is 200 ms behind. */
import { expect, spyOn, test } from "bun:test";
import { parseTopology, type TopologyInput } from "../../../core/topology.ts";
import type { WriteResult } from "../../../services/api.ts";
import type { Services } from "../../../services/services.ts";
import { Cluster } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";
import { elapse, until } from "../../harness/until.ts";

const groups: NonNullable<TopologyInput["groups"]> = [
  { name: "eu", keys: [{ from: "", to: "m" }], acceptors: ["n1"] },
  { name: "us", keys: [{ from: "m" }], acceptors: ["n2"] },
];

async function withNodes(
  use: (one: Services, two: Services, cluster: Cluster) => Promise<void>,
  more: readonly NonNullable<TopologyInput["groups"]>[number][] = [],
): Promise<void> {
  const topology = parseTopology({ nodes: [{ name: "n1" }, { name: "n2" }], groups: [...groups, ...more] });
  await using cluster = await Cluster.start(topology, { limits: { stallMs: 5_000 }, delayMs: () => 20 });
  // A node would notice an error of more than a second, and correct it.
  cluster.machine(2).clock.step(-200);
  await cluster.ready();
  await use(cluster.at(1), cluster.at(2), cluster);
}

const versionOf = (result: WriteResult): string => result.ok ? result.version : "";

slow.test("a write that starts after a strict write has a later position, in any group", async () => {
  await withNodes(async (one, two) => {
    const inversions = async (strict: boolean): Promise<number> => {
      let count = 0;
      for (let n = 0; n < 50; n++) {
        const first = versionOf(await one.kv.put("a", `${n}`, { strict }));
        if (versionOf(await two.kv.put("z", `${n}`)) <= first) count++;
        await elapse(n % 5 * 10, "idle groups exchange their clocks, so the pace varies");
      }
      return count;
    };
    expect(await inversions(true)).toBe(0);
    expect(await inversions(false), "the skew reorders ordinary writes").toBeGreaterThan(0);
  });
});

test("a strict write is applied, but not answered, while another group has not passed its position", async () => {
  await withNodes(async (one, _two, cluster) => {
    await one.kv.put("a", "before", { strict: true });
    const silence = spyOn(cluster.running(2).link!, "send").mockImplementation(() => {});
    let isAnswered = false;
    const strict = one.kv.put("a", "strict", { strict: true }).finally(() => isAnswered = true);
    await until("it is applied", async () => (await one.kv.get("a"))?.text() === "strict");
    await one.kv.put("b", "ordinary");
    expect(isAnswered).toBeFalse();
    silence.mockRestore();
    expect((await strict).ok).toBeTrue();
  });
});

slow.test("what is written at a node comes after everything that was read there", async () => {
  await withNodes(async (one, two) => {
    for (let n = 0; n < 50; n++) {
      const first = versionOf(await one.kv.put("a", `${n}`));
      await two.kv.get("a");
      const second = versionOf(await two.kv.put("z", `${n}`));
      const third = versionOf(await one.kv.put("a", "once more"));
      const fourth = versionOf(await one.kv.put("z", "once more"));
      expect([first, second].toSorted()).toEqual([first, second]);
      expect([third, fourth].toSorted()).toEqual([third, fourth]);
      await elapse(n % 5 * 10, "idle groups exchange their clocks, so the pace varies");
    }
  });
});

test("a node that does not replicate all groups asks their replicas before it answers a strict write", async () => {
  await withNodes(async (_one, two, cluster) => {
    const asked: number[] = [];
    cluster.interceptPeerCalls(2, (send) => (to, ...rest) => (asked.push(to), send(to, ...rest)));
    expect((await two.kv.put("z", "strict", { strict: true })).ok).toBe(true);
    expect(asked).toEqual([1]);
  }, [{ name: "alone", acceptors: ["n1"], learners: ["n1"], proposers: ["n1"] }]);
});
