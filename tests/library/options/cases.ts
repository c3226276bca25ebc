/** For each option, a check that fails if the option is ignored. */
import { expect, spyOn } from "bun:test";
import { open } from "../../../mod.ts";
import type { Entry, Job, Stall } from "../../../services/api.ts";
import { lockPrefix } from "../../../services/kv/lock_prefix.ts";
import * as records from "../../../services/log/record.ts";
import { until } from "../../harness/until.ts";
import type { Result, Scene } from "./scene.ts";

/** It may return a second part, which runs once the handle's node has been cut off from the acceptor for seconds. */
export type Case = (scene: Scene) => Promise<void | (() => Promise<void>)>;

/** One way, to the group `far`. */
export const farMs = 250;
const minuteMs = 60_000;
/** Long enough for a lease of 100 ms to expire. */
const laterMs = 400;

/** By option, for all operations that have no case of their own. */
const shared: Record<string, Case> = {
  async signal(s) {
    expect(await s.outcome({ signal: AbortSignal.abort() })).toBe("cancelled");
  },
  async timeoutMs(s) {
    const quorum = "consistency" in s.operation.options && { consistency: "linearizable" };
    expect(await s.outcome({ timeoutMs: 5, ...quorum })).toBe("timeout");
  },
  async strict(s) {
    if (s.operation.method === "revert") await s.kv.delete(s.key);
    expect(await s.cluster.time(() => s.call({ strict: true }))).toBeGreaterThanOrEqual(2 * farMs);
  },
  async idempotencyKey(s) {
    const replayed = async () => [await s.call({ idempotencyKey: s.name })].flat()[0].replayed;
    expect([await replayed(), await replayed()]).toEqual([undefined, true]);
  },
  consistency: inOutage(() => ({ consistency: "local" }), () => ({ consistency: "linearizable" })),
  maxStalenessMs: inOutage(() => ({ maxStalenessMs: minuteMs }), () => ({ maxStalenessMs: 1_000 })),
  after: inOutage((after) => ({ consistency: "session", after })),
  session: inOutage((session) => ({ session })),
  async at(s) {
    await s.kv.deleteRange({ prefix: s.prefix });
    await s.cluster.sleep(50);
    const [past] = [await s.call({ at: s.version })].flat();
    expect(past.count === 3 || (past.entries?.[0] ?? past.entry ?? past).text() === "1").toBe(true);
  },
  async ttlMs(s) {
    await s.call({ ttlMs: minuteMs });
    const { entries } = await s.kv.scan({ prefix: s.prefix });
    expect(
      entries.flatMap(({ expiresAtMs }) =>
        expiresAtMs ? Math.round((expiresAtMs - Date.now()) / minuteMs) : []
      ),
    ).toEqual([1]);
  },
  ifVersion: onlyOnce((s) => ({ ifVersion: s.version })),
  ifEntry: onlyOnce((s) => ({ ifEntry: { version: s.version } })),
  expect: onlyOnce(() => ({ expect: 3 })),

  key: covers(1, ({ key }) => ({ key })),
  prefix: covers(3, ({ prefix }) => ({ prefix })),
  start: covers(2, ({ prefix }) => ({ prefix, start: `${prefix}2` })),
  end: covers(1, ({ prefix }) => ({ prefix, end: `${prefix}2` })),
  // Deleting everything would disturb the other cases, so it is tried where it cannot succeed.
  everything: (s) =>
    Promise.resolve(async () => {
      expect(await s.call({}, {}).catch((error) => error)).toMatchObject({ code: "bad-request" });
      expect(await s.call({}, { everything: true }).catch((error) => error)).toMatchObject({
        retryable: true,
      });
    }),
  limit: yields({ limit: 2 }, ["1", "2"]),
  reverse: yields({ reverse: true }, ["3", "2", "1"]),
  keysOnly: yields({ keysOnly: true }, ["", "", ""]),
  async live(s) {
    const { cursor } = await s.kv.scan({ prefix: s.prefix, limit: 1 });
    await s.kv.delete(`${s.prefix}3`);
    // A session's replica may lag behind another handle's write.
    await s.cluster.sleep(laterMs);
    expect(textsOf(await s.call({ cursor, live: true }))).toEqual(["2"]);
  },
  async keepTtl(s) {
    const { key } = s;
    await s.kv.put(key, "", { ttlMs: minuteMs });
    const condition = s.operation.method === "put" && { ifEntry: await s.kv.get(key) };
    await s.call({ ...condition, keepTtl: false });
    expect((await s.kv.get(key))!.expiresAtMs).toBeUndefined();
  },
  async cursor(s) {
    const { cursor } = await s.kv.scan({ prefix: s.prefix, limit: 1 });
    expect(textsOf(await s.call({ cursor }))).toEqual(["2", "3"]);
  },

  async generation(s) {
    const from = "from" in s.operation.options && { from: 0 };
    expect([await s.outcome({ ...from, generation: 1 }), await s.outcome({ ...from, generation: 0 })])
      .toEqual(["not-found", "ok"]);
  },
  from: yields({ from: 2 }, ["3"]),
  async appendedAtMs(s) {
    await s.call({ appendedAtMs: [1_700_000_000_000] });
    expect((await s.log.read({ from: 3 })).records[0]!.appendedAtMs).toBe(1_700_000_000_000);
  },
  delayMs: leaves(() => ({ delayMs: minuteMs }), { delayed: 1 }),
  dueAt: leaves(() => ({ dueAt: new Date(Date.now() + minuteMs) }), { delayed: 1 }),
  async id(s) {
    await s.log.append("replaced", { id: "ü /&" });
    await leaves(() => ({ id: "ü /&" }), { waiting: 4 })(s);
  },
  async leaseMs(s) {
    await s.call({ leaseMs: 100 });
    await s.cluster.sleep(laterMs);
    expect((await s.consumer.take()).jobs[0]).toMatchObject({ offset: 0, tries: 2 });
  },
  async insist(s) {
    const range = { prefix: `${s.prefix}1` };
    await expect(s.call({}, range)).rejects.toMatchObject({
      facts: { because: { kind: "covers-neighbour" } },
    });
    await s.call({ insist: true }, range);
  },
  maxTries: givesUp("failed", () => ({})),
  failures: givesUp("dead", ({ name }) => ({ failures: `${name}-dead` })),
};

/** By operation and option. */
const own: Record<string, Case> = {
  async "kv.get after"(s) {
    const rest = await shared.after!(s);
    return async () => {
      await rest!();
      // Without a consistency, which a session supplies.
      expect(await s.outcome({ after: (await s.kv.add(s.prefix, "")).version })).toBe("no-quorum");
    };
  },
  // one_moment.test.ts has its effect.
  "kv.getMany live": async (s) => expect(await s.outcome({ live: true, at: s.version })).toBe("bad-request"),
  async "kv.list limit"(s) {
    // It is the size of a page, and the second page is read later.
    const entries = s.open({ limit: 2, consistency: "linearizable", live: true });
    await entries.next();
    await s.kv.deleteRange({ prefix: s.prefix });
    expect(textsOf({ entries: await Array.fromAsync(entries) })).toEqual(["2"]);
  },
  async "kv.revert dryRun"(s) {
    await s.kv.delete(s.key);
    expect([(await s.call({ dryRun: true })).recreated, await s.kv.get(s.key)]).toEqual([1, null]);
  },
  async "kv.revert everything"(s) {
    const rest = await shared.everything!(s);
    return async () => {
      // It cannot go back beyond the purges of other cases, the last of which runs now.
      await s.cluster.sleep(8 * farMs);
      s.version = (await s.kv.add(s.prefix, "")).version;
      await rest!();
    };
  },
  async "kv.deleteRange paged"(s) {
    // In the far group, one step takes longer than a page may.
    const prefix = `~${s.name}/`;
    await Promise.all(Array.from({ length: 11 }, (_, part) => {
      const txn = s.node.txn();
      for (let n = 0; n < 1_000; n++) txn.put(`${prefix}${part}/${n}`, "");
      return txn.commit();
    }));
    await s.cluster.sleep(8 * farMs);
    expect(await s.kv.deleteRange({ prefix }, { paged: true, timeoutMs: 7 * farMs })).toMatchObject({
      more: true,
    });
  },
  async "kv.revert paged"(s) {
    await overfill(s);
    expect(await s.call({ paged: true, dryRun: true })).toMatchObject({
      deleted: 1_000,
      cursor: expect.any(String),
    });
  },
  async "kv.revert cursor"(s) {
    await overfill(s);
    const { cursor } = await s.kv.revert({ prefix: s.prefix }, s.version, { paged: true, dryRun: true });
    expect((await s.call({ cursor, dryRun: true })).deleted).toBe(2);
  },
  async "kv.lock ttlMs"(s) {
    await using _ = await s.call({ ttlMs: minuteMs });
    expect((await holder(s)).expiresAtMs! - Date.now()).toBeWithin(50_000, 61_000);
  },
  async "kv.lock note"(s) {
    await using _ = await s.call({ note: "mine" });
    expect((await holder(s)).text()).toBe("mine");
  },
  async "kv.lock waitMs"(s) {
    await using _ = await s.kv.lock(s.name);
    expect(await s.outcome({ waitMs: 100 })).toBe("timeout");
  },
  async "kv.lock onError"(s) {
    let errors = 0;
    await s.call({ ttlMs: 3_000, onError: () => errors++ });
    return async () => void await until("a renewal fails", () => errors > 0);
  },
  async "kv.watch after"(s) {
    await s.kv.delete(s.key);
    expect(await s.call({ after: s.version })).toMatchObject({ kind: "delete", key: s.key });
  },
  async "kv.watch onStalled"(s) {
    const stalls: Stall[] = [];
    const changes = s.open({ onStalled: (stall: Stall) => stalls.push(stall) }, { start: "m", end: "~" });
    while ((await changes.next()).value.kind !== "caught-up");
    // A purge in its group makes it report its position again, and only a watch that is being read can stall.
    Array.fromAsync(changes).catch(() => {});
    return async () => {
      await s.cluster.node("replica").kv.put("z", "");
      await until("the watch reports a stall", () => stalls.length > 0);
    };
  },
  // Only a client has a connection, and this one needs a setting that breaks it.
  async "kv.watch onReconnect"(s) {
    await using client = await open(s.cluster.url("replica"), { quietMs: 200 });
    const errors: Error[] = [];
    const changes = client.kv.watch({ key: s.key }, { onReconnect: (error) => errors.push(error) });
    for await (const _ of changes) if (errors.length > 0) break;
    expect(errors).toMatchObject([{ code: "timeout" }]);
  },
  async "kv.watch renewals"(s) {
    const { version: after } = await s.kv.increment(s.key, 1, { ttlMs: minuteMs });
    await s.kv.renew(s.key, after, 2 * minuteMs);
    expect(await s.call({ after, renewals: true })).toMatchObject({
      kind: "renew",
      key: s.key,
      version: after,
    });
  },

  async "log.create group"(s) {
    expect((await s.call({ group: "own" })).group).toBe("own");
  },
  "log.create retention": creates({ retention: { records: 5 } }),
  "log.create first": creates({ first: 7 }),
  async "log.create consumers"(s) {
    await s.call({ consumers: ["x"] });
    expect(await s.log.consumers()).toMatchObject([{ name: "x" }]);
  },
  "log.read bytes": yields({ bytes: 2 }, ["1", "2"]),
  "log.read clamp": yields({ from: 9, clamp: true }, []),
  async "log.read rawTimes"(s) {
    // Setting the clocks back would disturb the cases that run meanwhile.
    const { dated } = records;
    using _ = spyOn(records, "dated")
      .mockImplementation((record, times) => dated(record, { ...times, shift: 3.6e9, steady: 0 }));
    const timeOf = async (options: object) => (await s.call(options)).records[0].appendedAtMs;
    expect(await timeOf({ rawTimes: true }) - await timeOf({})).toBe(3_600_000);
  },
  "log.read waitMs": (s) => waits(s, { from: 3 }),
  async "log.consume signal"(s) {
    await s.consumer.seek(3);
    expect(await s.outcome({ signal: AbortSignal.timeout(100) })).toBe("cancelled");
  },
  async "log.consume batch"(s) {
    const jobs = s.open({ batch: 1 });
    const times = await Promise.all([1, 2, 3].map(() => s.cluster.time(() => jobs.next())));
    expect(new Set(times).size).toBe(3);
    await jobs.return();
  },
  "log.consume onError": (s) =>
    Promise.resolve(async () => {
      const stop = new AbortController();
      await s.outcome({ signal: stop.signal, onError: (error: Error) => stop.abort(error) });
      expect(stop.signal.reason).toMatchObject({ retryable: true });
    }),
  async "consumer.take waitMs"(s) {
    await s.consumer.seek(3);
    await waits(s, {});
  },
  async "consumer.take waitOnly"(s) {
    expect((await s.call({ waitOnly: true })).jobs).toEqual([]);
    expect(await s.consumer.info()).toMatchObject({ waiting: 3, leased: 0 });
  },
  async "consumer.take mustExist"(s) {
    await s.consumer.forget({ insist: true });
    expect(await s.outcome({ mustExist: true })).toBe("not-found");
  },
  async "consumer.take countCrashes"(s) {
    await s.consumer.take({ leaseMs: 100 });
    await s.cluster.sleep(laterMs);
    expect((await s.call({ countCrashes: true })).jobs[0]).toMatchObject({ offset: 0, crashes: 1 });
  },
  "consumer.settle done": leaves(({ job }) => ({ done: [job.id] }), { done: 1 }),
  "consumer.settle fail": leaves(({ job }) => ({ fail: [job.id] }), { failed: 1 }),
  "consumer.settle afterMs": leaves(({ job }) => ({ retry: [job.id], afterMs: minuteMs }), { delayed: 1 }),
  "consumer.settle retry": returns("retry", 2),
  "consumer.settle release": returns("release", 1),
  "consumer.settle postpone": returns("postpone", 1),
  "consumer.settle extend": shared.leaseMs!,
  async "consumer.settle start"(s) {
    await s.call({ start: [s.job.id], leaseMs: 100 });
    await s.cluster.sleep(laterMs);
    expect((await s.consumer.take()).jobs[0]).toMatchObject({ offset: 0, tries: 2 });
  },
  async "consumer.settle stack"(s) {
    await s.call({ fail: [s.job.id], stack: "at send" });
    expect(textsOf(await s.node.log(`${s.name}-failed`).read())[0]).toContain('"stack":"at send"');
  },
  async "consumer.settle reason"(s) {
    await s.call({ fail: [s.job.id], reason: "no stock" });
    expect(textsOf(await s.node.log(`${s.name}-failed`).read())[0]).toContain("no stock");
  },
  async "consumer.settle failures"(s) {
    await s.call({ fail: [s.job.id], failures: `${s.name}-dead` });
    expect((await s.node.log(`${s.name}-dead`).info()).next).toBe(1);
  },
  "log.replay limit": leaves(() => ({ limit: 1 }), { waiting: 1, deadLetters: 2 }),
  "log.replay discard": leaves(() => ({ discard: true }), { waiting: 0, deadLetters: 0 }),
  "log.replay failures": leaves(() => ({ failures: "unused" }), { waiting: 0, deadLetters: 3 }),
  async "log.jobs consumer"(s) {
    await s.log.consumer("v").seek(2);
    expect((await s.call({ consumer: "v", consistency: "linearizable" })).jobs).toHaveLength(1);
  },
  async "log.jobs state"(s) {
    await s.consumer.take();
    expect((await s.call({ state: "running", consistency: "linearizable" })).jobs).toHaveLength(1);
  },
  async "log.jobs key"(s) {
    const { key } = (await s.consumer.take()).jobs[0]!;
    expect((await s.call({ key })).jobs).toMatchObject([{ key }]);
  },
  async "log.jobs id"(s) {
    await s.log.append("4", { id: "a" });
    expect((await s.call({ id: "a", consistency: "linearizable" })).jobs).toMatchObject([{ offset: 3 }]);
  },
  async "log.jobs cursor"(s) {
    const { cursor } = await s.call({ limit: 2 });
    expect((await s.call({ cursor })).jobs).toMatchObject([{ offset: 2 }]);
  },
  "log.delete insist": dropsJobs,
  "log.trim insist": dropsJobs,
  "consumer.forget insist": dropsJobs,
  "consumer.seek insist": dropsJobs,
  "consumer.seek unfinished": leaves(() => ({ unfinished: [0] }), { waiting: 2 }),
  "consumer.seek delays": leaves(() => ({ delays: [{ offset: 0, untilMs: Date.now() + minuteMs }] }), {
    delayed: 1,
  }),

  async "logs limit"(s) {
    expect(await s.call({ limit: 2 })).toHaveLength(2);
  },
  async "logs cursor"(s) {
    expect((await s.call({ cursor: s.name, limit: 1 }))[0].name > s.name).toBe(true);
  },
  async "deliveries after"(s) {
    const { position } = await s.node.multicast(["near"], "1");
    const second = await s.node.multicast(["near"], "2");
    await s.cluster.sleep(50);
    const first = await s.call({ after: position });
    expect([first.kind, first.position > position, first.position <= second.position]).toEqual([
      "message",
      true,
      true,
    ]);
  },
  async "deliveries onBegin"(s) {
    const positions: string[] = [];
    await s.call({ onBegin: (position: string) => positions.push(position) });
    expect(positions).toEqual([expect.stringMatching(/^[0-9a-f]{20}$/)]);
  },
};

export function caseOf(label: string, option: string): Case | undefined {
  return own[`${label} ${option}`] ?? shared[option];
}

/** `served` gets a position that the replica has, and `refused` one that it lacks. */
function inOutage(served: (position: string) => object, refused = served): Case {
  return (s) =>
    Promise.resolve(async () => {
      const { version } = await s.kv.add(s.prefix, "");
      expect([await s.outcome(served(s.version)), await s.outcome(refused(version))]).toEqual([
        "ok",
        "no-quorum",
      ]);
    });
}

function onlyOnce(condition: (scene: Scene) => object): Case {
  return async (s) =>
    expect([(await s.call(condition(s))).ok, (await s.call(condition(s))).ok]).toEqual([true, false]);
}

function covers(keys: number, rangeOf: (scene: Scene) => object): Case {
  return async (s) => {
    if (["revert", "purge"].includes(s.operation.method)) await s.kv.deleteRange({ prefix: s.prefix });
    if (s.operation.method === "purge") {
      await s.call({}, rangeOf(s));
      const reads = [..."123"].map((n) => s.kv.get(s.prefix + n, { at: s.version }).catch((error) => error));
      return expect((await Promise.all(reads)).filter(({ code }) => code === "compacted")).toHaveLength(keys);
    }
    if (s.operation.method !== "watch") {
      const { entries, count, recreated, deleted } = await s.call({}, rangeOf(s));
      return expect(entries?.length ?? count ?? recreated ?? deleted).toBe(keys);
    }
    let entries = 0;
    for await (const { kind } of s.open({}, rangeOf(s))) {
      if (kind === "caught-up") break;
      entries++;
    }
    expect(entries).toBe(keys);
  };
}

function yields(options: object, texts: string[]): Case {
  return async (s) => expect(textsOf(await s.call(options))).toEqual(texts);
}

function textsOf(result: Result): string[] {
  return (result.entries ?? result.records ?? result.jobs ?? [result]).map((one: Entry | Job) => one.text());
}

async function dropsJobs(s: Scene): Promise<void> {
  await s.consumer.seek(0);
  await s.consumer.take();
  expect(await s.call({}).catch(String)).toContain("would drop");
  await s.call({ insist: true });
}

function leaves(optionsOf: (scene: Scene) => object, consumer: object): Case {
  return async (s) => {
    await s.call(optionsOf(s));
    expect(await s.consumer.info()).toMatchObject(consumer);
  };
}

function returns(option: string, tries: number): Case {
  return async (s) => {
    await s.call({ [option]: [s.job.id] });
    expect((await s.consumer.take()).jobs[0]).toMatchObject({ offset: 0, tries });
  };
}

function givesUp(suffix: string, optionsOf: (scene: Scene) => object): Case {
  return async (s) => {
    await s.consumer.settle({ retry: [(await s.consumer.take()).jobs[0]!.id] });
    await s.call({ maxTries: 1, ...optionsOf(s) });
    expect((await s.node.log(`${s.name}-${suffix}`).info()).next).toBe(1);
  };
}

function creates(settings: object): Case {
  return async (s) => {
    await s.call(settings);
    expect(await s.log.info()).toMatchObject(settings);
  };
}

async function waits(s: Scene, options: object): Promise<void> {
  const [result] = await Promise.all([
    s.call({ ...options, waitMs: 5_000 }),
    s.cluster.sleep(laterMs).then(() => s.log.append("4")),
  ]);
  expect(textsOf(result)).toEqual(["4"]);
}

/** Adds two keys more than one step of a revert takes. */
async function overfill({ node, prefix }: Scene): Promise<void> {
  for (const half of "ab") {
    const txn = node.txn();
    for (let n = 0; n < 501; n++) txn.put(prefix + half + n, "");
    await txn.commit();
  }
}

async function holder({ kv, name }: Scene): Promise<Entry> {
  return (await kv.scan({ prefix: lockPrefix(name) })).entries[0]!;
}
