/** The first command that needs a level records it in the configuration group, which may still be electing its coordinator. */
import { expect, test } from "bun:test";
import { CarillonError } from "../../../core/errors.ts";
import { currentLevel } from "../../../services/call/levels/command_levels.ts";
import { outageMs } from "../../../services/call/outages.ts";
import { Upgraded } from "../../../services/call/levels/upgraded.ts";

/** One of two current nodes. Its writes to the configuration group are refused until `group.isElected`. */
function start(outage = null as { missing: number[]; forMs: number } | null, more = {}) {
  const group = { isElected: false, isBehind: false, keys: new Map<string, string>() };
  const kv = {
    get(key: string, { consistency }: { consistency?: string }) {
      if (!group.isBehind) return Promise.resolve(group.keys.get(key) ?? null);
      if (consistency === "local") return Promise.resolve(null);
      return group.isElected
        ? Promise.resolve(group.keys.get(key) ?? null)
        : Promise.reject(new CarillonError("no-quorum", "no coordinator", { retryable: true }));
    },
    put: (key: string, value: string) =>
      group.isElected
        ? Promise.resolve(group.keys.set(key, value))
        : Promise.reject(new CarillonError("no-quorum", "no coordinator", { retryable: true })),
  };
  let onNote = (_from: number, _bytes: Uint8Array) => {};
  const orderer = {
    self: 1,
    topology: { nodes: [{ id: 1, name: "n1" }, { id: 2, name: "n2" }], groups: [] },
    outage: () => outage,
    coordinatorOf: () => 0,
    heardNodes: () => [2],
    listen: (listener: (from: number, bytes: Uint8Array) => void) => onNote = listener,
    tell: () => queueMicrotask(() => onNote(2, Uint8Array.of(17, currentLevel))),
    ...more,
  };
  const timers = new Set<{ at: number; callback: () => void }>();
  let now = 0;
  const upgraded = new Upgraded(orderer as never, kv as never, (ms, callback) => {
    const timer = { at: now + ms, callback };
    timers.add(timer);
    return () => void timers.delete(timer);
  });
  upgraded.start();
  const call = { state: "pending" };
  upgraded.check(() => "create a log", {}, 3)!.then(
    () => call.state = "done",
    ({ code, outcome }) => call.state = `${code}, outcome ${outcome}`,
  );
  const advance = async (ms: number): Promise<void> => {
    for (const end = now + ms; now < end; now += 50) {
      for (const timer of [...timers]) if (timer.at <= now && timers.delete(timer)) timer.callback();
      await new Promise(setImmediate);
    }
  };
  return { upgraded, group, call, advance };
}

test.each([
  ["with all acceptors", null],
  ["before all acceptors have started", { missing: [2], forMs: -500 }],
])("a call waits for the first election of the configuration group, %s", async (_, outage) => {
  const { group, call, advance } = start(outage);
  await advance(300);
  expect(call.state).toBe("pending");
  group.isElected = true;
  await advance(600);
  expect([call.state, ...group.keys.keys()]).toEqual([
    "done",
    "commands",
    "commands/2",
    `commands/${currentLevel}`,
  ]);
});

test("it is refused if the election does not end", async () => {
  const { call, advance } = start();
  await advance(1_600);
  expect(call.state).toBe("no-quorum, outcome none");
});

test("it is refused immediately if the group has lost its quorum", async () => {
  const { call, advance } = start({ missing: [2], forMs: outageMs });
  await advance(50);
  expect(call.state).toBe("no-quorum, outcome none");
});

test("level 2 may be used from the start, but is recorded only once every node has reported it", async () => {
  const { upgraded, group, advance } = start(null, { tell: () => {} });
  group.isElected = true;
  const agreed: number[] = [];
  upgraded.onLevel((level) => agreed.push(level));
  expect(upgraded.reached(2)).toBe(true);
  await advance(2_000);
  expect([agreed, [...group.keys]]).toEqual([[], []]);
});

test("it ends when the node closes", async () => {
  const { upgraded, call, advance } = start();
  await advance(100);
  upgraded.close();
  await advance(50);
  expect(call.state).toBe("no-quorum, outcome none");
});

test.each([true, false])(
  "a wiped node asks for the level before it falls back (quorum: %p)",
  async (hasQuorum) => {
    const { upgraded, group, advance } = start(null, { startedEmpty: true, tell: () => {} });
    for (const key of ["commands", "commands/2", "commands/3"]) group.keys.set(key, "1");
    Object.assign(group, { isBehind: true, isElected: hasQuorum });
    const supports = upgraded.supports(3);
    await advance(1_600);
    expect(await supports).toBe(hasQuorum);
  },
);

/** n2 responds to polls with `response`. n3, if listed, has never been heard. */
async function levelWith(response: number[], { isSparse = false, startedEmpty = true, nodes = 3 } = {}) {
  let onNote = (_from: number, _bytes: Uint8Array) => {};
  const { upgraded, group, advance } = start(null, {
    topology: {
      nodes: [1, 2, 3].slice(0, nodes).map((id) => ({ id, name: `n${id}` })),
      groups: isSparse ? [{ id: 1, spans: [], acceptors: [1], learners: [1], proposers: [1] }] : [],
    },
    startedEmpty,
    listen: (listener: typeof onNote) => onNote = listener,
    tell: () => queueMicrotask(() => onNote(2, Uint8Array.of(17, ...response))),
    coordinatorOf: () => 1,
    heardNodes: () => [2],
  });
  group.isElected = true;
  await advance(3_000);
  return upgraded.level;
}

test.each([false, true])("the oldest node determines the level (sparse: %p)", async (isSparse) => {
  expect(await levelWith([2], { isSparse, nodes: 2 })).toBe(2);
  expect(await levelWith([3, 0], { isSparse, nodes: 2 })).toBe(3);
  expect(await levelWith([4, 0], { isSparse, nodes: 2 })).toBe(4);
  expect(await levelWith([5, 0], { isSparse, nodes: 2 })).toBe(5);
  expect(await levelWith([6, 0], { isSparse, nodes: 2 })).toBe(6);
});

test.each([false, true])(
  "only a new cluster ignores a node that has not started (sparse: %p)",
  async (isSparse) => {
    expect(await levelWith([3, 1], { isSparse })).toBe(3);
    expect(await levelWith([3, 0], { isSparse })).toBe(2);
    expect(await levelWith([3, 1], { isSparse, startedEmpty: false })).toBe(2);
    expect(await levelWith([2], { isSparse })).toBe(2);
  },
);

test.each([
  ["nobody responds", null, true, "joining"],
  ["this node had data", null, false, false],
  ["a node with data responds below the level", [17, 2, 0], true, false],
])(
  "a strict call falls back only in a cluster that cannot be new: %s",
  async (_, note, startedEmpty, wanted) => {
    let onNote = (_from: number, _bytes: Uint8Array) => {};
    const { upgraded, group, advance } = start(null, {
      startedEmpty,
      listen: (listener: typeof onNote) => onNote = listener,
      tell: () => note && queueMicrotask(() => onNote(2, Uint8Array.from(note))),
    });
    group.isElected = true;
    await advance(2_000);
    expect(await Promise.resolve(upgraded.supports(3, {}, true)).catch(({ code }) => code)).toBe(wanted);
  },
);
