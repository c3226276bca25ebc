/** The balancer's pure parts: fills, reliefs, cuts, and the logs that follow. */
import { describe, expect, test } from "bun:test";
import { type KeyRange, ownerOf, rangeAt, withoutRange, withRange } from "../../../core/key_ranges.ts";
import { Prng } from "../../../core/prng.ts";
import { allWithin } from "../../../edge/cluster/document/ranges.ts";
import { planLogMoves } from "../../../edge/cluster/regions/balance/logs.ts";
import { type Point, type Rules, thinned, weightOf } from "../../../edge/cluster/regions/balance/pieces.ts";
import {
  type Load,
  type Plan,
  planFill,
  planRelief,
  type Shard,
} from "../../../edge/cluster/regions/balance/planner.ts";
import { mayCut } from "../../../edge/cluster/regions/together.ts";
import { selects } from "../../../services/log/selection.ts";
import { KeyIndex } from "../../../services/machines/store/key_index.ts";
import { slow } from "../../harness/slow.ts";

const tenants = 300;
const keyOf = (at: number) => `fra/t${String(at).padStart(3, "0")}/k`;
const each = (value: (at: number) => number) => Array.from({ length: tenants }, (_, at) => value(at));
const sum = (values: readonly number[]) => values.reduce((a, b) => a + b, 0);
const scaled = (values: readonly number[], total: number) =>
  values.map(((all) => (one) => one * total / all)(sum(values)));
const even = (total: number) => each(() => total / tenants);
const pointsOf = (weights: readonly number[]) => weights.map((weight, at) => ({ key: keyOf(at), weight }));
const loadOf = (points: readonly Point[]): Load => ({ points, fixed: new Map() });
const idle = loadOf([]);
const always = (load: Load) => Array<Load>(6).fill(load);

/** Shards with the ids 0, 1, … The weights of `contents` are shares of a node's key index. */
class Region {
  readonly groups: { id: number; keys: readonly KeyRange[] }[];
  readonly contents: readonly Point[];
  readonly rules: Rules;
  moves = 0;

  constructor(
    contents: readonly Point[],
    rules: Rules = {},
    keys: readonly (readonly KeyRange[])[] = [[{ from: "fra/", to: "fra0" }]],
  ) {
    this.contents = contents;
    this.rules = rules;
    this.groups = keys.map((keys, id) => ({ id, keys }));
  }

  get shards(): Shard[] {
    return this.groups.map(({ id, keys }) => {
      const contents = this.contents.filter(({ key }) => rangeAt(keys, key));
      const share = weightOf(contents);
      return {
        id,
        keys,
        contents,
        index: { share, bytesMax: 1, keyBytes: share },
        disk: { share: 0, bytesMax: 1, keyBytes: 0 },
      };
    });
  }

  byShard(points: readonly Point[]): number[] {
    return this.groups.map(({ keys }) => weightOf(points.filter(({ key }) => rangeAt(keys, key))));
  }

  grow(count: number): this {
    while (this.groups.length < count) this.groups.push({ id: this.groups.length, keys: [] });
    return this;
  }

  fill(latest = idle, cpu = 1, refills = false): Plan {
    return this.apply(
      planFill(this.rules, this.shards, {
        latest,
        cpu,
        refills: refills ? this.groups.map(({ id }) => id) : [],
      }),
    );
  }

  relieve(windows: readonly Load[]): Plan {
    return this.apply(planRelief(this.rules, this.shards, windows));
  }

  apply(plan: Plan): Plan {
    for (const { source, target, ...range } of plan.kind === "move" ? plan.moves : []) {
      const boundaries = sum(this.groups.map(({ keys }) => keys.length));
      const [from, to] = [this.groups[source]!, this.groups[target]!];
      for (const part of allWithin(from.keys, range)) {
        from.keys = withoutRange(from.keys, part);
        to.keys = withRange(to.keys, part);
      }
      expect([range.from, range.to].filter((key) => key !== null && !mayCut(this.rules, key))).toEqual([]);
      if (!this.rules.pinned) {
        expect(sum(this.groups.map(({ keys }) => keys.length))).toBeLessThanOrEqual(boundaries + 1);
      }
      this.moves++;
    }
    return plan;
  }
}

const halves = [[{ from: "fra/", to: "fra/t15" }], [{ from: "fra/t15", to: "fra0" }]];
const rounded = (values: readonly number[]) => values.map((value) => Math.round(value * 100));

describe("a fill", () => {
  test("takes the tail at the shortest boundary, by key count without samples", () => {
    expect(new Region(pointsOf(even(0.05))).grow(2).fill())
      .toEqual({ kind: "move", moves: [{ from: "fra/t15", to: "fra0", source: 0, target: 1 }] });
  });

  test("follows many calls, but neither a heartbeat nor calls that matter less than memory", () => {
    const shareOfKeys = (calls: readonly number[], cpu: number, held: number) => {
      const region = new Region(pointsOf(even(held))).grow(2);
      region.fill(loadOf(pointsOf(calls)), cpu);
      return Math.min(...region.byShard(region.contents)) / held;
    };
    const hotTenth = each((at) => at < 30 ? 1e4 : 0);
    expect(shareOfKeys(hotTenth, 0.8, 0.05)).toBeCloseTo(0.05, 2);
    expect(shareOfKeys(each((at) => at === 0 ? 200 : 0), 0.01, 0.05)).toBeGreaterThan(0.44);
    expect(shareOfKeys(hotTenth, 0.1, 0.7)).toBeCloseTo(0.5, 2);
  });

  test("ignores a difference between calls and keys that a small sample explains", () => {
    const latest = loadOf(pointsOf(each((at) => at < 150 ? 5_800 : 4_200)));
    const shareWith = (samples: number) => {
      const region = new Region(pointsOf(even(0.05))).grow(2);
      region.apply(planFill({}, region.shards, { latest, samples, cpu: 1, refills: [] }));
      return Math.min(...rounded(region.byShard(pointsOf(even(1)))));
    };
    expect([shareWith(200), shareWith(20_000)]).toEqual([50, 43]);
  });

  test.each([[[4]], [[2, 3, 4]], [[2, 4]], [[2, 3, 4, 5, 6, 7, 8]]])("in the steps %j ends even", (steps) => {
    const region = new Region(pointsOf(even(0.05)));
    for (const count of steps) for (region.grow(count); region.fill().kind === "move";);
    const shares = region.byShard(region.contents).map((share) => share / 0.05 * steps.at(-1)!);
    expect(shares.filter((share) => Math.abs(share - 1) > 0.1)).toEqual([]);
  });

  test("cuts between tenants if that is nearly as even, and otherwise inside one", () => {
    const cutOf = (sizes: readonly number[], rules: Rules = {}) => {
      const contents = sizes.flatMap((size, at) =>
        Array.from({ length: size }, (_, key) => ({ key: `fra/${"abc"[at]}/${100 + key}`, weight: 1e-4 }))
      );
      const region = new Region(contents, rules).grow(2);
      region.fill();
      return region.groups.flatMap(({ keys }) => keys.map(({ from }) => from)).sort()[1];
    };
    expect([cutOf([101, 99]), cutOf([150, 50]), cutOf([150, 50], { together: ["fra/*/"] })])
      .toEqual(["fra/b", "fra/a/2", "fra/b"]);
  });

  test.each([
    ["etcd's keys", ["etcd/counter", "etcd/keys/a", "etcd/keys/b"], {}],
    ["a lock's keys", ["job.lock/1", "job.lock/2"], {}],
    ["a queue and its dead-letter log", ["a/jobs", "a/jobs-failed"], {}],
    ["pinned keys", ["a", "b", "c"], { pinned: [{ from: "a", to: "d" }] }],
  ])("does not separate %s", (_, keys, rules) => {
    const region = new Region(keys.map((key) => ({ key, weight: 0.01 })), rules, [
      [{ from: "", to: null }],
      [],
    ]);
    expect(region.fill()).toEqual({ kind: "stuck", shard: 1, why: "indivisible" });
  });

  test("leaves pinned keys, and takes others around them", () => {
    const region = new Region(pointsOf(even(0.05)), { pinned: [{ from: "fra/t2", to: "fra/t25" }] }).grow(2);
    region.fill();
    expect([ownerOf(region.groups, keyOf(220))!.id, rounded(region.byShard(pointsOf(even(1))))]).toEqual([0, [
      50,
      50,
    ]]);
  });

  test("takes many small ranges as one piece", () => {
    const own = each((at) => at).map((at) => ({
      from: keyOf(at).slice(0, -1),
      to: `${keyOf(at).slice(0, -2)}0`,
    }));
    const region = new Region(pointsOf(even(0.05)), {}, [own, []]);
    region.fill();
    expect([region.moves, region.groups.map(({ keys }) => keys.length)]).toEqual([1, [150, 150]]);
  });

  test("keeps a boundary valid text", () => {
    const region = new Region(["fra/😀", "fra/😁", "fra/🦊"].map((key) => ({ key, weight: 0.01 }))).grow(3);
    while (region.fill().kind === "move");
    expect(region.groups.map(({ keys }) => keys[0]!.from).sort()).toEqual(["fra/", "fra/😁", "fra/🦊"]);
  });

  test("stops below 0.8 of a small node, and says when nothing fits", () => {
    const region = new Region(pointsOf(even(0.6))).grow(2);
    const into = (share: number) => {
      const [full, empty] = region.shards as [Shard, Shard];
      const shards = [full, { ...empty, index: { share, bytesMax: 0.1, keyBytes: 0 } }];
      return planFill({}, shards, { latest: idle, cpu: 0, refills: [] });
    };
    expect(into(0.8)).toEqual({ kind: "stuck", shard: 1, why: "full" });
    region.apply(into(0.01));
    expect(rounded(region.byShard(region.contents))).toEqual([52, 8]);
  });

  test("is repeated for a shard with few keys, unless they are hot", () => {
    const keys = [[{ from: "fra/", to: "fra/t01" }], [{ from: "fra/t01", to: "fra0" }]];
    const region = new Region(pointsOf(even(0.05)), {}, keys);
    expect(region.fill(loadOf(pointsOf(each((at) => at < 10 ? 3e4 : 1e3))), 1, true).kind).toBe("none");
    expect(
      [region.fill(idle, 1, false), region.fill(idle, 1, true), region.fill(idle, 1, true)].map(({ kind }) =>
        kind
      ),
    )
      .toEqual(["none", "move", "none"]);
    expect(rounded(region.byShard(pointsOf(even(1))))).toEqual([50, 50]);
  });
});

describe("a relief", () => {
  const hot = (cores: number, first = 0, count = 150) =>
    loadOf(pointsOf(each((at) => at >= first && at < first + count ? cores / count : 0)));
  const plan = (windows: readonly Load[], held = even(0.1)) =>
    new Region(pointsOf(held), {}, halves).relieve(windows);

  test("needs six windows, each above 0.5", () => {
    const busy = always(hot(0.6));
    expect([busy, busy.slice(1), busy.with(2, hot(0.45)), always(hot(0.49))].map((one) => plan(one).kind))
      .toEqual(["move", "none", "none", "none"]);
  });

  test("must gain a tenth in every window", () => {
    const both = (other: number) => loadOf([...hot(0.8).points, ...hot(other, 150).points]);
    expect(plan(always(both(0.6))).kind).toBe("move");
    expect(plan(always(both(0.7)))).toEqual({ kind: "stuck", shard: 0, why: "even" });
    expect(plan(always(both(0.6)).with(0, both(0.7))).kind).toBe("stuck");
  });

  test("keeps the target below 0.8 of its index", () => {
    const held = (other: number) => each((at) => (at < 150 ? 0.4 : other) / 150);
    expect(plan(always(hot(1)), held(0.78))).toEqual({ kind: "stuck", shard: 0, why: "full" });
    expect(plan(always(hot(1)), held(0.7)).kind).toBe("move");
  });

  test("also evens out the key indexes of idle shards", () => {
    const region = new Region(pointsOf(each((at) => (at < 150 ? 0.7 : 0.1) / 150)), {}, halves);
    region.relieve(always(idle));
    expect(rounded(region.byShard(region.contents))).toEqual([40, 40]);
  });

  test("says why it cannot help", () => {
    const whyOf = (windows: readonly Load[]) => (plan(windows) as { why?: string }).why;
    expect(whyOf(always(hot(0.9, 7, 1)))).toBe("indivisible");
    expect(whyOf(always({ points: [], fixed: new Map([[0, 0.9]]) }))).toBe("indivisible");
    expect(whyOf([0, 1, 2, 3, 4, 5].map((window) => hot(0.9, 20 * window, 10)))).toBe("shifting");
  });
});

/** A day in windows of 15 minutes, with sampling errors. The region grows to two shards, and then to four. */
function day(demandIn: (window: number) => readonly number[], held: readonly number[], random: Prng) {
  const region = new Region(pointsOf(held), { together: ["fra/*/"] });
  let windows: Load[] = [];
  let [peak, bound, early] = [0, 0, 0];
  for (let window = 0; window < 96; window++) {
    const demand = demandIn(window);
    const cpu = region.byShard(pointsOf(demand));
    const seen = demand.map((cores, at) => {
      const all = cpu[ownerOf(region.groups, keyOf(at))!.id]!;
      const samples = 3_840 * cores / all;
      const noise = Math.sqrt(12 * samples) * (random.below(1_000) / 1_000 - 0.5);
      // A full core hides further demand.
      return Math.max(0, samples + noise) * Math.min(1, all) / 3_840;
    });
    windows = [...windows, loadOf(pointsOf(seen))].slice(-6);
    if (window >= 48) {
      peak += Math.max(...cpu, ...region.byShard(region.contents));
      bound += Math.max(sum(demand) / 4, sum(held) / 4, ...demand);
    } else early = region.moves;
    region.grow(window < 2 ? 1 : window < 8 ? 2 : 4);
    const calls = loadOf(pointsOf(seen.map((cores) => cores * 1e7)));
    if (region.fill(calls, sum(seen), true).kind === "none") region.relieve(windows);
    expect(Math.max(...region.byShard(region.contents))).toBeLessThan(1);
  }
  return { ratio: peak / bound, lateMoves: region.moves - early };
}

describe("in the second half of a day", () => {
  // The bounds are statistical, so a rare seed would miss them.
  const random = new Prng(1);
  const ranks = each(() => random.below(1e9));
  const zipf = scaled(ranks.map((rank) => 1 / ranks.filter((other) => other <= rank).length), 2.2);
  const plus = (base: readonly number[], at: number, cores: number) => base.with(at, base[at]! + cores);

  slow.test.each([
    ["uniform load", even(2.2), even(0.8), 1.25],
    ["Zipf", zipf, even(0.8), 1.35],
    ["a hot tenth", scaled(each((at) => at < 30 ? 40 : 1), 2.2), even(0.8), 1.25],
    ["a giant tenant", plus(even(1.3), random.below(tenants), 0.9), even(0.8), 1.25],
    [
      "hot few and a large rest",
      scaled(each((at) => at < 75 ? 30 : 1), 2.1),
      scaled(each((at) => at < 75 ? 1 : 10), 0.95),
      1.5,
    ],
  ])("moves have ended under %s, near the least possible pressure", (_, demand, held, ratioMax) => {
    const { ratio, lateMoves } = day(() => demand, held, random);
    expect(ratio).toBeLessThan(ratioMax);
    expect(lateMoves).toBeLessThanOrEqual(1);
  });

  slow.test.each([
    ["bursts", () => plus(even(1.8), random.below(tenants), 0.4), 3],
    ["ascending keys", (window: number) => plus(even(1.2), Math.floor(window * tenants / 96), 0.6), 12],
  ])("%s cause few moves", (_, demandIn, movesMax) => {
    expect(day(demandIn, even(0.8), random).lateMoves).toBeLessThanOrEqual(movesMax);
  });
});

describe("logs follow their keys", () => {
  const shards = (
    cut: string,
  ) => [{ id: 1, keys: [{ from: "", to: cut }] }, { id: 2, keys: [{ from: cut, to: null }] }];
  const moved = (names: readonly string[], cut: string, rules: Rules = {}) => {
    const moves = [...planLogMoves(rules, shards(cut), new Map(names.map((name) => [name, 1])))]
      .flatMap((batch) => batch?.selections ?? []);
    return [moves.length, names.filter((name) => moves.some((selection) => selects(selection, name)))];
  };

  test("in short steps", () => {
    const homes = new Map(Array.from({ length: 4_000 }, (_, at) => [`a/${at}`, 1]));
    expect([...planLogMoves({}, shards("m"), homes)]).toEqual([null, null]);
  });

  test("with few prefixes", () => {
    const names = each((at) => at).map(keyOf);
    expect(moved(names, "fra/t15")).toEqual([6, names.slice(150)]);
  });

  test("unless they have no slash, or are pinned", () => {
    expect(moved(["a/1", "x/1", "x/2", "xy", "z"], "b", { pinned: [{ from: "x/2", to: "x/2\0" }] })).toEqual([
      1,
      ["x/1"],
    ]);
  });

  test("and a dead-letter log follows its queue, wherever the boundary is", () => {
    expect(moved(["a/q", "a/q-failed", "a/q-other"], "a/q-a")).toEqual([1, ["a/q-other"]]);
    expect(moved(["a/q", "a/q-failed"], "a/q")).toEqual([1, ["a/q", "a/q-failed"]]);
  });
});

test("thinning keeps the total, a hot key's weight, and the middle", () => {
  const points = thinned(pointsOf(each((at) => at === 20 ? 301 : 1)).toReversed(), 60);
  expect([Math.round(weightOf(points)), points.find(({ key }) => key === keyOf(20))!.weight]).toEqual([
    600,
    300,
  ]);
  expect(weightOf(points.filter(({ key }) => key < keyOf(150)))).toBeCloseTo(450, -1);
});

test("a key index gives evenly spaced keys", () => {
  const index = new KeyIndex();
  expect(index.spread(4)).toEqual([]);
  for (let at = 0; at < 20_000; at++) {
    index.find(String(10_000 + at * 7_919 % 20_000));
    index.set({ major: 1, group: 1, minor: 0 }, at);
  }
  expect(index.spread(4)).toEqual(["12500", "17500", "22500", "27500"]);
});
