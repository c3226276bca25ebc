/** Whole nodes over a long path with random loss, on virtual time. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../../../core/topology.ts";
import { Cluster } from "../../../../harness/cluster.ts";
import { Simulation } from "../../../../harness/simulation/simulation.ts";

test(
  "512 callers 80 ms from the followers keep 80 % of their puts at 0.5 % loss, and 60 % at 2 %",
  async () => {
    await using cluster = await Cluster.start(
      parseTopology({ nodes: [{ name: "n1" }, { name: "n2" }, { name: "n3" }] }),
      { delayMs: () => 40, simulation: { stepMs: 0.25 }, options: () => ({ links: { driver: "udp" } }) },
    );
    await cluster.ready();
    const { network } = Simulation.current!;
    const value = new Uint8Array(1_000);
    let [puts, isOver] = [0, false];
    const callers = Array.from({ length: 512 }, async (_, caller) => {
      for (; !isOver; puts += 1) await cluster.node("n1").kv.put(`key ${caller}`, value);
    });
    // Each loss begins under load, on links that have learned a lower one.
    const putsPerSecond = async (loss: number, settleMs: number): Promise<number> => {
      network.faults = { ...network.faults, datagrams: { ...network.faults.datagrams, loss } };
      await cluster.sleep(settleMs);
      const before = puts;
      await cluster.sleep(2_000);
      return (puts - before) / 2;
    };
    const lossless = await putsPerSecond(0, 1_000);
    const shares = [
      await putsPerSecond(0.005, 4_000) / lossless,
      await putsPerSecond(0.02, 4_000) / lossless,
    ];
    isOver = true;
    await Promise.all(callers);
    console.log(
      `${lossless} puts a second without loss; with it, ${
        shares.map((share) => share.toFixed(2)).join(" and ")
      } of that`,
    );
    expect(lossless).toBeGreaterThan(5_500);
    expect(shares[0]).toBeGreaterThan(0.8);
    expect(shares[1]).toBeGreaterThan(0.6);
  },
  180_000,
);
