/** Durations under wrong clocks, on whole nodes in virtual time. */
import { expect } from "bun:test";
import type { Millis, NodeId } from "../../core/ids.ts";
import { defaultLimits } from "../../core/limits.ts";
import { parseTopology } from "../../core/topology.ts";
import { unixMillis } from "../../edge/runtime.ts";
import type { Services } from "../../services/services.ts";
import { slow } from "../harness/slow.ts";
import { wallStart } from "../sim/clocks.ts";
import { addressOf } from "./network.ts";
import { drawPlan } from "./plan.ts";
import { World } from "./world.ts";
import { sample } from "../harness/exhaustive.ts";

type Written = { readonly expiresAtMs?: number };

const minuteMs = 60_000;
const dayMs = 86_400_000;

/** Each letter is a node of that region. A region has a group for the keys that begin with its letter. */
function story(
  name: string,
  layout: string,
  tell: (cluster: Cluster) => Promise<void>,
  isSparseUdp = false,
): void {
  slow.test(name, async () => {
    const cluster = new Cluster(layout, isSparseUdp);
    const { loop } = cluster.world;
    let isDone = false;
    loop.queue.after(0, () => tell(cluster).then(() => isDone = true, (error) => loop.fail(error)));
    await loop.run(10 * minuteMs, () => isDone);
    expect(isDone).toBe(true);
  }, 60_000);
}

class Cluster {
  readonly world: World;
  readonly #layout: string;

  constructor(layout: string, isSparseUdp: boolean) {
    this.#layout = layout;
    const nodes = [...layout].map((region, at) => ({ name: `n${at + 1}`, region, link: addressOf(at + 1) }));
    const groups = [...new Set(layout)].map((name, at, all) => ({
      name,
      acceptors: nodes.filter(({ region }) => region === name).map((node) => node.name),
      keys: [{ from: at === 0 ? "" : name, ...at + 1 < all.length && { to: all[at + 1]! } }],
    })).map((group) => isSparseUdp ? { ...group, learners: group.acceptors } : group);
    const plan = drawPlan(1, { only: [], link: isSparseUdp ? "udp" : "h2" });
    this.world = new World({
      ...plan,
      topology: parseTopology({ cluster: "world", nodes, groups }),
      limits: { ...defaultLimits, heartbeatMs: 100 },
      checkpoints: { ...plan.checkpoints, lookMs: 1_000, everyMs: 5_000, stateCheckMs: minuteMs },
      clock: { ...plan.clock, drift: 0 },
    });
  }

  /** Starts the nodes that are down, and waits for elections. */
  async start(): Promise<void> {
    this.world.faults.heal();
    await this.sleep(4_000);
  }

  sleep(ms: Millis): Promise<void> {
    return this.world.loop.sleep(ms);
  }

  step(byMs: Millis, ...nodes: NodeId[]): void {
    for (const node of nodes) this.world.machines.get(node)!.clock.step(byMs);
  }

  async restart(byMs: Millis, ...nodes: NodeId[]): Promise<void> {
    const machines = nodes.map((node) => this.world.machines.get(node)!);
    for (const machine of machines) this.world.crash(machine, "kill");
    this.step(byMs, ...nodes);
    await this.sleep(100);
    for (const machine of machines) this.world.start(machine);
    await this.sleep(4_000);
  }

  /** The machine stops, and so does its monotonic clock. */
  async suspend(ms: Millis, node: NodeId): Promise<void> {
    const { loop: { queue }, machines } = this.world;
    const machine = machines.get(node)!;
    const { mono } = machine.clock.now(queue.now);
    machine.paused = true;
    await this.sleep(ms);
    machine.clock.restart(queue.now, mono);
    machine.resume();
  }

  isolate(...nodes: NodeId[]): void {
    for (const other of this.world.machines.keys()) {
      for (const node of nodes.includes(other) ? [] : nodes) {
        this.world.network.cut(node, other);
        this.world.network.cut(other, node);
      }
    }
  }

  at(node: NodeId): Services {
    return this.world.machines.get(node)!.incarnation!.services!;
  }

  /** The error of the node's clock and the shift of its timestamps, in hours. */
  hours(node: NodeId): number[] {
    const { error, shift } = this.world.machines.get(node)!.incarnation!.node!.orderer.timekeeping.times();
    return [error, shift].map((micros) => Math.round(micros / 3_600e6) + 0);
  }

  get unixMs(): number {
    return unixMillis(wallStart) + this.world.loop.queue.now;
  }

  async retain(node: NodeId): Promise<void> {
    const { timekeeping } = this.world.machines.get(node)!.incarnation!.node!.orderer;
    // Another region may be cut off, and trims its own logs.
    const others = this.world.plan.topology.groups.filter(({ acceptors }) => !acceptors.includes(node));
    await this.at(node).applyRetention(
      timekeeping.now(),
      (group) => others.find(({ id }) => id === group)?.acceptors[0] ?? node,
    );
  }

  /** Begins a duration of each kind in the node's region. Returns a function that lists those that have ended. */
  async begin(node: NodeId, ms: Millis): Promise<() => Promise<string[]>> {
    const group = this.#layout[node - 1]!;
    const key = `${group}-${ms}`;
    const log = (name: string) => this.at(node).log(`${key}-${name}`);
    const take = async (name: string) =>
      (await log(name).consumer("w").take({ leaseMs: ms })).jobs.length > 0;
    for (const name of ["lease", "delay"]) await log(name).create({ group });
    await log("kept").create({ group, retention: { ageMs: ms } });
    await Promise.all([
      this.at(node).kv.put(key, "x", { ttlMs: ms }),
      log("kept").append("x"),
      log("delay").append("x", { delayMs: ms }),
      log("lease").append("x").then(() => take("lease")),
    ]);
    return async () => {
      await this.retain(node);
      const ended = {
        ttl: await this.at(node).kv.get(key) === null,
        retention: (await log("kept").info()).first > 0,
        lease: await take("lease"),
        delay: await take("delay"),
      };
      return Object.entries(ended).flatMap(([name, has]) => has ? [name] : []);
    };
  }

  /** New durations are neither short nor long. */
  async expectPace(node: NodeId): Promise<void> {
    const ended = await this.begin(node, 3_000);
    await this.sleep(2_000);
    expect(await ended()).toEqual([]);
    await this.sleep(2_000);
    expect(await ended()).toEqual(all);
  }
}

const all = ["ttl", "retention", "lease", "delay"];

for (const [layout, wrong] of sample(1, [["abc", [3]], ["aa", [1]], ["abb", [2, 3]]] as const)) {
  for (const hours of [24, -24]) {
    for (const how of ["step", "restart"] as const) {
      story(
        `${layout}: a clock that is off by ${hours} h after a ${how} is ignored`,
        layout,
        async (cluster) => {
          await cluster.start();
          const ended = await cluster.begin(wrong[0], minuteMs);
          const put = () => cluster.at(1).kv.put("a", "x", { idempotencyKey: "once" });
          const first = await put();
          await cluster[how](hours * 3_600_000, ...wrong);
          await cluster.sleep(how === "step" && hours > 0 ? 35_000 : 0);
          await cluster.expectPace(wrong[0]);
          expect([await ended(), cluster.hours(wrong[0])]).toEqual([[], [hours, 0]]);
          expect(await put()).toMatchObject({ ...first, replayed: true });
          cluster.step(-hours * 3_600_000, ...wrong);
          await cluster.sleep(1_000);
          expect(cluster.hours(wrong[0])).toEqual([0, 0]);
        },
      );
    }
  }
}

const offBy = (ms: Millis): string => `off by ${Math.round(ms / 3_600_000) + 0} h`;

// Both runs have the same clocks but for a constant, so no node can tell them apart, whatever it stores.
for (const hours of [24, -24]) {
  for (const isRight of [true, false]) {
    story(
      `unconfirmed dates follow a clock that was moved by ${hours} h to the ${
        isRight ? "right" : "wrong"
      } time`,
      "abc",
      async (cluster) => {
        const stepMs = hours * 3_600_000;
        if (isRight) cluster.step(-stepMs, 1, 2, 3);
        await cluster.start();
        await cluster.at(2).kv.put("b", "x", { ttlMs: 10 * minuteMs });
        const dueMs = cluster.unixMs + 10 * minuteMs;
        const reported = async () => offBy((await cluster.at(2).kv.get("b"))!.expiresAtMs! - dueMs);
        cluster.world.crash(cluster.world.machines.get(3)!, "kill");
        cluster.step(stepMs, 2);
        await cluster.restart(0, 1, 2);
        if (!isRight) {
          expect(await reported()).toBe(offBy(stepMs));
          cluster.step(-stepMs, 2);
          await cluster.sleep(1_000);
        }
        expect(await reported()).toBe(offBy(0));
      },
    );
  }
}

// To n1, this looks like a wrong clock above. So following the peer's clock there would make this one wrong.
story(
  "after a downtime, a right clock gives right dates beside one that has stood still",
  "abc",
  async (cluster) => {
    await cluster.start();
    const log = () => cluster.at(1).log("jobs");
    await log().create({ group: "a" });
    cluster.world.crash(cluster.world.machines.get(3)!, "kill");
    cluster.step(-dayMs, 2);
    await cluster.restart(dayMs, 1, 2);
    const { expiresAtMs } = await cluster.at(1).kv.put("a", "x", { ttlMs: minuteMs }) as Written;
    expect(offBy(expiresAtMs! - dayMs - cluster.unixMs)).toBe(offBy(0));
    await log().append("", { dueAt: Math.round(cluster.unixMs) + dayMs + 8_000 });
    await cluster.sleep(30_000);
    expect((await log().consumer("w").take()).jobs).toHaveLength(1);
  },
);

story("two new nodes that disagree start with the earlier time", "ab", async (cluster) => {
  cluster.step(dayMs, 1);
  await cluster.start();
  await cluster.expectPace(1);
  expect([cluster.hours(1), cluster.hours(2)]).toEqual([[0, -24], [0, 0]]);
});

story(
  "a node that restarts with its clock set back reaches a peer that does not need it",
  "abcde",
  async (cluster) => {
    const link = () => cluster.world.machines.get(5)!.incarnation!.node!.link!;
    await cluster.start();
    for (const byMs of [dayMs, -dayMs]) {
      await cluster.restart(byMs, 5);
      await cluster.sleep(20_000);
      expect(link().carries(4)).toBe(false);
      link().channelTo(4);
      await cluster.sleep(1_000);
      expect(link().carries(4)).toBe(true);
    }
  },
  true,
);

story("a clock that creeps ahead is ignored", "abc", async (cluster) => {
  await cluster.start();
  const ended = await cluster.begin(1, 25_000);
  for (let steps = 0; steps < 50; steps++) {
    cluster.step(500, 3);
    await cluster.sleep(250);
  }
  expect(await ended()).toEqual([]);
});

story("a region that has run alone with a wrong clock does not spread it", "abcc", async (cluster) => {
  await cluster.start();
  const ended = [await cluster.begin(1, minuteMs), await cluster.begin(3, minuteMs)];
  cluster.isolate(3, 4);
  await cluster.restart(dayMs, 3, 4);
  await cluster.at(3).kv.put("c", "x", { ttlMs: 1_000 });
  await cluster.sleep(2_000);
  expect(await cluster.at(3).kv.get("c")).toBeNull();
  await cluster.start();
  await cluster.sleep(5_000);
  expect([await ended[0]!(), await ended[1]!()]).toEqual([[], []]);
  expect([cluster.hours(1), cluster.hours(3)]).toEqual([[0, 0], [24, 0]]);
});

story("a day without power counts once two regions agree on it", "abc", async (cluster) => {
  await cluster.start();
  const ended = [await cluster.begin(1, minuteMs), await cluster.begin(3, minuteMs)];
  cluster.isolate(3);
  await cluster.restart(dayMs, 1, 2, 3);
  expect([await ended[0]!(), cluster.hours(3)]).toEqual([all, [0, -24]]);
  await cluster.at(3).kv.put("c", "x", { ttlMs: 12_000 });
  await cluster.start();
  await cluster.sleep(6_000);
  expect([await ended[1]!(), cluster.hours(3)]).toEqual([all, [0, 0]]);
  expect(await cluster.at(3).kv.get("c")).not.toBeNull();
  await cluster.sleep(3_000);
  expect(await cluster.at(3).kv.get("c")).toBeNull();
});

story("busy workers get no job early when a downtime is confirmed", "abccc", async (cluster) => {
  await cluster.start();
  const log = (node: NodeId) => cluster.at(node).log("jobs");
  const take = async (node: NodeId, leaseMs = minuteMs) =>
    (await log(node).consumer("w").take({ leaseMs })).jobs;
  await log(3).create({ group: "c" });
  await log(3).append("extended");
  const [old] = await take(3);
  await cluster.sleep(2_000);
  cluster.isolate(3, 4, 5);
  await cluster.restart(dayMs, 1, 2, 3, 4, 5);
  await cluster.sleep(2_000);
  const dueMs = cluster.unixMs + 12_000;
  await log(3).consumer("w").settle({ extend: [old!.id], leaseMs: 12_000 });
  await log(3).append("delayed", { delayMs: 12_000 });
  await log(3).append("leased");
  expect(await take(3, 12_000)).toHaveLength(1);
  const early: number[] = [];
  cluster.world.faults.heal();
  await Promise.all([3, 4, 5].map(async (node) => {
    while (cluster.hours(node)[1] !== 0) early.push(...(await take(node)).map(({ offset }) => offset));
  }));
  await cluster.sleep(dueMs - 1_000 - cluster.unixMs);
  expect([early, await take(4)]).toEqual([[], []]);
  await cluster.sleep(3_000);
  expect([...await take(3), ...await take(4), ...await take(5)]).toHaveLength(3);
});

story("a renewal holds when an earlier downtime is confirmed", "abc", async (cluster) => {
  await cluster.start();
  await cluster.at(3).kv.put("c", "x", { ttlMs: 10_000 });
  const { version } = (await cluster.at(3).kv.get("c"))!;
  cluster.isolate(3);
  await cluster.restart(2 * minuteMs, 1, 2, 3);
  expect(await cluster.at(3).kv.renew("c", version, 12_000)).toMatchObject({ renewed: true });
  await cluster.start();
  await cluster.sleep(7_000);
  expect(await cluster.at(3).kv.get("c")).not.toBeNull();
  await cluster.sleep(2_000);
  expect(await cluster.at(3).kv.get("c")).toBeNull();
});

for (const layout of sample(1, ["abc", "aaa"])) {
  story(`${layout}: the time for which one machine was suspended counts`, layout, async (cluster) => {
    await cluster.start();
    const ended = await cluster.begin(1, 35_000);
    await cluster.sleep(2_000);
    await cluster.suspend(20_000, 1);
    await cluster.sleep(11_000);
    expect(await ended()).toEqual([]);
    await cluster.sleep(4_000);
    expect(await ended()).toEqual(all);
  });
}

for (const nodes of sample(1, [[1], [1, 2, 3]])) {
  const layout = "a".repeat(nodes.length);

  story(
    `${layout}: a jump of all clocks is followed if it lasts, and deletes nothing early`,
    layout,
    async (cluster) => {
      await cluster.start();
      const ended = await cluster.begin(1, 40_000);
      const fixed = cluster.at(1).log("fixed");
      await fixed.create();
      await fixed.append("", { dueAt: cluster.unixMs + dayMs / 2 });
      cluster.step(dayMs, ...nodes);
      await cluster.sleep(20_000);
      expect([await ended(), cluster.hours(1)]).toEqual([[], [24, 0]]);
      await cluster.sleep(18_000);
      expect([await ended(), cluster.hours(1)]).toEqual([[], [0, 0]]);
      expect((await fixed.consumer("w").take()).jobs).toHaveLength(1);
      await cluster.sleep(4_000);
      expect(await ended()).toEqual(all);
    },
  );

  story(
    `${layout}: with timestamps a day ahead, durations and reported times are right`,
    layout,
    async (cluster) => {
      cluster.step(dayMs, ...nodes);
      await cluster.start();
      const ended = await cluster.begin(1, 15_000);
      await cluster.restart(-dayMs, ...nodes);
      await cluster.expectPace(1);
      expect([await ended(), cluster.hours(1)]).toEqual([[], [0, 24]]);
      const { kv } = cluster.at(1);
      const log = cluster.at(1).log("dated");
      await log.create();
      await Promise.all([kv.put("a", "x", { ttlMs: minuteMs }), log.append("x")]);
      const times = [
        (await kv.get("a"))!.expiresAtMs! - minuteMs,
        (await log.read()).records[0]!.appendedAtMs!,
      ];
      for (const ms of times) expect(Math.abs(ms - cluster.unixMs)).toBeLessThan(1_000);
      await log.delay([{ offset: 0, untilMs: Math.round(cluster.unixMs) + 5_000 }]);
      expect((await log.consumer("w").take()).jobs).toHaveLength(0);
      await cluster.sleep(9_000);
      expect((await log.consumer("w").take()).jobs).toHaveLength(1);
      expect(await ended()).toEqual(all);
    },
  );
}

story("timestamps that an earlier release has adopted delete nothing early", "aaa", async (cluster) => {
  await cluster.start();
  const ended = await cluster.begin(1, 15_000);
  for (const { incarnation } of cluster.world.machines.values()) {
    const { timekeeping, multiGroup } = incarnation!.node!.orderer;
    // That release postpones nothing, and its expiry waits for the wall clock.
    incarnation!.services!.expiry.end = () => Promise.resolve();
    timekeeping.onLeap(() => {});
    multiGroup.observe(timekeeping.now() + dayMs * 1_000);
  }
  await cluster.sleep(500);
  await cluster.restart(0, 1, 2, 3);
  await cluster.expectPace(1);
  expect(await ended()).toEqual(["lease", "delay"]);
  await cluster.sleep(9_000);
  expect(await ended()).toEqual(["ttl", "retention"]);
});

story("a suspended replica in another region postpones no job", "aaabc", async (cluster) => {
  await cluster.start();
  const log = cluster.at(1).log("jobs");
  await log.create({ group: "a" });
  await log.append("job", { delayMs: 50_000 });
  await cluster.sleep(200);
  await cluster.suspend(40_000, 5);
  await cluster.sleep(12_000);
  expect((await log.consumer("worker").take()).jobs).toHaveLength(1);
});
