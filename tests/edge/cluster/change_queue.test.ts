/** Changes of the configuration that wait at one node are committed together, and nodes take turns. */
import { expect, test } from "bun:test";
import { runtime } from "#runtime";
import { parseTopology } from "../../../core/topology.ts";
import { ConfigStore } from "../../../edge/cluster/store/config_store.ts";
import { type ClusterDocument, withMeta } from "../../../edge/cluster/document/document.ts";
import { CarillonError, open } from "../../../mod.ts";
import type { Kv } from "../../../services/api.ts";
import { Effects } from "../../../services/call/effects.ts";
import { elapse } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

const travel = (ms: number) => elapse(ms, "a call is on its way");
const count = (document: ClusterDocument) => ({ ...document, moves: (document.moves ?? 0) + 1 });

/** Each call takes `delayMs` in each direction. */
function storeOn(kv: Kv, delayMs: number, onPut = () => {}) {
  const far = new Proxy(kv, {
    get: (_, name: "put" | "watch") =>
      name === "watch" ? kv.watch.bind(kv) : async (...args: Parameters<Kv["put"]>) => {
        await travel(delayMs);
        if (name === "put") onPut();
        return await kv[name](...args).finally(() => travel(delayMs));
      },
  });
  const store = new ConfigStore({
    kv: far,
    topology: withMeta(parseTopology({ nodes: [{ name: "n1" }] })),
    saved: null,
    keys: () => ({}),
    view: () => ({ groups: [], subscriptions: [], peers: [], incarnation: 1, isDuplicate: false }),
    adopt: () => Promise.resolve(),
    after: (ms, callback) => runtime.clock.after(ms, callback),
    log: () => {},
  });
  store.start();
  return Object.assign(store, { [Symbol.asyncDispose]: () => store.close() });
}

test("waiting changes share a write, and a refusal, a dry run or a cancellation affects no other", async () => {
  await using node = await open({ http: false });
  await using store = storeOn(node.kv, 10);
  const first = store.change(count, { actor: "operator" });
  await travel(5);
  const stop = new AbortController();
  const effects = [new Effects(), new Effects(), new Effects(), new Effects()];
  const results = Promise.allSettled([
    store.change(count, { actor: "operator", effects: effects[0] }),
    store.change(() => {
      throw new Error("refused");
    }, { actor: "operator", effects: effects[1] }),
    store.change(count, { actor: "operator", effects: effects[2], signal: stop.signal }),
    store.change((same) => same, { actor: "operator", effects: effects[3] }),
    store.change(count, { actor: "operator", dryRun: true }),
    store.change(count, { actor: "operator" }),
  ]);
  await travel(28);
  stop.abort();
  expect(await first).toMatchObject({ version: 1, moves: 1 });
  expect(await results).toMatchObject([
    { value: { version: 2, moves: 2 } },
    { reason: { message: "refused" } },
    { reason: { code: "cancelled", outcome: "none" } },
    { value: { version: 2, moves: 2 } },
    { value: { version: 0, moves: 1 } },
    { value: { version: 2, moves: 3 } },
  ]);
  expect(effects.map(({ none }) => none)).toEqual([false, true, true, true]);
  expect(store.newest).toMatchObject({ version: 2, moves: 3 });
});

test("a refusal that rests on a change which was not stored is decided again", async () => {
  await using node = await open({ http: false });
  let puts = 0;
  await using store = storeOn(node.kv, 10, () => {
    if (++puts === 2) throw new CarillonError("overloaded", "Cannot put: busy");
  });
  const once = (document: ClusterDocument) => document.moves === 1 ? count(document) : expect.unreachable();
  const first = store.change(count, { actor: "operator" });
  await travel(5);
  const effects = new Effects();
  expect(
    await Promise.allSettled([
      first,
      store.change(once, { actor: "operator", effects }),
      store.change(once, { actor: "operator" }),
    ]),
  )
    .toMatchObject([
      { value: { moves: 1 } },
      { reason: { code: "overloaded" } },
      { value: { version: 2, moves: 2 } },
    ]);
  expect(effects.none).toBe(true);
});

test("a far node gets its turn while a near one changes the configuration without a pause", async () => {
  await using node = await open({ http: false });
  await using near = storeOn(node.kv, 5);
  await using far = storeOn(node.kv, 100);
  let [isOver, changes] = [false, 0];
  const busy = (async () => {
    for (; !isOver; changes++) await near.change(count, { actor: "operator" });
  })();
  const began = performance.now();
  await far.change(count, { actor: "operator" }).finally(() => isOver = true);
  expect(performance.now() - began).toBeLessThan(1_500);
  await busy;
  expect((await near.change((same) => same, { actor: "operator" })).moves).toBe(changes + 1);
});

test("other work runs during a large batch, and a change that is cancelled in it may be applied", async () => {
  await using node = await open({ http: false });
  await using store = storeOn(node.kv, 10);
  const first = store.change(count, { actor: "operator" });
  await travel(5);
  const stop = new AbortController();
  let [applied, appliedBefore] = [0, 0];
  const cancelled = store.change((document) => {
    runtime.clock.after(0, () => {
      appliedBefore = applied;
      stop.abort();
    });
    return count(document);
  }, { actor: "operator", signal: stop.signal }).catch((error) => error);
  const rest = Array.from(
    { length: 40 },
    () => store.change((document) => (applied++, count(document)), { actor: "operator" }),
  );
  await first;
  expect((await Promise.all(rest)).at(-1)).toMatchObject({ version: 2, moves: 42 });
  expect(appliedBefore).toBeLessThan(10);
  expect(await cancelled).toMatchObject({ code: "cancelled", outcome: "unknown" });
});
