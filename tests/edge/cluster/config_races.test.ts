/** A node reads the stored configuration while that changes, is damaged, or has a newer format. */
import { expect, test } from "bun:test";
import { CarillonError } from "../../../core/errors.ts";
import { metaId } from "../../../core/topology.ts";
import { ChangeQueue } from "../../../edge/cluster/store/change_queue.ts";
import { dismiss, drainNode } from "../../../edge/cluster/changes/membership.ts";
import { ConfigEntries, contentsOf, withoutEffect } from "../../../edge/cluster/store/config_entries.ts";
import { readSaved } from "../../../edge/cluster/store/config_file.ts";
import { ConfigStore } from "../../../edge/cluster/store/config_store.ts";
import {
  type ClusterDocument,
  documentKey,
  withGroupReplaced,
} from "../../../edge/cluster/document/document.ts";
import { jsonOf, pack, unpack } from "../../../edge/cluster/document/range_layers.ts";
import { Turns } from "../../../edge/cluster/store/turns.ts";
import { checkedText } from "../../../edge/formats/checked_text.ts";
import type { Disk } from "../../../edge/runtime.ts";
import type { Entry } from "../../../services/api.ts";
import { failure } from "../../harness/failure.ts";
import { fake, platformOn } from "../../harness/fakes.ts";
import { ManualClock } from "../../harness/manual_clock.ts";
import { plain, viewOf } from "./documents.ts";

const entryOf = (version: number, json: object = { ...plain, version }) =>
  fake<Entry>({ key: documentKey, version: `${version}`, json: () => json });
const layered = pack({ ...plain, version: 1 }, { document: plain }, 1);

/** Reads and the watch both take the next of `entries`. An adoption takes 10 ms. */
function storeWith(...entries: Entry[]) {
  const clock = new ManualClock();
  const { after } = platformOn(clock).clock;
  const events: unknown[] = [];
  const store = new ConfigStore(fake({
    kv: {
      get: () => Promise.resolve(entries.shift()),
      async *watch() {
        for (const entry of entries) yield { kind: "put", entry };
        await new Promise(() => {});
      },
    },
    topology: plain,
    saved: null,
    after,
    adopt({ version }: ClusterDocument) {
      events.push(version);
      return new Promise<void>((resolve) => after(10, resolve));
    },
    log: (sentence: string) => events.push(sentence),
  }));
  return { store, clock, events };
}

test("concurrent reads adopt no version twice, and none after a later one", async () => {
  const { store, clock, events } = storeWith(entryOf(2), entryOf(1), entryOf(2), entryOf(3));
  await Promise.all([...[1, 2, 3, 4].map(() => store.catchUp(1, "local")), clock.pass(100)]);
  expect(events).toEqual([2, 3]);
});

test("no adoption begins after the store has closed", async () => {
  const { store, clock, events } = storeWith(entryOf(1), entryOf(2));
  const reads = [store.catchUp(1, "local"), store.catchUp(1, "local")];
  await clock.pass(5);
  await Promise.all([...reads, store.close(), clock.pass(100)]);
  expect(events).toEqual([1]);
});

test("a node that catches up adopts no document without itself, or without all its peers", async () => {
  for (const gone of [[1], [2, 3]]) {
    const { store, clock, events } = storeWith(entryOf(1, { ...dismiss(gone)(plain), version: 1 }));
    const [isCaughtUp] = await Promise.all([store.catchUp(1, "local"), clock.pass(100)]);
    expect([isCaughtUp, events]).toEqual([false, []]);
  }
});

test("a newer format is reported, and neither adopted nor changed", async () => {
  const { store, clock, events } = storeWith(entryOf(1, { format: 99 }));
  store.start();
  await clock.pass(100);
  expect(events).toEqual([expect.stringContaining("has a newer format")]);
  await expect(store.current()).rejects.toThrow("written by a newer version");
});

test("a document whose layers have been replaced gives way to its successor", async () => {
  const old = entryOf(1, jsonOf(layered));
  const load = (latest: Entry) => {
    const kv = { get: (key: string) => Promise.resolve(key === documentKey ? latest : null) };
    return new ConfigEntries(fake({ kv, adopted: () => null })).load(old, {});
  };
  expect((await load(entryOf(2)))!.document.version).toBe(2);
  await expect(load(old)).rejects.toThrow("its key ranges are incomplete");
  expect(await contentsOf(old.json(), null, () => Promise.resolve(null))).toBeNull();
});

test("readers of one version share its document, and later ones do not parse it", async () => {
  const entries = new ConfigEntries(fake({ adopted: () => null }));
  const [first, second] = await Promise.all([entries.load(entryOf(1), {}), entries.load(entryOf(1), {})]);
  expect(second).toBe(first);
  expect(await entries.load(fake({ version: "1" }), {})).toBe(first);
});

test.each([
  ["was written by a newer version", { format: 99 }],
  ["permission denied", jsonOf(layered)],
])("a saved configuration is not called damaged: %s", async (message, document) => {
  const disk = fake<Disk>({
    list: () => ["cluster", `cluster-${layered.ranges!.layers[0]!.name}`],
    size: () => 0,
    read: (file: string) =>
      file === "cluster"
        ? checkedText({ document }, () => 0)
        : Promise.reject(new Error("permission denied")),
  });
  await expect(readSaved(disk, () => 0)).rejects.toThrow(message);
});

test.each(["before it is submitted", "while its batch loads"])(
  "a change that is cancelled %s is not applied",
  async (when) => {
    const stop = new AbortController();
    if (when.startsWith("before")) stop.abort();
    const queue = new ChangeQueue(fake({
      turns: { release() {} },
      load() {
        stop.abort();
        return { document: plain, version: null };
      },
      stamp: (document: ClusterDocument) => document,
      write: (document: ClusterDocument) => ({ document }),
    }));
    const cancelled = failure(
      queue.submit({ apply: drainNode("n1", true), entry: null, signal: stop.signal }),
    );
    expect(await queue.submit({ apply: (same) => same, entry: null })).toBe(plain);
    expect(await cancelled).toMatchObject({ code: "cancelled", outcome: "none" });
  },
);

test("changes that do nothing, or are refused, write no new version", async () => {
  const written: ClusterDocument[] = [];
  const queue = new ChangeQueue(fake({
    turns: { release() {} },
    load: () => ({ document: plain, version: null }),
    stamp: (document: ClusterDocument) => document,
    write: (document: ClusterDocument) => written.push(document) && { document },
  }));
  await queue.submit({ apply: drainNode("n1", false), entry: null });
  await failure(queue.submit({ apply: drainNode("n9", true), entry: null }));
  expect(written).toEqual([]);
});

test("a claim or a layer whose response is lost has changed nothing, and other errors stay as they are", () => {
  expect(() => withoutEffect(new CarillonError("timeout", "Cannot put", { outcome: "unknown" }))).toThrow(
    "Nothing was changed",
  );
  expect(() => withoutEffect(new CarillonError("disk-full", "Cannot put"))).toThrow("Cannot put");
});

test("a node whose turn has come does not wait", async () => {
  const turns = new Turns(fake({}), () => expect.unreachable(), new AbortController().signal);
  expect(await turns.wait()).toBeUndefined();
});

/** Every read fails, and the watch waits for a voter that this node does not know. */
function storeThatFails(error: Error) {
  const clock = new ManualClock();
  const logged: string[] = [];
  const store = new ConfigStore(fake({
    kv: { get: () => Promise.reject(error), watch: () => new ReadableStream() },
    self: 1,
    topology: plain,
    saved: null,
    view: () => viewOf(plain, [], { [metaId]: { acceptors: [9], missing: [2, 3] } }),
    after: platformOn(clock).clock.after,
    log: (sentence: string) => logged.push(sentence),
  }));
  return { store, clock, logged };
}

test.each(
  [
    ["no-quorum", "has no quorum, because n2, n3 cannot be reached"],
    ["closed", "Cannot get the key"],
  ] as const,
)("a read that fails with %s reports: %s", async (code, message) => {
  await expect(storeThatFails(new CarillonError(code, "Cannot get the key")).store.current()).rejects.toThrow(
    message,
  );
});

test("a node that looks for unknown voters logs a bug, but not an outage", async () => {
  for (
    const [error, lines] of [[new CarillonError("timeout", "Cannot get"), 0], [
      new TypeError("a bug"),
      1,
    ]] as const
  ) {
    const { store, clock, logged } = storeThatFails(error);
    store.start();
    await clock.pass(2_000);
    expect(logged).toHaveLength(lines);
  }
});

test("ranges keep their identity when their recent edits are read again", () => {
  const edited = withGroupReplaced(layered.document, {
    ...plain.groups[2]!,
    keys: [{ from: "x", to: null }],
  });
  const known = pack({ ...edited, version: 2 }, layered, 1_000);
  expect(unpack(jsonOf(known), known.contents!, known)!.document.groups[2]!.keys).toBe(
    known.document.groups[2]!.keys,
  );
});
