/** What the background tasks do when the configuration or the nodes change between their plan and their commit. */
import { describe, expect, test } from "bun:test";
import { CarillonError } from "../../../core/errors.ts";
import { metaId } from "../../../core/topology.ts";
import { drainNode, setMetaVoters } from "../../../edge/cluster/changes/membership.ts";
import { type ClusterDocument, movesOf, withGroupReplaced } from "../../../edge/cluster/document/document.ts";
import { advanceMove, endMove, startMove, switchKeys } from "../../../edge/cluster/changes/keys.ts";
import { MoveDriver } from "../../../edge/cluster/controllers/move_driver.ts";
import { PrefixPlacer } from "../../../edge/cluster/controllers/prefix_placer.ts";
import { Reconciler } from "../../../edge/cluster/controllers/reconciler.ts";
import { Balancer } from "../../../edge/cluster/controllers/balancer/balancer.ts";
import { balanceReports } from "../../../edge/cluster/regions/balance/calls.ts";
import type { NodeUsage, UsageRequest } from "../../../edge/cluster/regions/balance/usage.ts";
import { pollMs, RegionKeeper } from "../../../edge/cluster/controllers/keeper.ts";
import { type Repair, Repairer } from "../../../edge/cluster/controllers/repairer.ts";
import type { Context } from "../../../services/call/context.ts";
import { MoveMismatch } from "../../../services/call/ordering/move_steps.ts";
import { failure } from "../../harness/failure.ts";
import { fake, platformOn } from "../../harness/fakes.ts";
import { ManualClock } from "../../harness/manual_clock.ts";
import { after, keyMove, moving, plain, roundRobin, sharded, Store, viewOf } from "./documents.ts";
import { copied, founded, withFields } from "./regional.ts";
import { sampleMs } from "../../../edge/cluster/controllers/member_health.ts";

const unreachable = new CarillonError("unreachable", "Cannot call the node");
const noRoom = { of: "disk", neededBytes: 2, freeBytes: 1 };

/** Node 1. `shortage` is what other nodes report about their room. */
class Scene {
  readonly self = 1;
  readonly clock = new ManualClock();
  readonly after = platformOn(this.clock).clock.after;
  readonly mono = platformOn(this.clock).clock.mono;
  readonly configStore: Store;
  readonly logged: string[] = [];
  readonly repairs: Repair[] = [];
  readonly groups: Record<number, object> = {};
  shortage: object | null = null;
  readonly services = { replicas: [], context: { peers: { call: () => Promise.resolve(this.shortage) } } };
  readonly view = () => viewOf(this.configStore.document, this.configStore.down, this.groups);
  readonly log = (sentence: string) => this.logged.push(sentence);
  readonly onRepair = (repair: Repair) => this.repairs.push(repair);

  constructor(document: ClusterDocument) {
    this.configStore = new Store(document);
    this.configStore.view = this.view;
  }
}

function postponed(error: unknown): void {
  expect(error).toMatchObject({ facts: { because: { kind: "unfinished-recovery" } } });
}

describe("the repairer", () => {
  const victim = sharded.groups[1]!.acceptors.at(-1)!;
  const document = withFields(sharded, { replaceAfterMs: sampleMs });

  test.each<[string, number, (scene: Scene) => unknown]>([
    ["replaces a silent member", 1, () => {}],
    ["waits for a recovery of any group", 0, ({ groups }) => groups[1] = { epoch: 99 }],
    ["gives no replica to a node without room", 0, (scene) => scene.shortage = noRoom],
    [
      "commits nothing once repairs are off",
      0,
      ({ configStore }) => configStore.newest = withFields(document, { replaceAfterMs: "never" }),
    ],
    ["commits nothing once another node coordinates", 0, ({ services, groups }) => {
      services.context.peers.call = () => {
        groups[2] = { coordinates: 0 };
        return Promise.resolve(null);
      };
    }],
  ])("%s", async (_, repairs, prepare) => {
    const scene = new Scene(document);
    scene.configStore.down = [victim];
    scene.groups[metaId] = { coordinates: 0 };
    prepare(scene);
    const repairer = new Repairer(fake(scene));
    for (let samples = 0; samples < 2; samples++) await repairer.sample(document).catch(postponed);
    expect(scene.repairs).toHaveLength(repairs);
    expect(scene.configStore.newest.groups[1] === document.groups[1]).toBe(repairs === 0);
  });

  test("copies a shard whose voter has died after a series of outages, and cannot be replaced", async () => {
    const single = founded({ fra: 4 }, { regions: [{ name: "fra", shards: "auto" }] });
    const nodes = single.nodes.map((node) => ({ ...node, host: `h${node.id % 3}` }));
    const hosted = withFields({ ...single, nodes, groups: [{ ...single.groups[0]!, learners: [1, 2, 3] }] }, {
      replaceAfterMs: sampleMs,
    });
    const scene = new Scene(hosted);
    scene.configStore.down = [3];
    scene.groups[metaId] = { coordinates: 0 };
    const view = () => ({ ...scene.view(), sick: [{ node: 3, symptom: "intermittent", ms: 60_000 }] });
    const repairer = new Repairer(fake({ ...scene, view }));
    for (let samples = 0; samples < 4; samples++) await repairer.sample(hosted);
    expect(scene.configStore.changes).toBe(0);
    await repairer.sample(hosted);
    expect(scene.configStore.newest.groups[0]).toMatchObject({
      acceptors: [1, 2, 3],
      next: { learners: [1, 2, 3, 4] },
    });
  });

  test("does not take the last symptom of a dead node for overload", async () => {
    const single = founded({ fra: 5 }, { regions: [{ name: "fra", shards: "auto" }] });
    const groups = [{ ...single.groups[0]!, acceptors: [1, 2, 3], learners: [1, 2, 3], q1: 2, q2: 2 }];
    const document = withFields({ ...single, groups }, { replaceAfterMs: sampleMs });
    const scene = new Scene(document);
    scene.configStore.down = [5];
    scene.groups[metaId] = { coordinates: 0 };
    const sick = [{ node: 5, symptom: "intermittent", ms: 60_000 }, {
      node: 3,
      symptom: "stalled",
      ms: 60_000,
    }];
    const repairer = new Repairer(fake({ ...scene, view: () => ({ ...scene.view(), sick }) }));
    for (let samples = 0; samples < 4; samples++) await repairer.sample(document);
    expect(scene.repairs).toEqual([]);
    await repairer.sample(document);
    expect(scene.repairs).toMatchObject([{ silent: ["fra-3"], by: ["fra-4"] }]);
  });

  test("does not call the configuration group before a repair is due", async () => {
    const scene = new Scene(document);
    scene.configStore.down = [victim];
    await new Repairer(fake(scene)).sample(document);
    expect(scene.configStore.changes).toBe(0);
  });
});

describe("the keeper", () => {
  const member = sharded.groups[0]!.acceptors.at(-1)!;
  const misplaced = {
    ...sharded,
    nodes: sharded.nodes.map((node) => node.id === member ? { ...node, region: "iad" } : node),
  };
  const growing = founded({ fra: 6 }, { regions: [{ name: "fra", shards: "auto" }] });
  const changesWithin = async (polls: number, scene: Scene) => {
    const { document, newest } = scene.configStore;
    const keeper = new RegionKeeper(fake(scene));
    while (polls-- > 0) await keeper.poll(document).catch(postponed);
    return scene.configStore.newest !== newest;
  };

  test.each([["moves a role", misplaced], ["adds a shard", growing]])(
    "%s after four polls, as the coordinator, and outside a recovery",
    async (_, document) => {
      expect(await changesWithin(3, new Scene(document))).toBe(false);
      expect(await changesWithin(4, new Scene(document))).toBe(true);
      for (const groups of [{ 1: { coordinates: 0 } }, { [metaId]: { epoch: 99 } }]) {
        expect(await changesWithin(4, Object.assign(new Scene(document), { groups }))).toBe(false);
      }
    },
  );

  test("moves no role to a node without room, unless repairs are off", async () => {
    const full = (document: ClusterDocument) => Object.assign(new Scene(document), { shortage: noRoom });
    expect(await changesWithin(4, full(misplaced))).toBe(false);
    expect(await changesWithin(4, full(withFields(misplaced, { replaceAfterMs: "never" })))).toBe(true);
  });

  test("commits no other plan than the one that was stable", async () => {
    const scene = new Scene(misplaced);
    scene.configStore.newest = withFields(misplaced, { replicas: "all" });
    expect(await changesWithin(4, scene)).toBe(false);
  });

  test("adds no shard on other nodes than it has planned", async () => {
    const scene = new Scene(founded({ fra: 7 }, { regions: [{ name: "fra", shards: "auto" }] }));
    scene.configStore.newest = copied(
      drainNode(`fra-${sharded.groups[1]!.acceptors[0]}`, true)(scene.configStore.document),
    );
    scene.groups[1] = { epoch: scene.configStore.newest.groups[0]!.epoch?.number ?? 0 };
    await changesWithin(4, scene);
    expect(scene.configStore.changes).toBeGreaterThan(0);
    expect(scene.configStore.newest.groups).toHaveLength(1);
  });

  test("moves no role while another shard is copied", async () => {
    const second = misplaced.groups[1]!;
    const scene = new Scene(
      withGroupReplaced(misplaced, { ...second, next: { learners: second.learners, ready: [] } }),
    );
    expect(await changesWithin(4, scene)).toBe(false);
  });

  test("stores round trips after three samples, unless the region has been removed", async () => {
    const document = founded({ fra: 1, iad: 1, sin: 1 }, { regions: [{ name: "fra", survive: "region" }] });
    const stored = async (samples: number, newest: ClusterDocument, coordinates = 1) => {
      const configStore = new Store(newest);
      const seen = viewOf(document, [], { 1: { coordinates } });
      const view = () => ({
        ...seen,
        peers: seen.peers.map((peer) => ({ ...peer, rttMs: peer.node === 2 ? 900 : null })),
      });
      const keeper = new RegionKeeper(fake({ self: 1, configStore, view }));
      while (samples-- > 0) await keeper.sample(document);
      return configStore.newest.regions![0]?.roundTrips;
    };
    expect(await stored(3, document)).toEqual([{ region: "iad", ms: 900 }]);
    expect(await stored(2, document)).toBeUndefined();
    expect(await stored(3, document, 0)).toBeUndefined();
    expect(await stored(3, { ...document, regions: [] })).toBeUndefined();
  });
});

describe("the balancer", () => {
  /** The first shard has 100 keys. `onAsk` runs before each report of a node. */
  function balancing(onAsk: (node: number, request: UsageRequest) => void = () => {}) {
    const scene = new Scene(sharded);
    const space = { bytes: 0, bytesMax: 1e9 };
    const usageAt = (node: number, request: UsageRequest): Promise<NodeUsage> => {
      onAsk(node, request);
      const replicas = [100, 0].map((keys, at) => (
        {
          group: at + 1,
          keys,
          logs: 0,
          indexBytes: keys,
          dataBytes: keys,
          spread: keys > 0 ? [..."abcdghij"] : [],
        }
      ));
      return Promise.resolve({
        upMs: scene.mono(),
        cpuSeconds: 0,
        index: space,
        disk: space,
        replicas,
        calls: [],
        appends: [],
        squares: 0,
      });
    };
    const balancer = new Balancer(
      fake({
        ...scene,
        usageAt,
        report: () => {},
        isUpgrading: () => false,
        logs: () => Promise.resolve([]),
      }),
    );
    balancer.wake();
    const movesAfter = async (ms: number) => {
      await scene.clock.pass(ms);
      expect(scene.logged).toEqual([]);
      return movesOf(scene.configStore.newest).length;
    };
    return { ...scene, balancer, movesAfter };
  }

  test("fills an empty shard once the keys have stopped growing, and pauses after a cancel", async () => {
    const { movesAfter, configStore } = balancing();
    expect([await movesAfter(1_000), await movesAfter(1_000)]).toEqual([0, 1]);
    configStore.newest = sharded;
    expect([await movesAfter(290_000), await movesAfter(20_000)]).toEqual([0, 1]);
  });

  test("starts nothing if a node falls silent while it plans", async () => {
    const { movesAfter } = balancing((node, { withKeys }) => {
      if (withKeys && node === 1) throw unreachable;
    });
    expect(await movesAfter(5_000)).toBe(0);
  });

  test("waits without an error while no replica of its filled shards responds", async () => {
    const { movesAfter, configStore } = balancing(() => {
      throw unreachable;
    });
    configStore.newest = after(
      sharded,
      startMove("c", "d", "fra.2"),
      advanceMove(keyMove, "committed"),
      switchKeys(keyMove),
      endMove(keyMove),
    );
    expect(await movesAfter(5_000)).toBe(0);
  });

  test("starts nothing if it is closed while it plans", async () => {
    const { movesAfter, balancer } = balancing((_, { withKeys }): unknown => withKeys && balancer.close());
    expect(await movesAfter(5_000)).toBe(0);
  });

  test("is not postponed by frequent changes of the configuration", async () => {
    const { movesAfter, balancer } = balancing();
    for (let wakes = 0; wakes < 5; wakes++) await movesAfter(500).then(() => balancer.wake());
    expect(await movesAfter(0)).toBe(1);
  });

  test("asks no node once it is off, or another node runs it", async () => {
    const [off, elsewhere] = [balancing(() => expect.unreachable()), balancing(() => expect.unreachable())];
    off.configStore.newest = withFields(sharded, { balance: false });
    elsewhere.groups[1] = { coordinator: 2 };
    expect([await off.movesAfter(5_000), await elsewhere.movesAfter(5_000)]).toEqual([0, 0]);
    expect(await elsewhere.balancer.contents()).toEqual(new Map());
    expect(await elsewhere.balancer.report("fra")).toBeNull();
  });

  test.each<[string, ClusterDocument]>([
    ['only with cluster.merge = "ts"', roundRobin(sharded)],
    ["Balancing is off", withFields(sharded, { balance: false })],
    ["The region has one shard", withFields(sharded, { moreGroups: [] })],
    ["node fra-7 is no longer drained", {
      ...sharded,
      nodes: sharded.nodes.with(-1, { ...sharded.nodes[6]!, isDrained: true }),
    }],
    ["The region is being removed", withFields(sharded, { successor: 9 })],
    ["until the region's other moves end", { ...sharded, openMoves: [{ ...keyMove, target: 9 }] }],
    ["Keys are moving from shard fra to fra.2", { ...sharded, openMoves: [keyMove] }],
    ["is filled once the region's data grows slowly enough", sharded],
  ])("reports: %s", async (text, document) => {
    const { balancer, configStore, clock } = balancing();
    configStore.newest = document;
    const [report] = await Promise.all([balancer.report("fra"), clock.pass(200)]);
    expect(report!.description).toContain(text);
  });

  test("is reported as unknown if it does not respond, unless the caller has cancelled", async () => {
    const context = fake<Context>({ peers: { call: () => Promise.reject(unreachable) } });
    expect(await balanceReports(context, sharded, undefined)).toMatchObject([{ state: "unknown" }]);
    await expect(balanceReports(context, sharded, AbortSignal.abort())).rejects.toBe(unreachable);
  });
});

describe("the driver of moves", () => {
  const tasksOf = (
    scene: Scene,
    services = {},
  ) => [
    ...new MoveDriver(fake({ ...scene, services, newAttempt: () => 1 })).tasks(scene.configStore.document),
  ];

  test.each<[string, number, (scene: Scene) => unknown]>([
    ["is the coordinator of their source", 2, () => {}],
    ["is no other node", 0, ({ groups }) => groups[1] = { coordinator: 2 }],
    ["begins nothing that it could not commit", 0, ({ groups }) => groups[metaId] = { coordinator: 0 }],
    ["repeats no stage that it has ended", 0, ({ configStore }) => configStore.newest = plain],
  ])("%s", (_, tasks, prepare) => {
    const scene = new Scene(moving);
    prepare(scene);
    expect(tasksOf(scene)).toHaveLength(tasks);
  });

  test("cancels a move whose copy differs, but starts over once it is committed", async () => {
    const services = { moveKeys: () => Promise.reject(new MoveMismatch("keys")) };
    const [early, late] = [new Scene(moving), new Scene(advanceMove(keyMove, "committed")(moving))];
    await tasksOf(early, services)[0]![1]();
    await expect(tasksOf(late, services)[0]![1]()).rejects.toThrow("differ");
    expect([early, late].map(({ configStore }) => movesOf(configStore.newest)[0]?.stage)).toEqual([
      "cancelled",
      "committed",
    ]);
  });

  test("repeats a failed step at the next poll, but not at each change or while it runs", async () => {
    const scene = new Scene({ ...moving, logMoves: [] });
    let tries = 0;
    const moveKeys = () => ++tries === 1 ? Promise.reject(unreachable) : new Promise(() => {});
    const services = { ...scene.services, moveKeys };
    const reconciler = new Reconciler(fake({ ...scene, services, facts: () => ({}), newAttempt: () => 1 }));
    const counts = [];
    for (const ms of [1, 1, pollMs, pollMs]) {
      reconciler.wake();
      await scene.clock.pass(ms);
      counts.push(tries);
    }
    expect(counts).toEqual([1, 1, 2, 2]);
  });
});

describe("the reconciler", () => {
  test.each([
    ["moves the votes of the configuration after eight polls", 8, {}, 1],
    ["moves no votes earlier", 7, {}, 0],
    ["moves no votes during a recovery", 8, { 1: { epoch: 99 } }, 0],
    ["leaves the votes to the coordinator", 8, { [metaId]: { coordinates: 0 } }, 0],
  ])("%s", async (_, polls, groups, changes) => {
    const scene = Object.assign(new Scene(setMetaVoters(founded({ fra: 3, iad: 1, sin: 1 }), [1, 2, 3])), {
      groups,
    });
    const reconciler = new Reconciler(fake({ ...scene, facts: () => ({}) }));
    reconciler.wake();
    reconciler.wake();
    await scene.clock.pass(polls * pollMs);
    expect([scene.configStore.changes, scene.logged]).toEqual([changes, []]);
  });
});

describe("the placer", () => {
  const placerOn = (scene: Scene) =>
    new PrefixPlacer(fake({ ...scene, topology: plain, lost: () => [], homesOf: () => Promise.resolve([]) }));

  test("refuses a call that is cancelled already, or follows its close", async () => {
    const placer = placerOn(new Scene(plain));
    expect((await failure(placer.locate("a", { signal: AbortSignal.abort() }))).code).toBe("cancelled");
    placer.close();
    expect((await failure(placer.locate("a", {}))).code).toBe("closed");
  });

  test("checks a new log again after an outage, but not after a success or a bug", async () => {
    for (const last of [plain, new TypeError("a bug")]) {
      const scene = new Scene(plain);
      let reads = 0;
      scene.configStore.current = () =>
        ++reads === 1
          ? Promise.reject(unreachable)
          : last instanceof Error
          ? Promise.reject(last)
          : Promise.resolve(last);
      const ended = placerOn(scene).checkNewLog("l", 1).then(() => plain, (error) => error);
      await scene.clock.pass(60_000);
      expect([reads, await ended]).toEqual([2, last]);
    }
  });
});
