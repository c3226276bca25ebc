/** Mirrors, embedded and through the client. The workload `sinks` of the world simulator adds random faults. */
import { expect, spyOn, test } from "bun:test";
import { parseTopology, type TopologyInput } from "../../../core/topology.ts";
import {
  CarillonError,
  mirror,
  type MirrorChange,
  type MirrorSink,
  type MirrorStatus,
} from "../../../mirror.ts";
import { type Carillon, type Entry, open } from "../../../mod.ts";
import { Cluster, type ClusterOptions } from "../../harness/cluster.ts";
import { reaching } from "../../harness/marks.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";

onVirtualTime();

const nodes = [{ name: "n1" }, { name: "n2" }, { name: "n3" }];
/** n3 has no replica of the keys from "m" on. */
const groups = [
  { name: "low", keys: [{ to: "m" }] },
  { name: "high", keys: [{ from: "m" }], acceptors: ["n1"], learners: ["n1", "n2"] },
];

async function start(options: ClusterOptions = {}, topology: TopologyInput = { nodes, groups }) {
  const cluster = await Cluster.start(withMeta(parseTopology(topology)), options);
  await cluster.settled();
  return cluster;
}

const single = { nodes: [{ name: "n1" }] };
const texts = (map: Map<string, Entry>) =>
  Object.fromEntries(Array.from(map, ([key, entry]) => [key, entry.text()]));

/** A durable sink. `before` runs before each call. */
class Table implements MirrorSink {
  rows = new Map<string, { text: string; expiresAtMs?: number | undefined }>();
  stored: string | null = null;
  loads = 0;
  batches: (readonly MirrorChange[])[] = [];
  before: (call: string) => unknown = () => {};

  get texts() {
    return Object.fromEntries(Array.from(this.rows, ([key, { text }]) => [key, text]));
  }

  cursor() {
    return this.stored;
  }

  async apply(changes: readonly MirrorChange[], cursor: string) {
    await this.before("apply");
    this.#write(this.rows, changes);
    this.stored = cursor;
  }

  beginLoad() {
    const rows: Table["rows"] = new Map();
    this.loads++;
    return {
      write: async (changes: readonly MirrorChange[]) => {
        await this.before("write");
        this.#write(rows, changes);
      },
      commit: async (cursor: string) => {
        await this.before("commit");
        [this.rows, this.stored] = [rows, cursor];
      },
    };
  }

  #write(rows: Table["rows"], changes: readonly MirrorChange[]) {
    this.batches.push(changes);
    for (const change of changes) {
      if (change.kind === "put") {
        rows.set(change.entry.key, { text: change.entry.text(), expiresAtMs: change.entry.expiresAtMs });
      } else if (change.kind === "delete") rows.delete(change.key);
      else if (rows.has(change.key)) rows.get(change.key)!.expiresAtMs = change.expiresAtMs;
    }
  }
}

/** Runs a mirror until it is live, and returns its states. */
async function once(carillon: Pick<Carillon, "kv">, prefix: string, sink: MirrorSink): Promise<string[]> {
  const states: string[] = [];
  const onStatus = ({ state, error }: MirrorStatus) =>
    states.push(error ? `${state}: ${error.message}` : state);
  await using copy = mirror(carillon, { prefix }, sink, { onStatus });
  await copy.ready;
  return [...states];
}

async function fill(carillon: Carillon, count: number, value: string) {
  for (let from = 0; from < count; from += 100) {
    const txn = carillon.txn();
    for (let at = from; at < from + 100; at++) txn.put(`k/${String(at).padStart(4, "0")}`, value);
    await txn.commit();
  }
}

for (const front of ["embedded", "client"]) {
  slow.test(`${front}: a Map follows two groups by whole transactions, and their renewals`, async () => {
    await using cluster = await start();
    const carillon = front === "client" ? await cluster.client("n3") : cluster.node("n3");
    const { kv } = carillon;
    await carillon.txn().put("a", "0", { ttlMs: 60_000 }).put("z", "0", { ttlMs: 60_000 }).commit();
    const map = new Map<string, Entry>();
    const seen: object[] = [];
    await using copy = mirror(carillon, {}, map, { onChange: () => seen.push(texts(map)) });
    await copy.ready;
    expect(copy.status).toEqual({ state: "live" });
    const plain: string[] = [];
    const watching = (async () => {
      for await (const { kind } of kv.watch({}, { after: copy.position! })) {
        if (plain.push(kind) && kind === "put") return;
      }
    })();

    for (const key of ["a", "z"]) {
      const renewed = await kv.renew(key, map.get(key)!.version, 600_000);
      await until(
        "the renewal has arrived",
        () => renewed.ok && map.get(key)!.expiresAtMs === renewed.expiresAtMs,
      );
    }
    const { position } = await carillon.txn().put("a", "1").delete("z").commit();
    await copy.sync({ after: position });
    const before = { a: "0", z: "0" };
    expect(seen).toEqual([before, before, before, { a: "1" }]);
    await watching;
    expect(plain.filter((kind) => kind !== "caught-up")).toEqual(["put"]);

    await cluster.node("n1").kv.put("y", "2");
    await copy.sync();
    expect(texts(map)).toEqual({ a: "1", y: "2" });
    await copy.close();
    await copy.done;
    expect(copy.status).toEqual({ state: "stopped" });
    expect(await copy.sync().catch(({ code }) => code)).toBe("closed");
  });
}

slow.test(
  "a sink resumes from its cursor, with the renewals that an eviction or a move has hidden",
  reaching(["mirror: resumes from a cursor", "watch: reports all deadlines"], async () => {
    await using cluster = await start({ serviceLimits: { historyIndexBytes: 40_000 } });
    const table = new Table();
    const put = await cluster.node("n1").kv.put("b", "1", { ttlMs: 600_000 });
    await once(cluster.node("n3"), "", table);
    const hiders = [async () => {
      const { kv } = cluster.node("n1");
      const { version } = await kv.increment("d", 1, { ttlMs: 600_000 });
      await Promise.all(Array.from({ length: 200 }, (_, at) => kv.renew("d", version, 700_000 + at * 1_000)));
      await kv.delete("d");
    }, async () => {
      const { admin } = cluster.node("n1");
      await admin.moveKeys("high", { prefix: "b" });
      await until("the move has ended", async () => (await admin.config()).pending.length === 0);
      await cluster.sleep(3_000);
    }];
    for (const [round, hide] of hiders.entries()) {
      await cluster.node("n1").kv.renew("b", put.ok ? put.version : "", (round + 1) * 3_600_000);
      await cluster.node("n1").kv.put("c", `${round}`);
      await hide();
      expect(await once(cluster.node("n3"), "", table)).toEqual(["live"]);
      const { expiresAtMs } = (await cluster.node("n3").kv.get("b"))!;
      expect([table.loads, table.texts, table.rows.get("b")!.expiresAtMs]).toEqual([1, {
        b: "1",
        c: `${round}`,
      }, expiresAtMs]);
    }
  }),
);

test(
  "a load is paged, outlasts the history, and changes nothing until it is complete",
  reaching(["mirror: loads again", "mirror: changes arrive between two pages"], async () => {
    await using cluster = await start({ serviceLimits: { historyBytes: 60_000 } }, single);
    const carillon = cluster.node("n1");
    const table = new Table();
    await carillon.kv.put("k/old", "1");
    await once(carillon, "k/", table);
    await carillon.kv.delete("k/old");
    await fill(carillon, 2_500, "x");
    await cluster.sleep(5_000);

    const { stored } = table;
    for (const fatal of ["write", "commit"]) {
      table.before = (call) => call === fatal && Promise.reject(new Error("the process dies"));
      expect(await once(carillon, "k/", table).catch(({ message }) => message)).toBe("the process dies");
      expect([table.texts, table.stored]).toEqual([{ "k/old": "1" }, stored]);
    }
    let writes = 0;
    table.before = async (call) => {
      if (call !== "write" || ++writes > 3) return;
      await carillon.txn().put("k/0000", `${writes}`).put("k/2499", `${writes}`).delete(`k/000${writes}`)
        .commit();
      for (let turn = 0; turn < 4; turn++) await carillon.kv.put("other", "x".repeat(30_000));
    };
    expect(await once(carillon, "k/", table)).toEqual([
      expect.stringMatching(/^loading: Cannot .* retains history/),
      "live",
    ]);
    const entries = await Array.fromAsync(carillon.kv.list({ prefix: "k/" }));
    expect(table.texts).toEqual(Object.fromEntries(entries.map((entry) => [entry.key, entry.text()])));
    expect(Math.max(...table.batches.map(({ length }) => length))).toBe(1_000);
  }),
);

test("a slow sink gets bounded batches, one at a time", async () => {
  await using carillon = await open();
  const table = new Table();
  await using copy = mirror(carillon, { prefix: "k/" }, table);
  await copy.ready;
  const blocked = Promise.withResolvers<void>();
  let calls = 0;
  table.before = () => ++calls && blocked.promise;
  await fill(carillon, 2_500, "x");
  expect([calls, await copy.sync({ timeoutMs: 500 }).catch(({ code }) => code)]).toEqual([1, "timeout"]);
  blocked.resolve();
  await copy.sync();
  expect(table.rows.size).toBe(2_500);
  expect(table.batches.filter(({ length }) => length > 1_000 || length % 100 !== 0)).toEqual([]);
});

test("a cursor of another range or cluster is reported, and the copy is replaced", async () => {
  await using one = await open();
  await using other = await open();
  // Both order commands throughout, so that the position alone does not tell them apart.
  await other.kv.put("a/1", "other");
  await one.kv.put("a/1", "one");
  await one.kv.put("b/1", "one");
  await other.kv.put("a/2", "other");
  const table = new Table();
  await once(one, "b/", table);
  expect(await once(one, "a/", table)).toEqual([expect.stringContaining("another key range"), "live"]);
  expect(table.texts).toEqual({ "a/1": "one" });
  await other.kv.put("c", "other");
  expect(await once(other, "a/", table)).toEqual([expect.stringContaining("another cluster"), "live"]);
  expect(table.texts).toEqual({ "a/1": "other", "a/2": "other" });

  using warn = spyOn(console, "warn").mockImplementation(() => {});
  table.stored = "00000000000000010000";
  await using copy = mirror(other, { prefix: "a/" }, table);
  await copy.ready;
  expect(warn.mock.calls).toEqual([[expect.stringContaining("it is not the cursor of a mirror")]]);

  // The cursor stays usable when the entry that it names is deleted.
  await other.kv.delete("a/2");
  await copy.sync();
  await copy.close();
  expect([await once(other, "a/", table), table.loads]).toEqual([["live"], 4]);
});

slow.test("a mirror reports outages of its node and of a quorum, and outlasts them", async () => {
  await using cluster = await start({ durability: "sync" }, { nodes });
  const maps = [new Map<string, Entry>(), new Map<string, Entry>()];
  await using remote = mirror(await cluster.client("n1"), { key: "a" }, maps[0]!);
  await using local = mirror(cluster.node("n3"), { key: "a" }, maps[1]!, { heartbeatMs: 2_000 });
  await Promise.all([remote.ready, local.ready]);
  cluster.kill("n1", "n2");
  await cluster.sleep(40_000);
  expect([remote.status, local.status]).toMatchObject([
    { state: "stalled", error: { code: "unreachable" } },
    { state: "stalled", error: { code: "timeout" } },
  ]);
  await cluster.open("n1", "n2");
  await cluster.ready();
  await cluster.node("n2").kv.put("a", "1");
  await until("both are live", () => [remote, local].every(({ status }) => status.state === "live"));
  await Promise.all([remote.sync(), local.sync()]);
  expect(maps.map(texts)).toEqual([{ a: "1" }, { a: "1" }]);
});

test("the right to read the range suffices, and a mirror ends with its token or its client", async () => {
  await using node = await open({
    http: { host: "127.0.0.1", port: 0 },
    token: "a-root-token-for-this-test",
  });
  await node.kv.put("a/1", "1");
  const grants = [{ kind: "keys", prefix: "a/", rights: ["read"] }] as const;
  const { token } = await node.admin.createToken("reader", { grants, validMs: 5_000 });
  await using client = await open(node.url!, { token: token! });
  const table = new Table();
  await once(client, "a/", table);
  expect([await once(client, "a/", table), table.loads]).toEqual([["live"], 1]);
  expect(await once(client, "b/", new Table()).catch(({ code }) => code)).toBe("forbidden");
  const error = await mirror(client, { prefix: "a/" }, new Map()).done.catch((error) => error);
  expect(error).toBeInstanceOf(CarillonError);
  expect(error).toMatchObject({
    code: "unauthenticated",
    message: expect.stringContaining("token function"),
  });

  const root = await open(node.url!, { token: "a-root-token-for-this-test" });
  for (const carillon of [root, node]) {
    const copy = mirror(carillon, {}, new Map());
    await copy.ready;
    await carillon.close();
    expect(await copy.done.catch(({ code }) => code)).toBe("closed");
  }
});

test("keys that are not UTF-8 stay apart in a Map, and wrong arguments are refused", async () => {
  await using carillon = await open();
  for (const key of [Uint8Array.of(254), Uint8Array.of(255), "\ufffd"]) await carillon.kv.put(key, "");
  const map = new Map<string, Entry>();
  await using copy = mirror(carillon, {}, map);
  await copy.ready;
  expect([...map.keys()]).toEqual(["\ufffd", "\udc00fe", "\udc00ff"]);
  expect(() => mirror(carillon, { prefx: "a" } as object, map)).toThrow('a range has no field "prefx"');
  expect(() => mirror(carillon, "a/" as never, map)).toThrow("specify { key }");
  expect(() => mirror(carillon, {}, [] as never)).toThrow("the sink must be a Map");
  expect(() => mirror(carillon, { prefix: undefined } as object, new Map())).toThrow("prefix is undefined");
  expect(() => mirror(carillon, {}, Promise.resolve(new Table()) as never)).toThrow("is a promise");
  expect(() => mirror(carillon, {}, Object.assign(new Table(), { cursor: null }) as never)).toThrow(
    "must be a method",
  );
  const unloadable = mirror(carillon, {}, { apply() {}, beginLoad() {} } as never);
  expect(await unloadable.done.catch(({ message }) => message)).toContain(
    "must return the methods write and commit",
  );
  expect(() => mirror(carillon, { prefix: "b/" }, map)).toThrow("another mirror writes to this sink");
  // The clean-up of a component cannot await.
  void copy.close();
  expect(await mirror(carillon, { key: "" }, map).done.catch(({ code }) => code)).toBe("bad-key");
});

test("a mirror that its own onStatus closes ends immediately", async () => {
  await using cluster = await start({}, single);
  const stop = new AbortController();
  const onStatus = ({ state }: MirrorStatus) => state === "live" && stop.abort();
  const copy = mirror(cluster.node("n1"), {}, new Map(), { onStatus, signal: stop.signal });
  expect(await cluster.time(() => copy.done)).toBeLessThan(1_000);
});

for (const merge of ["ts", "rr"] as const) {
  test(`${merge}: a cursor that is ahead of the cluster causes a new load`, async () => {
    await using cluster = await start({}, { ...single, merge });
    await cluster.node("n1").kv.put("a", "1");
    for (const carillon of [cluster.node("n1"), await cluster.client("n1")]) {
      const table = new Table();
      await once(carillon, "", table);
      // Under `ts`, this is over an hour ahead.
      const ahead = (high: string) => (parseInt(high, 16) + 1).toString(16).padStart(6, "0");
      table.stored = table.stored!.replace(/(?<=^m1\.)\w{6}/, ahead);
      await using copy = mirror(carillon, { prefix: "" }, table, { onStatus() {} });
      await copy.sync({ timeoutMs: 30_000 });
      expect(table.loads).toBe(2);
    }
  });
}
