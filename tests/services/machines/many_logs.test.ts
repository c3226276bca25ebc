/** Groups with many logs: what their checkpoints write, what one step does, and that every way to restore them agrees. */
import { expect, test } from "bun:test";
import { Prng } from "../../../core/prng.ts";
import { CheckpointItems, CheckpointLoader, machineKind } from "../../../services/machines/checkpoint.ts";
import {
  catalogService,
  headerBytes,
  logMoveService,
  logService,
  queueService,
  retentionService,
} from "../../../services/machines/command.ts";
import { KvMachine } from "../../../services/machines/kv/machine.ts";
import {
  Catalog,
  encodeCreate,
  encodeRemove,
  encodeRetain,
  encodeSweepCatalog,
} from "../../../services/machines/log/catalog.ts";
import {
  encodeAppend,
  encodeBegin,
  encodeDeleteLog,
  encodeExempt,
  encodeSweep,
  encodeTrim,
} from "../../../services/machines/log/command.ts";
import { LogMachine } from "../../../services/machines/log/machine.ts";
import { encodeStep, opAssign } from "../../../services/machines/log/move_command.ts";
import { LogMoves } from "../../../services/machines/log/moves.ts";
import { encodeSetRetention, Retentions } from "../../../services/machines/log/retentions.ts";
import { tailsPerFile } from "../../../services/machines/log/table.ts";
import type { Machine } from "../../../services/machines/machine.ts";
import { encodeDelay, encodeForget, encodeTake, opDelay } from "../../../services/machines/queue/command.ts";
import { QueueMachine } from "../../../services/machines/queue/machine.ts";
import { Assembler } from "../../../services/machines/restore.ts";
import { Chunker } from "../../../services/machines/snapshot.ts";
import { DataFiles } from "../../../services/machines/store/data_files.ts";
import { Reader } from "../../../services/memory/bytes.ts";
import { runtime } from "#runtime";
import { Version4Items } from "../../harness/older_checkpoint.ts";
import { withOp } from "../../harness/older_formats.ts";
import { slow } from "../../harness/slow.ts";
import { drained, Shelf } from "./store/kit.ts";

function group(fileBytes: number, shelf = new Shelf()) {
  const files = new DataFiles({ fileBytes, checksum: runtime.crc32 });
  files.storeIn(shelf);
  const logs = new LogMachine(1, files);
  const [catalog, queues, retentions] = [
    new Catalog(false, files),
    new QueueMachine(logs),
    new Retentions(logs),
  ];
  const moves = new LogMoves({
    logs,
    queues,
    retentions,
    adopted: new KvMachine({ historyBytes: 1 }).adopted,
  });
  const machines = [logs, catalog, queues, retentions, moves];
  const sections = [logService, catalogService, queueService, retentionService, logMoveService]
    .map((number, at) => ({ kind: machineKind, number, state: machines[at]! }));
  let now = { major: 1, group: 1, minor: 0 };
  const apply = (machine: Machine, command: Uint8Array): void => {
    machine.apply(now = { ...now, major: now.major + 1 }, new Reader().reset(command, headerBytes), false);
    logs.files.settle();
  };
  return {
    logs,
    catalog,
    queues,
    retentions,
    moves,
    shelf,
    apply,
    append: (name: string, size = 5) =>
      apply(logs, encodeAppend([{ name, home: 1 }], [{ type: "", bytes: new Uint8Array(size) }], null)),
    state:
      () => [machines.map((one) => one.digest()), logs.stats().logs, logs.stats().records, queues.stats()],
    snapshot: (hasMetadata: boolean) => ({
      now,
      bytes: new Chunker(new (hasMetadata ? CheckpointItems : Version4Items)(sections, now, logs.files)),
    }),
    restore(snapshot: { now: typeof now; bytes: Chunker }): void {
      const loader = new CheckpointLoader(sections, now = snapshot.now, files.another());
      new Assembler(loader).add(drained(snapshot.bytes, 10_000));
      for (const needed of loader.needed) Array.from(loader.takeFile(needed, shelf.table(needed.id)));
      Array.from(loader.takeOwn());
      loader.check();
      loader.finish();
    },
    /** Moves every live item of the full files to a second copy of its file. */
    compact(): void {
      const { files } = logs;
      for (const file of files.full) {
        const table = shelf.table(file.stored!.id);
        const copy = files.adopt(table);
        for (let item = 0; item < file.count; item++) {
          if (!file.isLive(item)) continue;
          const [head, from, to] = [
            table.head(item, new Reader()),
            files.address(file, item),
            files.address(copy, item),
          ];
          const tag = head.u8();
          const owner = machines.find((one: Machine) => one.tags?.includes(tag)) as Machine | undefined;
          expect(owner?.metadataMoved?.(tag, head, from, to) ?? logs.moved(head, from, to)).toBe(true);
          files.move(from, to);
        }
        files.drop(file);
      }
    },
  };
}

function work(
  { logs, catalog, queues, retentions, moves, apply, append }: ReturnType<typeof group>,
  seed: number,
): void {
  const random = new Prng(seed);
  for (let step = 0; step < 400; step++) {
    const name = `log-${5 * seed + random.below(25)}`;
    const [log, consumer, { first, next }] = [{ name, home: 1 }, `c${random.below(2)}`, logs.extent(name)];
    const move = {
      number: 0,
      settled: 0,
      epoch: 0,
      after: { major: 0, group: 0, minor: 0 },
      logs: [{ name, moves: seed }],
    };
    const commands: (() => void)[] = [
      () => apply(logs, encodeTrim(log, first + random.below(next - first + 1))),
      () =>
        apply(logs, random.below(4) === 0 ? encodeDeleteLog(log) : encodeBegin(log, next + random.below(2))),
      () => apply(catalog, encodeCreate(name, 1, false)),
      () => apply(catalog, encodeRemove(name, random.below(2))),
      () => apply(catalog, encodeRetain(name, { bytes: 1 + step }, false)),
      () => apply(retentions, encodeSetRetention(name, step % 2 ? { ageMs: step } : null, false)),
      () => apply(moves, encodeStep(opAssign, { ...move, other: random.below(4) === 0 ? 2 : 0 })),
      () => apply(queues, encodeTake(name, consumer, { limit: 2, leaseMicros: 50, triesMax: 0 })),
      () => apply(logs, seed < 6 ? encodeExempt([log]) : encodeSweep([log], 1)),
      () => apply(catalog, encodeSweepCatalog(seed >> 2, name)),
      () => apply(queues, encodeForget(name, "c1")),
      () => apply(queues, withOp(opDelay, encodeDelay(name, [[first, 400 * seed + 2 * step]]))),
    ];
    (commands[random.below(20)] ?? (() => append(name, random.below(200))))();
  }
}

slow.test.each([false, true])(
  "a checkpoint has its moment, and the restored group continues alike; version 5: %p",
  async (hasMetadata) => {
    const first = group(3_000);
    const second = group(3_000, first.shelf);
    for (let seed = 0; seed < 8; seed++) {
      const [snapshot, state] = [first.snapshot(hasMetadata), first.state()];
      work(first, seed);
      second.restore(snapshot);
      expect(second.state()).toEqual(state);
      second.compact();
      work(second, seed);
      second.restore(second.snapshot(!hasMetadata));
      expect(second.state()).toEqual(first.state());
      let bytes = 0;
      for (const name of second.logs.names()) {
        for (
          const record of await first.logs.read(name, first.logs.extent(name).first, Infinity, Infinity)
        ) bytes += record.bytes.length;
        await second.logs.bytes(name);
      }
      expect(second.logs.stats().bytes).toBe(bytes);
    }
  },
);

test("idle logs, their catalog, retentions and tombstones take a few bits of a checkpoint, and little memory", () => {
  const { logs, catalog, retentions, apply, append, snapshot } = group(50_000);
  for (let n = 0; n < 2_000; n++) {
    const name = `room/${n}`.padEnd(37, "x");
    apply(catalog, encodeCreate(name, 1, false));
    apply(retentions, encodeSetRetention(name, { records: 9 }, false));
    append(name);
    if (n % 2 === 0) apply(logs, encodeDeleteLog({ name, home: 1 }));
  }
  append("other", 50_000);
  expect(drained(snapshot(true).bytes, 10_000).length).toBeLessThan(2 * 2_000);
  expect(logs.stats().heldBytes + catalog.heldBytes).toBeLessThan(250 * 2_000);
});

test("a command moves a bounded number of tails into the data file, and the same ones after a restore", () => {
  const first = group(3 << 20);
  const second = group(3 << 20, first.shelf);
  const tails = (): number => [...first.logs.view().namesWithTail()].length;
  for (let n = 0; n < 2_000; n++) first.append(`log-${n}`);
  expect(tails()).toBe(3 << 9);
  second.restore(first.snapshot(false));
  for (const { append } of [first, second]) append("large", 3 << 20);
  expect([first.logs.files.filled, tails()]).toEqual([1, (3 << 9) - tailsPerFile]);
  expect(second.logs.files.full[0]!.stored!.id).toBe(first.logs.files.full[0]!.stored!.id);
});

test("a status and the start of a checkpoint visit no idle queue, and deleting queues frees their memory", () => {
  const { logs, queues, apply, append, snapshot } = group(50_000);
  for (const name of ["a", "b"]) {
    append(name);
    apply(queues, encodeTake(name, "c", { limit: 1, leaseMicros: 50, triesMax: 0 }));
  }
  apply(queues, encodeDelay("b", [[0, 1_000]]));
  queues.stats();
  const idle = queues.consumer("a", "c")!;
  let visits = 0;
  Object.defineProperty(idle, "retried", { get: () => 0 * visits++ });
  append("b");
  snapshot(true);
  expect([queues.stats(), visits]).toEqual([{ consumers: 2, unfinished: 3, retried: 0, failed: 0 }, 0]);
  expect(queues.heldBytes).toBeGreaterThan(2_000);
  apply(queues, encodeForget("a", "c"));
  apply(logs, encodeDeleteLog({ name: "b", home: 1 }));
  expect([queues.heldBytes, queues.stats().unfinished]).toEqual([0, 0]);
});

test("the items of version 5 keep their bytes", () => {
  const { logs, catalog, retentions, moves, apply } = group(50_000);
  const step = { number: 0, settled: 0, epoch: 0, after: { major: 0, group: 0, minor: 0 }, other: 2 };
  apply(logs, encodeBegin({ name: "a", home: 1 }, 9));
  apply(catalog, encodeCreate("a", 1, false));
  apply(retentions, encodeSetRetention("a", { ageMs: 1, bytes: 2, records: 3 }, false));
  apply(moves, encodeStep(opAssign, { ...step, logs: [{ name: "b", moves: 1 }] }));
  apply(logs, encodeExempt([{ name: "c", home: 1 }]));
  apply(logs, encodeSweep([{ name: "d", home: 1 }], 4));
  const { files, files: { newest } } = logs;
  expect(Array.from({ length: newest.count }, (_, item) => {
    newest.locate(item, files);
    return Buffer.from(files.bytes.subarray(files.at + 2, files.at + newest.size(item))).toString("hex");
  })).toEqual([
    "50016109000000000000",
    "51016101000000000000",
    "520161010000000000000200000000000003000000000000",
    "5301620100000000000003000000000000",
    "54022363",
    "54012304000000000000",
  ]);
});
