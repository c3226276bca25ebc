/** The tables of a queue against a plain model, with checkpoints, compactions and moves in between. */
import { expect, test } from "bun:test";
import { Prng } from "../../../core/prng.ts";
import { CheckpointItems, CheckpointLoader, machineKind } from "../../../services/machines/checkpoint.ts";
import { headerBytes, logService, queueService } from "../../../services/machines/command.ts";
import { encodeAppend, encodeDeleteLog, encodeTrim } from "../../../services/machines/log/command.ts";
import { LogMachine } from "../../../services/machines/log/machine.ts";
import * as command from "../../../services/machines/queue/command.ts";
import { countCancelled } from "../../../services/machines/queue/cancelled.ts";
import { rowsPerStep } from "../../../services/machines/queue/jobs.ts";
import { encodeKept } from "../../../services/machines/queue/kept.ts";
import { QueueMachine, type QueueResult } from "../../../services/machines/queue/machine.ts";
import { RowCopy } from "../../../services/machines/queue/row_copy.ts";
import { encodeRows, tableOf } from "../../../services/machines/queue/tables.ts";
import { Assembler } from "../../../services/machines/restore.ts";
import { Chunker } from "../../../services/machines/snapshot.ts";
import { DataFiles } from "../../../services/machines/store/data_files.ts";
import { Reader } from "../../../services/memory/bytes.ts";
import { orderedKey } from "../../../services/memory/packed_map.ts";
import { runtime } from "#runtime";
import { Version4Items } from "../../harness/older_checkpoint.ts";
import { encodeOlderTake } from "../../harness/older_formats.ts";
import { slow } from "../../harness/slow.ts";
import { drained, Shelf } from "./store/kit.ts";

const log = "l";
const homed = { name: log, home: 1 };
const at = (major: number) => ({ major, group: 1, minor: 0 });
const contentOf = (offset: number) => ({ type: "", bytes: Uint8Array.of(offset) });
const append = (offset: number, micros: number, id = "", count = 1): Uint8Array =>
  command.encodeAppendJobs(
    log,
    { micros, due: 0, id },
    encodeAppend([homed], Array(count).fill(contentOf(offset)), null),
  );
const take = (name: string): Uint8Array =>
  command.encodeTake(log, name, { limit: 1_000, leaseMicros: 30, triesMax: 0 });
const settle = (name: string, one: command.Disposition): Uint8Array =>
  command.encodeSettle(log, name, "", [one]);
const trim = (to: number, carried: readonly number[]): Uint8Array =>
  command.encodeTrimKeeping(
    log,
    to,
    encodeRows(carried.map((offset) => {
      const body = encodeKept({ ...contentOf(offset), position: at(1) });
      return { ...tableOf(log, "kept"), key: orderedKey(offset), numbers: [], text: "", body };
    })),
  );

class Group {
  readonly shelf = new Shelf();
  readonly logs = new LogMachine(1, new DataFiles({ fileBytes: 2_000, checksum: runtime.crc32 }));
  readonly queues = new QueueMachine(this.logs);
  readonly #sections = [
    { kind: machineKind, number: logService, state: this.logs },
    { kind: machineKind, number: queueService, state: this.queues },
  ];

  constructor() {
    this.logs.files.storeIn(this.shelf);
  }

  apply(now: number, bytes: Uint8Array, machine: "logs" | "queues" = "queues"): QueueResult {
    const result = this[machine].apply(at(now), new Reader().reset(bytes, headerBytes), true);
    this.logs.files.settle();
    return result as QueueResult;
  }

  checkpoint(now: number, hasMetadata = true): Uint8Array {
    return drained(
      new Chunker(
        new (hasMetadata ? CheckpointItems : Version4Items)(this.#sections, at(now), this.logs.files),
      ),
      10_000,
    );
  }

  restore(now: number, bytes: Uint8Array): void {
    const loader = new CheckpointLoader(this.#sections, at(now), this.logs.files.another());
    new Assembler(loader).add(bytes);
    for (const needed of loader.needed) Array.from(loader.takeFile(needed, this.shelf.table(needed.id)));
    Array.from(loader.takeOwn());
    loader.finish();
  }

  compact(): void {
    const { logs, logs: { files } } = this;
    for (const file of files.full) {
      const table = this.shelf.table(file.stored!.id);
      const copy = files.adopt(table);
      for (let item = 0; item < file.count; item++) {
        if (!file.isLive(item)) continue;
        const moved = [
          table.head(item, new Reader()),
          files.address(file, item),
          files.address(copy, item),
        ] as const;
        const tag = moved[0].u8();
        const owner = this.#sections.find(({ number }) => number === tag)?.state;
        expect(owner?.moved(...moved) ?? logs.metadataMoved(tag, ...moved)).toBe(true);
        files.move(moved[1], moved[2]);
      }
      files.drop(file);
    }
  }
}

interface Modelled {
  due: number;
  tries: number;
  /** 0 unless a worker has it. */
  lease: number;
}

slow.test("every job is delivered when it is due, until it is finished, cancelled or trimmed", async () => {
  let keptDeliveries = 0;
  for (let seed = 1; seed <= 12; seed++) {
    const random = new Prng(seed);
    const [steady, restarted] = [new Group(), new Group()];
    const { logs, queues } = restarted;
    const model = new Map(["a", "b"].map((name) => [name, new Map<number, Modelled>()]));
    const [ids, dues] = [new Map<string, number>(), [] as number[]];
    let now = 1;
    const apply = (bytes: Uint8Array, machine?: "logs"): QueueResult => {
      const result = restarted.apply(now, bytes, machine);
      expect(steady.apply(now, bytes, machine)).toEqual(result);
      return result;
    };
    const [target, copy] = [new Group().queues, new RowCopy(log)];
    const copyRows = async (isFinal: boolean): Promise<void> => {
      const pieces = await Array.fromAsync(copy.pieces(queues.rows, isFinal));
      for (const piece of [...pieces, ...pieces.toReversed()]) {
        target.adoptRows(log, new Reader().reset(piece));
      }
      expect(target.rows.footprint(log)).toEqual(queues.rows.footprint(log));
    };
    const cancel = (id: string): boolean => {
      const offset = ids.get(id) ?? -1;
      const dropped = [...model.values()].filter((jobs) =>
        !(jobs.get(offset)?.lease && jobs.get(offset)!.due > now) && jobs.delete(offset)
      );
      if (dropped.length > 0) dues[offset] = Infinity;
      return dropped.length > 0 && ids.delete(id);
    };
    for (const name of model.keys()) apply(command.encodeCreateConsumer(log, name));
    for (now++; now < 600; now++) {
      const [name, id, dice] = ["ab"[random.below(2)]!, `id${random.below(9)}`, random.below(100)];
      const [jobs, { first, next }, micros] = [
        model.get(name)!,
        logs.extent(log),
        random.below(3) * random.below(70),
      ];
      if (dice < 14) {
        if (dice < 7) cancel(id);
        if (dice < 7) ids.set(id, next);
        apply(append(next, micros, dice < 7 ? id : ""));
        for (const one of model.values()) {
          one.set(next, { due: dues[next] = now + micros, tries: 0, lease: 0 });
        }
      } else if (dice < 18) {
        expect(apply(command.encodeCancel(log, id))).toEqual({ kind: "deleted", existed: cancel(id) });
      } else if (dice < 38) {
        const due = [...jobs].filter(([, job]) => job.due <= now).sort(([a], [b]) => a - b);
        // A job whose lease keeps expiring is delivered alone.
        const suspect = due.findIndex(([, { lease, tries }]) => lease > 0 && tries > 2);
        if (suspect >= 0) due.length = Math.max(suspect, 1);
        for (const [, job] of due) Object.assign(job, { due: now + 30, tries: job.tries + 1, lease: now });
        expect(apply(take(name))).toMatchObject({
          records: due.map(([offset, { tries }]) => ({ offset, tries })),
        });
        for (const [offset] of due.filter(([offset]) => offset < first)) {
          expect(await queues.kept(log, offset)).toMatchObject(contentOf(offset));
          keptDeliveries++;
        }
      } else if (dice < 84) {
        const [offset, job] = [...jobs].find(([, { lease }]) => lease > 0) ?? [0];
        if (job === undefined) continue;
        const kind = dice < 70
          ? { kind: "done" } as const
          : { kind: "retry", micros, reason: Uint8Array.of(65) } as const;
        apply(settle(name, { ...kind, offset, lease: job.lease }));
        if (dice < 70) jobs.delete(offset);
        else Object.assign(job, { due: now + micros, lease: 0 });
      } else if (dice < 94) {
        apply(trim(next, [...dues.keys()].slice(first).filter(() => random.below(5) > 0)));
      } else if (dice < 95) {
        const to = random.below(next + 1);
        apply(encodeTrim(homed, to), "logs");
        for (const one of model.values()) {
          for (const offset of one.keys()) if (offset < to && to > first) one.delete(offset);
        }
      } else if (dice < 96) {
        // A job that is delivered again has lost its id if all had finished it.
        for (const [id, offset] of ids) {
          if (
            ![...model.values()].some((one) => one.has(offset)) &&
            !queues.rows.get(tableOf(log, "offsets"), id)
          ) ids.delete(id);
        }
        const to = first + random.below(next - first + 1);
        apply(command.encodeSeek(log, name, { last: next - to }, []));
        jobs.clear();
        for (const [offset, due] of dues.entries()) {
          if (offset >= to && due < Infinity) jobs.set(offset, { due, tries: 0, lease: 0 });
        }
      } else if (dice < 98) restarted.restore(now, restarted.checkpoint(now, dice < 97));
      else restarted.compact();
      if (now % 10 === 0) await copyRows(false);
      const unfinished = [...model.values()].flatMap((one) => [...one.keys()]);
      expect(queues.stats().unfinished).toBe(unfinished.length);
      expect(queues.rows.size(tableOf(log, "kept"))).toBe(
        new Set(unfinished.filter((one) => one < logs.extent(log).first)).size,
      );
    }
    expect([queues.digest(), queues.heldBytesOf(log)]).toEqual([
      steady.queues.digest(),
      steady.queues.heldBytesOf(log),
    ]);
    await copyRows(true);
    for (const piece of queues.pieces(log)) target.adopt(at(now), log, new Reader().reset(piece));
    expect([...target.items(log)]).toEqual([...queues.items(log)]);
    apply(encodeDeleteLog(homed), "logs");
    expect(queues.heldBytes).toBe(0);
    restarted.compact();
  }
  expect(keptDeliveries).toBeGreaterThan(100);
});

test("a take skips a bounded number of delayed records, whose memory was counted at their append", () => {
  const group = new Group();
  group.apply(1, command.encodeCreateConsumer(log, "a"));
  group.apply(2, append(0, 1e13));
  expect(group.queues.available(log, "a")).toBe(0);
  // The consumer is no longer at the tail.
  group.apply(2, append(1, 0));
  group.apply(2, append(2, 1e13, "", rowsPerStep + 1));
  const { heldBytes } = group.queues;
  expect(group.apply(3, take("a"))).toHaveProperty("isPartial");
  expect(group.apply(4, take("a"))).not.toHaveProperty("isPartial");
  expect(group.queues.heldBytes).toBeWithin(0.7 * heldBytes, heldBytes);
  expect(group.checkpoint(4).length).toBeLessThan(1_000);
});

test("in a log without retention, replaced and skipped jobs leave less than a byte each", () => {
  const group = new Group();
  group.apply(1, command.encodeCreateConsumer(log, "a"));
  for (let n = 0; n < 3_000; n++) group.apply(2 + n, append(0, 0, `id${n % 1_500}`));
  expect(countCancelled(group.queues.rows, log, 7, 1_400)).toBe(1_393);
  const seek = command.encodeSeek(log, "a", { last: 0 }, []);
  expect([group.apply(4_000, seek).kind, group.apply(4_001, seek).kind]).toEqual(["partial", "sought"]);
  expect(group.queues.heldBytes).toBeLessThan(1_000);
  group.apply(4_002, take("new"));
  expect(group.apply(4_003, take("new"))).toHaveProperty("records.0.offset", 1_500);
});

test("the commands and rows of level 5 keep their bytes", async () => {
  const commands = [
    append(0, 1_000, "kept"),
    append(1, 0),
    encodeOlderTake(log, "a", { limit: 1_000, leaseMicros: 30, triesMax: 0 }, command.opTakeV2),
    settle("a", { kind: "retry", offset: 1, lease: 3, micros: 500, reason: Uint8Array.of(65) }),
    trim(2, [0]),
    append(2, 0, "cancelled"),
    command.encodeCancel(log, "cancelled"),
    append(3, 2_000),
  ];
  const [group, restored] = [new Group(), new Group()];
  for (const [index, bytes] of commands.entries()) group.apply(index + 1, bytes);
  const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString("hex");
  const fixture = await Bun.file(new URL("../../data/queue_rows_5.json", import.meta.url)).json();
  expect(commands.map(hex)).toEqual(fixture.commands);
  restored.restore(8, Uint8Array.from(Buffer.from(fixture.checkpoint, "hex")));
  expect(restored.queues.digest()).toBe(group.queues.digest());
  expect(await restored.queues.lastError(log, "a", 1)).toBe("A");
  expect(restored.apply(1_500, take("a"))).toMatchObject({
    records: [{ offset: 0, tries: 1 }, { offset: 1, tries: 2 }],
  });
});

test("so do the drop of kept jobs, and the cursor of a consumer that takes them over", async () => {
  const drop = Buffer.from(command.encodeDropKept(log, 2));
  // Records 0 to 3 are kept for "a". The cursor of "b" is at 1, and ends before 3.
  const fixture = await Bun.file(new URL("../../data/queue_kept_5.json", import.meta.url)).json();
  expect(drop.toString("hex")).toBe(fixture.drop);
  const group = new Group();
  group.restore(5, Uint8Array.from(Buffer.from(fixture.checkpoint, "hex")));
  expect(group.apply(2_000, take("b"))).toMatchObject({ records: [{ offset: 1 }, { offset: 2 }] });
  group.apply(2_001, drop);
  expect(group.apply(2_002, take("a"))).toMatchObject({ records: [{ offset: 2 }, { offset: 3 }] });
});
