/**
 * Replica checkpoints: identical at every node, installed by new incarnations and by lagging nodes, and their effect
 * on waiting callers.
 */
import * as older from "../../harness/older_checkpoint.ts";
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { CarillonError } from "../../../core/errors.ts";
import { comparePositions, formatPosition, type Position, start } from "../../../core/position.ts";
import { Prng } from "../../../core/prng.ts";
import { decodeCbor, encodeCbor } from "../../../edge/codec/cbor.ts";
import type { Change, LogRecord } from "../../../services/api.ts";
import type { ResumePoints } from "../../../services/replica/orderer.ts";
import type { ReplicaRestore } from "../../../services/machines/checkpoint.ts";
import type { Replica, ReplicaSnapshot } from "../../../services/replica/replica.ts";
import { createServices, type Services } from "../../../services/services.ts";
import { mutate } from "../../fuzz/mutate.ts";
import { Random } from "../../fuzz/random.ts";
import { failure } from "../../harness/failure.ts";
import { settled, type TestOrderer } from "../../harness/sequencer.ts";
import {
  type ServicesCluster,
  servicesCluster as clusterOf,
  twoGroups,
} from "../../harness/services_cluster.ts";
import { load } from "../../harness/services_load.ts";
import { Shelf } from "./store/kit.ts";

/** So small that most of what is written is stored in full files. */
const limits = { dataFileBytes: 2_000 };
/** Full data files of all nodes. */
const shelf = new Shelf();

function servicesCluster(options: Parameters<typeof clusterOf>[0]): ServicesCluster {
  const cluster = clusterOf({ ...options, limits });
  cluster.services.forEach(stored);
  return cluster;
}

function stored(services: Services): Services {
  for (const replica of services.replicas) replica.storeIn(shelf);
  return services;
}

interface Checkpoint {
  readonly position: Position;
  readonly places: ResumePoints;
  readonly bytes: Uint8Array;
}

/** All remaining bytes of the snapshot. */
function drained(snapshot: ReplicaSnapshot, size: () => number): Uint8Array {
  const pieces: Uint8Array[] = [];
  for (let piece = snapshot.next(size()); piece !== null; piece = snapshot.next(size())) pieces.push(piece);
  return new Uint8Array(Buffer.concat(pieces));
}

/** A checkpoint of every replica of a node. */
function checkpoints({ orderers, services }: ServicesCluster, node = 0): Checkpoint[] {
  return services[node]!.replicas.map((replica) => {
    const snapshot = replica.snapshot();
    return {
      position: snapshot.position,
      places: orderers[node]!.places(replica.groups),
      bytes: drained(snapshot, () => 10_000),
    };
  });
}

function install(replica: Replica, { position, places, bytes }: Checkpoint): boolean {
  const restore = replica.restore(position, places);
  for (let at = 0; at < bytes.byteLength; at += 4_096) restore.add(bytes.slice(at, at + 4_096));
  takeFiles(restore);
  return restore.finish();
}

function takeFiles(restore: ReplicaRestore): void {
  for (const _ of restore.take(new Map(restore.needed.map((needed) => [needed, shelf.table(needed.id)]))));
  for (const _ of restore.takeOwn());
}

function installAll(services: Services, all: readonly Checkpoint[]): void {
  services.replicas.forEach((replica, which) => expect(install(replica, all[which]!)).toBe(true));
}

/** A new incarnation of a node, which has received nothing yet. */
function newIncarnation(
  { sequencer, timers }: ServicesCluster,
): { readonly services: Services; readonly orderer: TestOrderer } {
  const orderer = sequencer.node(1, 2);
  return {
    orderer,
    services: stored(
      createServices(orderer, { after: timers.after, encodeCbor, decodeCbor, limits, held: true }),
    ),
  };
}

test("replicas have descriptive names, and receive nothing before they are started", async () => {
  const cluster = servicesCluster({ nodes: 1, topology: twoGroups });
  await cluster.services[0]!.kv.put("a", "1");
  const { services, orderer } = newIncarnation(cluster);
  expect(services.replicas.map(({ name, groups }) => [name, groups])).toEqual([
    ["eu", [1]],
    ["eu+logs", [1, 3]],
    ["us", [2]],
    ["us+logs", [2, 3]],
    ["world", [3]],
  ]);
  const read = services.kv.get("a");
  await settled();
  expect([orderer.open, services.position()]).toEqual([0, formatPosition(start)]);
  services.start();
  services.start();
  expect([(await read)?.text(), orderer.open]).toEqual(["1", 5]);
});

test(
  "a new incarnation restored from checkpoints has the same state as one that applied every command",
  async () => {
    for (const seed of [1, 2, 3, 4]) {
      const random = new Prng(seed);
      const cluster = servicesCluster({ nodes: 3, topology: twoGroups, seed });
      const [a, b] = cluster.services as [Services, Services];
      await load(cluster.services, random, 120);
      await settled();
      const digest = a.digest();
      const snapshots = a.replicas.map((replica) => replica.snapshot());
      const all = checkpoints(cluster, 1);
      // Chunk by chunk, while commands continue.
      const pieces: Uint8Array[][] = snapshots.map(() => []);
      for (let n = 0; n < 40; n++) {
        const which = random.below(snapshots.length);
        const piece = snapshots[which]!.next(1 + random.below(3_000));
        if (piece !== null) pieces[which]!.push(piece);
        if (n % 8 === 0) await load(cluster.services, random, 15);
      }
      snapshots.forEach((snapshot, which) => {
        const bytes = Buffer.concat([...pieces[which]!, drained(snapshot, () => 1 + random.below(50_000))]);
        expect([bytes.equals(all[which]!.bytes), snapshot.position]).toEqual([true, all[which]!.position]);
      });
      const { services } = newIncarnation(cluster);
      installAll(services, all);
      expect(services.digest()).toEqual(digest);
      // Their own checkpoints equal the ones they were restored from.
      services.replicas.forEach((replica, which) => {
        expect(Buffer.compare(drained(replica.snapshot(), () => 1_000), all[which]!.bytes)).toBe(0);
      });
      services.start();
      await settled();
      expect([services.digest(), services.position()]).toEqual([a.digest(), a.position()]);
      await load([...cluster.services, services], random, 60);
      await settled();
      expect([services.digest(), b.digest()]).toEqual([a.digest(), a.digest()]);
    }
  },
  30_000,
);

test("a new incarnation knows which keys have moved, and which are moving", async () => {
  const cluster = servicesCluster({ nodes: 1, topology: twoGroups });
  const [a] = cluster.services as [Services];
  for (let n = 0; n < 40; n++) await a.kv.put(`g${n}`, "x".repeat(100));
  const never = new AbortController().signal;
  const way = { source: 1, target: 2, from: "g", to: "h", number: 1, attempt: 9 };
  await a.moveKeys(way, never);
  await a.moveKeys({ ...way, number: 2, from: "a", to: "b" }, never);
  const { services } = newIncarnation(cluster);
  installAll(services, checkpoints(cluster));
  expect(services.digest()).toEqual(a.digest());
  services.start();
  // This move is over, so there is nothing to do. Without that knowledge, the group would copy the keys again.
  const { commands } = services.stats().replicas[2]!;
  await services.moveKeys({ ...way, attempt: 10 }, never);
  await settled();
  expect(services.stats().replicas[2]!.commands - commands).toBeLessThan(3);
  await services.clearKeys(1, way);
  await settled();
  expect([services.digest(), a.stats().replicas[0]!.kv!.entries]).toEqual([a.digest(), 0]);
});

test("a new incarnation does not need the log entries that its checkpoints cover, but needs the checkpoints", async () => {
  const cluster = servicesCluster({ nodes: 1, topology: twoGroups });
  await load(cluster.services, new Prng(7), 60);
  await settled();
  const [a] = cluster.services as [Services];
  const [with_, without] = [newIncarnation(cluster), newIncarnation(cluster)];
  installAll(with_.services, checkpoints(cluster));
  cluster.sequencer.trim();
  with_.services.start();
  without.services.start();
  await a.kv.put("a", "later");
  await settled();
  expect(with_.services.digest()).toEqual(a.digest());
  expect(without.services.position()).toBe(formatPosition(start));
});

test("a command with an idempotency key from before the checkpoint is not applied again after it", async () => {
  const cluster = servicesCluster({ nodes: 2, topology: twoGroups });
  const [a] = cluster.services as [Services];
  await a.log("e").create({ group: "eu" });
  await a.log("u").create({ group: "us" });
  const calls = (services: Services) => [
    () => services.kv.put("a", "1", { idempotencyKey: "put" }),
    () => services.kv.insert("a", "2", { idempotencyKey: "lost" }),
    () => services.log("e").append("x", { idempotencyKey: "append" }),
    () => services.append(["e", "u"], ["y"], { idempotencyKey: "both" }),
    () => services.log("e").trim(1, { idempotencyKey: "trim" }),
    () => services.multicast(["eu"], "message", { idempotencyKey: "message" }),
    () => services.multicast(["eu", "us"], "to both", { idempotencyKey: "to both" }),
  ];
  const first: object[] = [];
  for (const call of calls(a)) first.push(await call());
  // A duplicate before the checkpoint: a listener of the new incarnation must not take it for the original.
  await a.multicast(["eu"], "message", { idempotencyKey: "message" });
  const { services } = newIncarnation(cluster);
  installAll(services, checkpoints(cluster));
  services.start();
  const again: object[] = [];
  for (const call of calls(services)) again.push(await call());
  const replayed = (result: object): object =>
    Array.isArray(result) ? result.map(replayed) : { ...result, replayed: true };
  expect(again).toMatchObject(
    first.map((result, index) => index === 1 ? { ok: false, replayed: true } : replayed(result)),
  );
  expect((await services.log("e").read({ from: 1 })).records.map((record) => record.text())).toEqual(["y"]);
  expect((await failure(services.kv.put("a", "other", { idempotencyKey: "put" }))).code).toBe("key-reused");
  const heard: string[] = [];
  for await (const event of services.deliveries(["eu", "us"], { after: "start" })) {
    if (event.kind === "caught-up") break;
    if (event.kind === "message") heard.push(event.text());
  }
  expect(heard).toEqual(["message", "to both"]);
  await settled();
  expect(services.digest()).toEqual(a.digest());
});

/** A node that receives nothing while the other continues and the logs are trimmed. */
async function leftBehind(meanwhile: (a: Services, b: Services) => Promise<void>): Promise<ServicesCluster> {
  const cluster = servicesCluster({ nodes: 2, topology: twoGroups });
  const [a, b] = cluster.services as [Services, Services];
  await a.log("e").create({ group: "eu" });
  for (let n = 0; n < 3; n++) await a.log("e").append(`${n}`);
  await a.kv.put("a", "before");
  await settled();
  cluster.orderers[1]!.pause();
  await meanwhile(a, b);
  cluster.sequencer.trim();
  cluster.orderers[1]!.resume();
  await settled();
  return cluster;
}

test("a read that waits during a restore sees the restored state", async () => {
  const reads: Promise<unknown>[] = [];
  let version = "";
  const cluster = await leftBehind(async (a, b) => {
    version = (await a.kv.put("a", "after") as { version: string }).version;
    await a.log("e").append("3");
    reads.push(
      b.kv.get("a").then((entry) => entry?.text()),
      b.kv.get("a", { consistency: "session", after: version }).then((entry) => entry?.text()),
      b.log("e").read({ from: 2 }).then(({ records }) => records.map((record) => record.text())),
    );
    const cancelled = new AbortController();
    const gone = b.kv.get("a", { signal: cancelled.signal });
    cancelled.abort();
    expect((await failure(gone)).code).toBe("cancelled");
  });
  const [a, b] = cluster.services as [Services, Services];
  const { asked, open } = cluster.orderers[1]!;
  installAll(b, checkpoints(cluster));
  // Pending confirmations are resubmitted to the new subscriptions.
  expect([b.stats().waiting, asked, cluster.orderers[1]!.asked, open, cluster.orderers[1]!.open]).toEqual([
    3,
    3,
    3,
    5,
    5,
  ]);
  expect(await Promise.all(reads)).toEqual(["after", "after", ["2", "3"]]);
  await settled();
  expect([b.digest(), b.stats().waiting]).toEqual([a.digest(), 0]);
});

test("a tail continues across a restore without a gap or a duplicate, and a long poll ends", async () => {
  const seen: LogRecord[] = [];
  const cluster = servicesCluster({ nodes: 2, topology: twoGroups });
  const [a, b] = cluster.services as [Services, Services];
  await a.log("e").create({ group: "eu" });
  await a.log("short").create({ group: "eu" });
  for (let n = 0; n < 5; n++) await a.append(["e", "short"], [`${n}`]);
  const tail = b.log("e").tail({ from: 0 })[Symbol.asyncIterator]();
  const other = b.log("short").tail({ from: 0 })[Symbol.asyncIterator]();
  for (let n = 0; n < 5; n++) seen.push((await tail.next()).value!);
  for (let n = 0; n < 5; n++) await other.next();
  const trimmed = failure(other.next());
  const poll = b.log("e").read({ from: 5, waitMs: 60_000 }).then(({ records }) =>
    records.map((record) => record.text())
  );
  await settled();
  cluster.orderers[1]!.pause();
  for (let n = 5; n < 10; n++) await a.append(["e", "short"], [`${n}`]);
  await a.log("e").trim(3);
  await a.log("short").trim(9);
  cluster.sequencer.trim();
  cluster.orderers[1]!.resume();
  await settled();
  const waiting = tail.next();
  installAll(b, checkpoints(cluster));
  seen.push((await waiting).value!);
  expect(await poll).toEqual(["5", "6", "7", "8", "9"]);
  await a.log("e").append("10");
  for (let n = 6; n <= 10; n++) seen.push((await tail.next()).value!);
  expect(seen.map((record) => [record.offset, record.text()])).toEqual(
    Array.from({ length: 11 }, (_, n) => [n, `${n}`]),
  );
  // It had read five, and the next are not kept any more.
  expect(await trimmed).toMatchObject({ code: "trimmed", facts: { oldest: 9 } });
  expect(await b.log("e").info()).toEqual(await a.log("e").info());
  await tail.return!();
});

function shown(change: Change): string {
  return change.kind === "put" ? `${change.entry.key}=${change.entry.text()}` : change.kind;
}

function withoutHistory({ replicas }: Services): void {
  for (const replica of replicas) older.withoutHistory(replica);
}

test("open watches continue from the history of an installed checkpoint, also within a transaction", async () => {
  const cluster = servicesCluster({ nodes: 2, topology: twoGroups });
  const [a, b] = cluster.services as [Services, Services];
  const { version: after } = await a.kv.put("a", "1") as { version: string };
  await a.txn().put("a", "2").put("b", "2").put("bb", "3").commit();
  const [within, quiet] = [{ end: "c" }, { key: "c" }].map((range) =>
    b.kv.watch(range, { after })[Symbol.asyncIterator]()
  );
  const next = async (watch: typeof within, count: number): Promise<string[]> => {
    const changes: string[] = [];
    while (changes.length < count) {
      changes.push(...[shown((await watch!.next()).value!)].filter((one) => one.includes("=")));
    }
    return changes;
  };
  expect(await next(within, 1)).toEqual(["a=2"]);
  expect((await quiet!.next()).value!.kind).toBe("caught-up");
  cluster.orderers[1]!.pause();
  for (const key of ["a", "c"]) await a.kv.put(key, "4");
  cluster.sequencer.trim();
  cluster.orderers[1]!.resume();
  await settled();
  installAll(b, checkpoints(cluster));
  await a.kv.put("b", "5");
  expect([await next(within, 4), await next(quiet, 1)]).toEqual([["b=2", "bb=3", "a=4", "b=5"], ["c=4"]]);
  expect((await b.kv.get("a", { at: after }))!.text()).toBe("1");
  for (const watch of [within, quiet]) await watch!.return!();
});

test("a watch that would miss changes covered by a checkpoint without history gets its position; one that is ahead continues", async () => {
  const asked: Record<string, Promise<CarillonError>> = {};
  const places: string[] = [];
  const cluster = servicesCluster({ nodes: 2, topology: twoGroups });
  const [a, b] = cluster.services as [Services, Services];
  withoutHistory(a);
  places.push((await a.kv.put("a", "1") as { version: string }).version);
  await a.kv.put("a", "2");
  // One that has received everything, one without any change, and one that has just started.
  const [heard, quiet] = ["a", "c"].map((key) =>
    b.kv.watch({ key }, { after: places[0]! })[Symbol.asyncIterator]()
  );
  expect(shown((await heard!.next()).value!)).toBe("a=2");
  for (const watch of [heard, quiet]) expect((await watch!.next()).value!.kind).toBe("caught-up");
  cluster.orderers[1]!.pause();
  places.push((await a.kv.put("a", "3") as { version: string }).version);
  places.push((await a.kv.put("b", "4") as { version: string }).version);
  // The checkpoint is to be exactly at this write.
  cluster.sequencer.repeating = false;
  const later = await a.kv.put("b", "5") as { version: string };
  for (const [name, watch] of Object.entries({ heard, quiet })) asked[name] = failure(watch!.next());
  const ahead = b.kv.watch({ prefix: "b" }, { after: later.version })[Symbol.asyncIterator]();
  const begun = ahead.next();
  const fresh = b.kv.watch({ key: "a" })[Symbol.asyncIterator]();
  const entry = fresh.next();
  cluster.sequencer.trim();
  cluster.orderers[1]!.resume();
  await settled();
  installAll(b, checkpoints(cluster));
  const oldest = formatPosition(b.replicas[0]!.applied);
  expect(oldest).toBe(later.version);
  for (const name of ["heard", "quiet"]) {
    expect(await asked[name]).toMatchObject({ code: "compacted", outcome: "none", facts: { oldest } });
  }
  for (const after of places) {
    expect(await failure(b.kv.watch({ key: "a" }, { after })[Symbol.asyncIterator]().next())).toMatchObject({
      code: "compacted",
      facts: { oldest },
    });
  }
  expect([shown((await entry).value!), shown((await begun).value!)]).toEqual(["a=3", "caught-up"]);
  const on = b.kv.watch({ prefix: "b" }, { after: oldest })[Symbol.asyncIterator]();
  expect((await on.next()).value!.kind).toBe("caught-up");
  await a.kv.put("b", "6");
  expect([await ahead.next(), await on.next()].map(({ value }) => shown(value!))).toEqual(["b=6", "b=6"]);
  for (const watch of [ahead, on, fresh]) await watch.return!();
});

test("a watch that has missed nothing resumes at a new incarnation, however much later the checkpoint was taken", async () => {
  const cluster = servicesCluster({ nodes: 1, topology: twoGroups });
  const [a] = cluster.services as [Services];
  withoutHistory(a);
  await a.log("e").create({ group: "eu" });
  const first = (await a.kv.put("a", "1") as { version: string }).version;
  const last = (await a.kv.put("a", "2") as { version: string }).version;
  // These come later, and change no key.
  await a.kv.insert("a", "3");
  await a.log("e").append("x");
  await settled();
  const { services } = newIncarnation(cluster);
  installAll(services, checkpoints(cluster));
  services.start();
  expect(await failure(services.kv.watch({ key: "a" }, { after: first })[Symbol.asyncIterator]().next()))
    .toMatchObject({
      code: "compacted",
      facts: { oldest: last },
    });
  const on = services.kv.watch({ key: "a" }, { after: last })[Symbol.asyncIterator]();
  expect((await on.next()).value!.kind).toBe("caught-up");
  await a.kv.put("a", "4");
  expect(shown((await on.next()).value!)).toBe("a=4");
  await on.return!();
});

test("local commands covered by a checkpoint time out, and later ones get their responses", async () => {
  let inside: Promise<CarillonError> | undefined;
  const cluster = await leftBehind(async (_a, b) => {
    inside = failure(b.kv.put("a", "inside"));
    await settled();
  });
  const b = cluster.services[1]!;
  installAll(b, checkpoints(cluster));
  expect((await b.kv.get("a"))?.text()).toBe("inside");
  expect((await b.kv.put("a", "behind")).ok).toBe(true);
  await cluster.timers.advance(20_000);
  expect(await inside!).toMatchObject({ code: "timeout", outcome: "unknown", retryable: true });
});

test("a replica that has advanced past a checkpoint keeps its state, and none moves backwards", async () => {
  const cluster = servicesCluster({ nodes: 2 });
  const [a, b] = cluster.services as [Services, Services];
  const to = b.replicas[0]!;
  await a.kv.put("k", "1");
  await settled();
  const [{ position, places, bytes }] = checkpoints(cluster) as [Checkpoint];
  const restore = to.restore(position, places);
  restore.add(bytes);
  takeFiles(restore);
  await a.kv.put("k", "2");
  await settled();
  expect(comparePositions(to.applied, position)).toBeGreaterThan(0);
  expect(restore.finish()).toBe(false);
  expect((await b.kv.get("k"))?.text()).toBe("2");
  expect(() => to.restore(position)).toThrow("Cannot restore replica main to ");
  // A restore to the current position is allowed.
  expect(install(to, checkpoints(cluster)[0]!)).toBe(true);
  await b.kv.put("k", "3");
  await settled();
  expect(b.digest()).toEqual(a.digest());
});

test("services that are closed during a restore stay closed", async () => {
  const cluster = servicesCluster({ nodes: 2 });
  const [a, b] = cluster.services as [Services, Services];
  await a.kv.put("k", "1");
  await settled();
  const [{ position, bytes }] = checkpoints(cluster) as [Checkpoint];
  const restore = b.replicas[0]!.restore(position);
  restore.add(bytes);
  takeFiles(restore);
  await b.close();
  restore.finish();
  expect(cluster.orderers[1]!.open).toBe(0);
});

test("damaged checkpoints, and those of other replicas and formats, are corrupt and change nothing", async () => {
  const cluster = servicesCluster({ nodes: 1, topology: twoGroups });
  const [a] = cluster.services as [Services];
  await load([a], new Prng(3), 60);
  await settled();
  const good = checkpoints(cluster);
  const { services } = newIncarnation(cluster);
  const empty = services.digest();
  const attempt = (to: number, position: Position, bytes: Uint8Array): string => {
    const restore = services.replicas[to]!.restore(position);
    try {
      restore.add(bytes);
    } catch (error) {
      if (!(error instanceof CarillonError) || error.code !== "corrupt") throw error;
      // The restore stays failed, whatever follows.
      expect(() => restore.add(new Uint8Array(1))).toThrow(
        "Cannot restore a checkpoint: an earlier part of it is damaged",
      );
      expect(() => restore.finish()).toThrow("Cannot restore a checkpoint: an earlier part of it is damaged");
      return error.message;
    }
    try {
      takeFiles(restore);
    } catch (error) {
      if (!(error instanceof CarillonError) || error.code !== "corrupt") throw error;
    }
    return "";
  };
  const [eu, logs, us] = good.map(({ bytes }) => bytes);
  expect(attempt(2, good[0]!.position, eu!)).toBe(
    "Cannot restore a checkpoint: it belongs to a different replica",
  );
  expect(attempt(0, good[1]!.position, logs!)).toBe(
    "Cannot restore a checkpoint: it belongs to a different replica",
  );
  const future = eu!.slice();
  future[0] = 6;
  expect(attempt(0, good[0]!.position, future)).toBe(
    "Cannot restore a checkpoint: its format is version 6, and this program supports 2 to 5",
  );
  expect(attempt(0, good[0]!.position, new Uint8Array([...eu!, 0]))).toBe(
    "Cannot restore a checkpoint: there are bytes after its end",
  );
  const cut = services.replicas[0]!.restore(good[0]!.position);
  cut.add(eu!.subarray(0, -1));
  expect(() => cut.finish()).toThrow("Cannot restore a checkpoint: its end is missing");
  await fc.assert(
    fc.property(fc.integer(), fc.constantFrom(0, 1), (seed, which) => {
      attempt(which, good[which]!.position, mutate(new Random(seed), [eu!, logs!][which]!, us!));
    }),
    { numRuns: 300 },
  );
  expect(services.digest()).toEqual(empty);
});
