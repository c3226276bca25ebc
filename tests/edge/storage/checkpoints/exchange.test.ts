/** The transfer of checkpoints and data files between nodes, including slow links and damaged copies. */
import { afterEach, beforeEach, expect, test } from "bun:test";
import { runtime } from "#runtime";
import { noSnapshotMetadata } from "../../../../core/snapshot_metadata.ts";
import type { NodeId } from "../../../../core/ids.ts";
import type { Head } from "../../../../edge/storage/checkpoints/blocks.ts";
import type { Hash } from "../../../../edge/storage/data/table.ts";
import { start } from "../../../../core/position.ts";
import {
  type CheckpointLimits,
  defaultCheckpointLimits,
} from "../../../../edge/storage/checkpoints/limits.ts";
import { Exchange } from "../../../../edge/storage/checkpoints/exchange.ts";
import { memoryFiles } from "../../../../edge/storage/checkpoints/memory_files.ts";
import type { Files } from "../../../../edge/storage/data/partial_file.ts";
import type { Contents } from "../../../../edge/storage/checkpoints/body.ts";
import { CheckpointStore } from "../../../../edge/storage/checkpoints/store.ts";
import type { Checkpointing, CheckpointMessage } from "../../../../edge/storage/checkpoints/checkpointing.ts";
import type { DataStore } from "../../../../edge/storage/data/store.ts";
import { encodePut } from "../../../../services/machines/kv/command.ts";
import { kvService } from "../../../../services/machines/command.ts";
import { reaching } from "../../../harness/marks.ts";
import { slow } from "../../../harness/slow.ts";
import { storeOn, Written } from "../data/kit.ts";
import { HandClock } from "../journal/kit.ts";

const hash: Hash = (key, data) => runtime.cryptography.hmacSha256(key, data);
const limits: CheckpointLimits = { ...defaultCheckpointLimits, answerMs: 60 };
const position = { major: 7, group: 1, minor: 0 };
const head = { replica: "main", position, groups: [], files: [] };

let clock: HandClock;
let ticking: Promise<void>;
let isOver: boolean;

// Virtual time advances with the ticks of the event loop, so a busy machine causes no timeouts.
beforeEach(() => {
  clock = new HandClock();
  isOver = false;
  ticking = (async () => {
    while (!isOver) await clock.pass(1);
  })();
});

afterEach(() => {
  isOver = true;
  return ticking;
});

/** A link of limited bandwidth, which delivers messages in order. */
class SlowLink {
  readonly #bytesPerMs: number;
  readonly #arrives: (message: CheckpointMessage) => void;
  #freeAt = 0;
  /** Bytes requested by each pull. */
  readonly asked: number[] = [];

  constructor(bytesPerMs: number, arrives: (message: CheckpointMessage) => void) {
    this.#bytesPerMs = bytesPerMs;
    this.#arrives = arrives;
  }

  send(message: CheckpointMessage): void {
    if (message.kind === "pull") this.asked.push(message.length);
    const bytes = message.kind === "piece" ? message.bytes.byteLength : 50;
    const now = clock.now().mono;
    this.#freeAt = Math.max(this.#freeAt, now) + bytes / this.#bytesPerMs;
    clock.wakeAt(this.#freeAt, () => this.#arrives(message));
  }
}

function exchange(
  self: NodeId,
  send: (message: CheckpointMessage, to: NodeId) => void,
  isReachable: (peer: NodeId) => boolean = () => true,
  submit: Checkpointing["submit"] = () => {},
): {
  readonly files: Files;
  readonly store: CheckpointStore;
  readonly data: DataStore;
  readonly exchange: Exchange;
} {
  const files = memoryFiles();
  const store = new CheckpointStore(files, "test", hash, () => {});
  const data = storeOn(files);
  const node = {
    submit,
    isReachable,
    send: (to: NodeId, message: CheckpointMessage) => send(message, to),
  } as unknown as Checkpointing;
  return {
    files,
    store,
    data,
    exchange: new Exchange({
      self,
      store,
      data,
      files,
      node,
      clock,
      limits,
      log: () => {},
      onNewerNeeded: () => {},
    }),
  };
}

const contents = (next: Contents["next"]): Contents => ({
  next,
  isLate: () => false,
  pause: () => Promise.resolve(),
});

test("one peer's offer is enough, but concluding that there is no checkpoint takes a majority", async () => {
  let answering = 0;
  const has = exchange(1, (message) => wants.exchange.onMessage(1, message));
  const wants = exchange(2, (message, to) => {
    if (message.kind !== "seek" || [1, 3, 4].indexOf(to) >= answering) return;
    if (to === 1) return has.exchange.onMessage(2, message);
    wants.exchange.onMessage(to, { ...message, kind: "offer", position: start, bytes: 0 });
  });
  const find = async (count: number) => {
    answering = count;
    return await wants.exchange.find("main", [1, 2, 3, 4], start);
  };
  expect([await find(0), await find(1), await find(2)]).toEqual([null, null, { best: null }]);
  const stored = await has.store.write(head, contents(() => null));
  expect(await find(1)).toEqual({ best: { name: "main@2", position, bytes: stored.bytes, sources: [1] } });
});

test("of two checkpoints at the same position, the one that reaches further in the log is found", async () => {
  const nodes = [1, 2, 3].map((self) =>
    exchange(self, (message, to) => setImmediate(() => nodes[to - 1]!.exchange.onMessage(self, message)))
  );
  const wants = nodes[2]!.exchange;
  const upTo = (instance: number): Omit<Head, "cluster" | "isOld"> => ({
    ...head,
    groups: [{
      group: 1,
      promised: 0,
      snapshotMetadata: { ...noSnapshotMetadata, instance },
    }],
  });
  // The last entry has no commands.
  await nodes[0]!.store.write(upTo(8), contents(() => null));
  await nodes[1]!.store.write(upTo(9), contents(() => null));
  expect((await wants.find("main", [1, 2, 3], start))!.best!.sources).toEqual([2]);
  expect((await wants.head("main", [1, 2, 3]))!.groups[0]!.snapshotMetadata.instance).toBe(9);
});

test("the log is pinned after the checkpoint that a peer has fetched last", async () => {
  const submitted: unknown[] = [];
  const has = exchange(
    1,
    (message) => wants.exchange.onMessage(1, message),
    () => true,
    (input) => void submitted.push(input),
  );
  const wants = exchange(2, (message) => has.exchange.onMessage(2, message));
  for (const instance of [8, 900]) {
    const groups = [{ group: 1, promised: 0, snapshotMetadata: { ...noSnapshotMetadata, instance } }];
    await has.store.write(
      { ...head, position: { ...position, major: instance }, groups },
      contents(() => null),
    );
    const { best } = (await wants.exchange.find("main", [1, 2], start))!;
    for (let times = 0; times < 2; times++) await wants.exchange.download("main", best!);
  }
  expect(submitted).toEqual(
    [8, 900].map((instance) => ({ kind: "hold", holder: 1, peer: 2, groups: [{ group: 1, instance }] })),
  );
});

test.each(["whole", "damaged", "torn", "gone"])(
  "a data file is fetched from those that have it, though the first peer's is %s",
  async (what) => {
    const nodes = [1, 2, 3].map((self) =>
      exchange(self, (message, to) => setImmediate(() => nodes[to - 1]!.exchange.onMessage(self, message)))
    );
    const [one, two, three] = nodes as [typeof nodes[0], typeof nodes[0], typeof nodes[0]];
    for (const { data } of [one, two]) {
      const written = new Written(data, 1_000_000);
      for (let n = 0; n < 15; n++) {
        written.apply(kvService, encodePut(`${n}`, "", new Uint8Array(70_000).fill(n), "always"));
      }
      await data.written(written.replica.files.full);
    }
    const [id] = two.data.ids;
    expect(one.data.ids).toEqual([id!]);
    const name = `data-${id}`;
    const whole = await two.files.read(name, 0, Infinity);
    if (what !== "whole") {
      await one.files.remove(name);
      await one.files.preallocate(name, 0);
      const bytes = whole.slice(0, what === "damaged" ? Infinity : what === "torn" ? 600_000 : 0);
      for (let at = 10; at < bytes.byteLength; at += 100_000) bytes[at]! ^= 1;
      const file = await one.files.open(name);
      await new Promise((resolve) => file.write(0, bytes, resolve));
      // As after a restart.
      await one.data.close();
      await one.data.open();
    }
    // Concurrent requests share one fetch.
    const fetched = await Promise.all([1, 2].map(() => three.exchange.obtain(id!, [1, 2, 3])));
    expect(fetched).toEqual([true, true]);
    expect(await three.files.read(name, 0, Infinity)).toEqual(whole);
    expect([await three.files.list(), three.data.ids]).toEqual([[name], [id!]]);
    await three.data.check(id!);
    expect(await three.exchange.obtain("0".repeat(32), [1, 2, 3])).toBe(false);
  },
  20_000,
);

test(
  "a data file is fetched from the peer that still has it, though another has removed it since its offer",
  reaching(["checkpoint transfer: a download is interrupted"], async () => {
    const nodes = [1, 2, 3].map((self) =>
      exchange(self, (message, to) => {
        const isGone = self === 1 && message.kind === "piece";
        const answer = isGone ? { ...message, bytes: new Uint8Array(0) } : message;
        setImmediate(() => nodes[to - 1]!.exchange.onMessage(self, answer));
      })
    );
    for (const { data } of nodes.slice(0, 2)) {
      const written = new Written(data, 1_000);
      written.apply(kvService, encodePut("key", "", new Uint8Array(2_000), "always"));
      await data.written(written.replica.files.full);
    }
    const { data, files, exchange: wants } = nodes[2]!;
    const [id] = nodes[0]!.data.ids;
    expect(await wants.obtain(id!, [1, 2, 3])).toBe(true);
    expect([await files.list(), data.ids]).toEqual([[`data-${id}`], [id!]]);
  }),
);

// Otherwise a node that has left is asked eight times, for 16 s.
test.each([[[1], false, 1], [[1, 2], true, 0]])(
  "of the peers %j that offer a checkpoint, an unreachable one is not retried repeatedly",
  async (having, isFetched, requests) => {
    let isGone = false;
    const lost: number[] = [];
    const nodes = [1, 2, 3].map((self) =>
      exchange(self, (message, to) => {
        if (isGone && to === 1 && message.kind === "pull") lost.push(message.offset);
        else setImmediate(() => nodes[to - 1]!.exchange.onMessage(self, message));
      }, (peer) => !isGone || peer !== 1)
    );
    for (const node of having) {
      let left = 40;
      await nodes[node - 1]!.store.write(head, contents((room) => left-- > 0 ? room.byteLength : null));
    }
    const wants = nodes[2]!.exchange;
    const found = (await wants.find("main", [1, 2, 3], start))!.best!;
    expect(found.sources).toEqual(having);
    isGone = true;
    expect(await wants.download("main", found) !== null).toBe(isFetched);
    expect(lost.filter((offset) => offset === 0)).toHaveLength(requests);
    await Promise.all(nodes.map(({ exchange }) => exchange.close()));
  },
);

// Nodes rewrite their data files at different times, so the lists of them may differ where the states are the same.
test("two different checkpoints of the same position and size are not mixed repeatedly", async () => {
  const nodes = [1, 2, 3].map((self) =>
    exchange(self, (message, to) => setImmediate(() => nodes[to - 1]!.exchange.onMessage(self, message)))
  );
  const wants = nodes[2]!;
  for (const [self, { store }] of nodes.slice(0, 2).entries()) {
    let left = 40;
    const next = (room: Uint8Array) => left-- > 0 ? room.fill(self).byteLength : null;
    await store.write({ ...head, files: [`${self}`.repeat(32)] }, contents(next));
  }
  let isWhole = false;
  for (let tries = 0; !isWhole && tries < 4; tries++) {
    const found = (await wants.exchange.find("main", [1, 2, 3], start))!.best!;
    const part = (await wants.exchange.download("main", found))!;
    const stored = await wants.store.adopt(part, await wants.store.headOfFile(part.name));
    isWhole = await wants.store.check(stored.file, () => {}, () => {}).then(() => true, () => false);
    if (isWhole) continue;
    await wants.store.forget(stored);
    wants.exchange.distrust("main", found);
  }
  expect(isWhole).toBe(true);
});

// Otherwise a response that takes longer than the timeout is requested again forever.
slow.test("a piece that exceeds the response timeout is fetched in smaller parts", async () => {
  const there: SlowLink = new SlowLink(2_000, (message) => has.exchange.onMessage(2, message));
  const back: SlowLink = new SlowLink(2_000, (message) => wants.exchange.onMessage(1, message));
  const has = exchange(1, (message) => back.send(message));
  const wants = exchange(2, (message) => there.send(message));
  const content = Uint8Array.from({ length: 1_300_000 }, (_, at) => at % 251);
  let given = 0;
  const stored = await has.store.write(
    head,
    contents((room) => {
      const piece = content.subarray(given, given + room.byteLength);
      room.set(piece);
      given += piece.byteLength;
      return piece.byteLength === 0 ? null : piece.byteLength;
    }),
  );
  const found = (await wants.exchange.find("main", [1, 2], start))!.best!;
  expect(found).toEqual({ name: "main@2", position, bytes: stored.bytes, sources: [1] });
  let part = null;
  // Received bytes are kept between attempts.
  for (let tries = 0; part === null && tries < 5; tries++) {
    part = await wants.exchange.download("main", found);
  }
  expect(there.asked.filter((length) => !Number.isInteger(length))).toEqual([]);
  const taken = await wants.store.adopt(part!, await wants.store.headOfFile(part!.name));
  let at = 0;
  await wants.store.check(taken.file, () => {}, (bytes) => {
    expect(bytes).toEqual(content.subarray(at, at += bytes.byteLength));
  });
  expect(at).toBe(content.byteLength);
  await wants.exchange.close();
  await has.exchange.close();
});
