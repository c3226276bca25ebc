/** Many etcd watchers on one node's feed: what they share, and what one of them may cost the others. */
import { expect, spyOn, test } from "bun:test";
import type * as m from "../../../../../edge/protocols/facades/etcd/messages.ts";
import { EventReader } from "../../../../../edge/protocols/facades/etcd/watch_reader.ts";
import { slow } from "../../../../harness/slow.ts";
import { until } from "../../../../harness/until.ts";
import { grants, root, tokenFor } from "../../../security/credentials/callers.ts";
import { bytes, Client, eventsOf, openWithEtcd, span, type Stream } from "./kit.ts";

type Watch = Stream<m.WatchRequest, m.WatchResponse>;

function created(watch: Watch, count: number): Promise<unknown> {
  return until("the watches are created", () => watch.received.filter((one) => one.created).length === count);
}

/** The revisions of one watch's events. */
function revisionsOf({ received }: Watch, id: number): number[] {
  return received.filter(({ watch_id }) => watch_id === BigInt(id))
    .flatMap(({ events }) => events.map(({ kv }) => kv!.mod_revision));
}

/** Resolves when every watch has been sent all that was written before. */
async function drained(watch: Watch): Promise<void> {
  const responses = (): number => watch.received.filter(({ watch_id }) => watch_id === -1n).length;
  const before = responses();
  watch.send({ progress_request: {} });
  await until("a progress response", () => responses() > before);
}

/** Counts the readers that hand out events while `act` runs. */
async function readersDuring(act: () => Promise<unknown>): Promise<number> {
  const take = spyOn(EventReader.prototype, "take");
  try {
    await act();
    return new Set(take.mock.contexts).size;
  } finally {
    take.mockRestore();
  }
}

slow.test("one read of an event and its previous value serves more watchers than the node admits requests", async () => {
  await using node = await openWithEtcd();
  using etcd = new Client(node.etcdUrl);
  await etcd.put("config", "1");
  const streams = Array.from({ length: 5 }, () => etcd.watch());
  for (const watch of streams) {
    for (let at = 0; at < 1_000; at++) {
      watch.send({ create_request: { key: bytes("config"), prev_kv: true } });
    }
  }
  for (const watch of streams) await created(watch, 1_000);
  const readers = await readersDuring(async () => {
    await etcd.put("config", "2");
    await until("all events", () => streams.every(({ received }) => received.length === 2_000));
  });
  expect(readers).toBe(1);
  for (const { received } of streams) {
    expect(new Set(received.slice(1_000).flatMap(eventsOf))).toEqual(new Set(["+config=2 (1)"]));
    expect(new Set(received.slice(1_000).map(({ watch_id }) => watch_id)).size).toBe(1_000);
  }
});

slow.test("watches that start in the past while keys are written have no gap or repeat, and join the feed", async () => {
  await using node = await openWithEtcd();
  using etcd = new Client(node.etcdUrl);
  const keys = ["a", "b/1", "b/2", "c"];
  const ranges = [{ key: bytes("a") }, span("b/"), { key: bytes("b/2"), range_end: bytes("d") }];
  const watched = [["a"], ["b/1", "b/2"], ["b/2", "c"]];
  const written: { readonly key: string; readonly revision: number }[] = [];
  const starts: number[] = [];
  const watch = etcd.watch();
  await Promise.all(keys.map(async (key, writer) => {
    for (let at = 0; at < 40; at++) {
      written.push({ key, revision: await etcd.put(key, String(at)) });
      if (at % 4 !== writer) continue;
      const [id, start_revision] = [starts.length, written[7 * at % written.length]!.revision];
      starts.push(start_revision);
      watch.send({ create_request: { ...ranges[id % 3], start_revision, prev_kv: id % 2 === 0 } });
    }
  }));
  await drained(watch);
  const readers = await readersDuring(async () => {
    for (const key of keys) written.push({ key, revision: await etcd.put(key, "40") });
    await drained(watch);
  });
  expect(readers).toBe(1);
  starts.forEach((start, id) => {
    const wanted = written.filter(({ key, revision }) => revision >= start && watched[id % 3]!.includes(key));
    expect(revisionsOf(watch, id)).toEqual(wanted.map(({ revision }) => revision).sort((a, b) => a - b));
  });
  for (const { watch_id, events: [event] } of watch.received.filter(({ events }) => events.length > 0)) {
    expect(event!.prev_kv?.version ?? 0).toBe(watch_id % 2n === 0n ? event!.kv!.version - 1 : 0);
  }
});

slow.test("a client that does not read delays no other, and later gets every event before any progress", async () => {
  await using node = await openWithEtcd();
  using etcd = new Client(node.etcdUrl), sleeper = new Client(node.etcdUrl);
  const fast = etcd.watch().send({ create_request: span("k") }), slow = sleeper.watch();
  for (let at = 0; at < 10; at++) slow.send({ create_request: span("k") });
  await Promise.all([created(fast, 1), created(slow, 10)]);
  slow.raw.pause();
  const revisions: number[] = [];
  for (let at = 0; at < 30; at++) revisions.push(await etcd.put(`k${at % 3}`, "x".repeat(100_000)));
  await drained(fast);
  expect(revisionsOf(fast, 0)).toEqual(revisions);
  // The node has not queued the 30 MB, so it needs another reader for them.
  const readers = await readersDuring(() => {
    slow.raw.resume();
    return drained(slow);
  });
  expect(readers).toBeGreaterThan(0);
  for (let id = 0; id < 10; id++) expect(revisionsOf(slow, id)).toEqual(revisions);
  expect(slow.received.at(-1)!.watch_id).toBe(-1n);
});

slow.test("a client that falls out of the history loses only the watches that had events", async () => {
  await using node = await openWithEtcd({ store: { historyMb: 1 } });
  using etcd = new Client(node.etcdUrl), sleeper = new Client(node.etcdUrl);
  const slow = sleeper.watch().send({ create_request: span("busy") }).send({ create_request: span("quiet") });
  await created(slow, 2);
  slow.raw.pause();
  const revisions: number[] = [];
  for (let at = 0; at < 80; at++) revisions.push(await etcd.put("busy", "x".repeat(200_000)));
  slow.raw.resume();
  await drained(slow);
  const received = revisionsOf(slow, 0);
  expect(received).toEqual(revisions.slice(0, received.length));
  const [cancelled, ...others] = slow.received.filter(({ canceled }) => canceled);
  expect([cancelled!.watch_id, others]).toEqual([0n, []]);
  expect(cancelled!.compact_revision).toBeGreaterThan(revisions[received.length]!);
  const revision = await etcd.put("quiet", "1");
  await drained(slow);
  expect(revisionsOf(slow, 1)).toEqual([revision]);
});

test("a right that is withdrawn ends only the watches that need it", async () => {
  await using node = await openWithEtcd({ token: root });
  const token = await tokenFor(node, "app", ["keys etcd/keys/a/*=read", "keys etcd/keys/c/*=read"]);
  using app = new Client(node.etcdUrl, { token }), admin = new Client(node.etcdUrl, { token: root });
  const start_revision = await admin.put("a/1", "old");
  await admin.put("b/secret", "old");
  const watch = app.watch();
  for (const prefix of ["a/", "c/"]) watch.send({ create_request: { ...span(prefix), start_revision } });
  await drained(watch);
  const [stored] = (await node.admin.credentials()).credentials;
  await node.admin.importCredentials([{ ...stored!, grants: grants("keys etcd/keys/a/*=read") }], {
    existing: "replace",
  });
  await until("the cancellation", () => watch.received.some(({ canceled }) => canceled));
  for (const key of ["a/1", "b/secret", "c/1"]) await admin.put(key, "new");
  await drained(watch);
  watch.send({ create_request: span("c/") });
  await created(watch, 3);
  expect(watch.received.flatMap(eventsOf)).toEqual(["+a/1=old", "+a/1=new"]);
  expect(watch.received.filter(({ canceled }) => canceled)).toMatchObject([
    { watch_id: 1n, cancel_reason: expect.stringContaining("PermissionDenied") },
    { watch_id: -1n, cancel_reason: expect.stringContaining("PermissionDenied") },
  ]);
});
