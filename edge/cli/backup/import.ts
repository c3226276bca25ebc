/** carillon kv import and log import: read the output of `kv ls --ndjson` and `log read --ndjson`. */
import { CarillonError } from "../../../core/errors.ts";
import { errorFrom, extended } from "../../../core/reasons.ts";
import type { Kv, Log, LogInfo } from "../../../services/api.ts";
import { Resends, withResends } from "../../../services/call/idempotency/resends.ts";
import { widestServiceLimits } from "../../../services/limits.ts";
import { counterKey, keysPrefix, metadataOf } from "../../../services/machines/kv/etcd_layout.ts";
import { binaryString } from "../../../services/memory/bytes.ts";
import { beginsJobs, isBlank } from "../../backups/file/job_lines.ts";
import { SortBuffer } from "../../backups/restore/etcd_order.ts";
import { withRetries } from "../../backups/restore/retry.ts";
import { isOverfull, writeEntries } from "../../backups/restore/write_entries.ts";
import { LogWriter, noRecords } from "../../backups/restore/write_log.ts";
import {
  causedBy,
  checkItem,
  entryOfLine,
  type NewEntry,
  type NumberedRecord,
  recordOfLine,
  remainingTtl,
} from "../../formats/entries.ts";
import { hasPrefix } from "../../formats/etcd_entries.ts";
import { count } from "../../util/units.ts";
import { type Call, exits } from "../command.ts";
import { timeoutOf, withNode } from "../connect.ts";
import { chunksOf, linesOf, nameOf } from "../io/input.ts";
import { interruptible } from "../io/interruptible.ts";
import { Progress } from "../io/progress.ts";
import { importJobs } from "./job_export.ts";

export async function importKeys(call: Call): Promise<number> {
  const path = fileOf(call, 0);
  const chosen = call.choice("existing", ["keep", "replace"]);
  const keep = chosen !== "replace";
  return await withNode(call, async (carillon) => {
    let written = 0;
    let existing = 0;
    let ended = 0;
    let conflicts = 0;
    let example: string | undefined;
    const done = await inBatches<NewEntry>(call, path, {
      read: entryOfLine,
      appends: false,
      source: "kv ls",
      what: "key",
      async write(entries) {
        const result = await writeEntries(carillon, entries, { keep, ...timeoutOf(call) });
        written += result.written;
        existing += result.existing;
        ended += result.ended ?? 0;
        if (chosen !== undefined || result.existing === 0) return;
        const other = await differing(call, carillon.kv, entries);
        conflicts += other.length;
        example ??= other[0];
      },
    });
    if (conflicts > 0) {
      throw errorFrom("exists-differently", {
        action: `import ${count(conflicts, "key")}, such as ${JSON.stringify(example)}`,
        text: "the cluster has another value",
        remark: `. Nothing was overwritten, and ${count(written, "missing key")} ${
          written === 1 ? "was" : "were"
        } imported`,
        next: "the same command with --existing replace",
        note: "or --existing keep, to accept the cluster's values",
      }, { outcome: written === 0 ? "none" : "applied", facts: { written, conflicts } });
    }
    if (call.output.format !== "text") {
      await call.output.json({ written, existing, ...(ended === 0 ? {} : { ended }) });
    } else {
      const left = existing === 0 ? "" : `; ${existing} already existed and were kept`;
      const over = ended === 0 ? "" : `; ${ended} had expired and were skipped`;
      await call.output.note(`imported ${count(done - existing - ended, "key")}${left}${over}`);
    }
    return exits.fine;
  });
}

/** The keys that hold another value than their line. This only reports: the condition of the write has protected them. */
async function differing(call: Call, kv: Kv, entries: readonly NewEntry[]): Promise<string[]> {
  // The import itself changes the counter of etcd's adapter, and the types of its keys.
  const compared = entries.filter((entry) =>
    binaryString(entry.key) !== counterKey && remainingTtl(entry, call.clock.unixMs()) !== null
  );
  const found = await kv.getMany(compared.map(({ key }) => key), { ...timeoutOf(call), live: true });
  return compared.flatMap(({ key, type, bytes }, index) => {
    const entry = found[index];
    if (!entry) return [];
    const hasType = entry.type === (type === "application/octet-stream" ? "" : type) ||
      hasPrefix(key, keysPrefix);
    return hasType && binaryString(entry.bytes()) === binaryString(bytes) ? [] : [entry.key];
  });
}

export async function importRecords(call: Call): Promise<number> {
  const name = call.operands[0]!;
  const path = fileOf(call, 1);
  const { first, lines } = await peeked(linesOf(chunksOf(call, path), nameOf(path)));
  if (first !== undefined && beginsJobs(first)) return await importJobs(call, lines, nameOf(path));
  return await withNode(call, async (carillon) => {
    const renumber = call.on("append");
    const log = carillon.log(name);
    const counts = noRecords();
    let info: LogInfo | undefined;
    let writer: LogWriter | undefined;
    let last: number | null = null;
    await inBatches<NumberedRecord>(call, path, {
      read(line, what) {
        const record = recordOfLine(line, what);
        if (last !== null && record.offset !== last + 1 && !renumber) {
          throw new CarillonError(
            "bad-request",
            `Cannot read ${what}: offset ${record.offset} comes after ${last}, so records are missing; ` +
              "with --append, all get new offsets",
          );
        }
        last = record.offset;
        return record;
      },
      lines,
      appends: renumber,
      source: "log read",
      what: "record",
      async write(records) {
        const { offset } = records[0]!;
        const options = timeoutOf(call);
        info ??= await open(call, log, renumber ? 0 : offset);
        if (renumber) {
          const once = { ...options, generation: info.generation, idempotencyKey: crypto.randomUUID() };
          const resends = new Resends(call.runtime.clock);
          await withRetries(() => resends.send(() => log.appendAll(records, withResends(once, resends))));
          counts.records += records.length;
          return;
        }
        if (offset < info.first && info.retention === undefined) {
          throw new CarillonError(
            "exists-differently",
            `Cannot write record ${offset} of log "${name}": the log has been trimmed, and begins at ${info.first}`,
            { facts: { log: name, offset } },
          );
        }
        writer ??= new LogWriter(log, info, { counts, call: options, withRetries });
        await writer.write(records);
      },
    });
    const { records: written, existing, trimmed } = counts;
    if (call.output.format !== "text") {
      await call.output.json({ written, existing, ...trimmed > 0 && { trimmed } });
    } else {
      const left = existing === 0 ? "" : `; ${existing} already existed`;
      const deleted = trimmed === 0 ? "" : `; skipped ${trimmed} that retention has deleted`;
      await call.output.note(`imported ${count(written, "record")}${left}${deleted}`);
    }
    return exits.fine;
  });
}

/** Creates the log if there is none, so that its first record gets the offset `first`. */
async function open(call: Call, log: Log, first: number): Promise<LogInfo> {
  const group = call.text("group");
  const settings = { ...(group === undefined ? {} : { group }), ...(first === 0 ? {} : { first }) };
  return await log.create({ ...settings, ...timeoutOf(call) }).catch((error: unknown) => {
    if (!(error instanceof CarillonError) || error.facts["next"] === undefined) throw error;
    throw extended(error, { remark: "; with --append, the records get new offsets" }, {
      facts: { offset: first },
    });
  });
}

/** The operand with this index, or standard input. */
function fileOf(call: Call, index: number): string {
  const path = call.operands[index] ?? "-";
  if (path === "-" && call.system.isTerminal("stdin")) call.fail("FILE is missing (or pipe the lines in)");
  return path;
}

/** Reads up to the first line that is not blank. `lines` has all of them, and throws the error of that reading too. */
async function peeked(
  source: AsyncGenerator<Uint8Array>,
): Promise<{ readonly first: Uint8Array | undefined; readonly lines: AsyncGenerator<Uint8Array> }> {
  let [blanks, step] = [0, source.next()];
  const lineOf = (): Promise<Uint8Array | undefined> => step.then(({ value }) => value, () => undefined);
  for (let line; (line = await lineOf()) !== undefined && isBlank(line); blanks++) step = source.next();
  async function* lines(): AsyncGenerator<Uint8Array> {
    while (blanks-- > 0) yield new Uint8Array(0);
    const { done, value } = await step;
    if (!done) yield value;
    yield* source;
  }
  return { first: await lineOf(), lines: lines() };
}

interface Work<T> {
  /** Default: those of the file. */
  readonly lines?: AsyncGenerator<Uint8Array>;
  readonly read: (line: Uint8Array, what: string) => T;
  readonly write: (items: readonly T[]) => Promise<void>;
  /** Repeating the import would write the items twice. */
  readonly appends: boolean;
  /** The command that writes such lines. */
  readonly source: string;
  readonly what: string;
}

interface Line<T> {
  readonly number: number;
  readonly item: T;
}

/** Errors caused by the contents of a batch rather than by the state of the cluster. */
const refusals: readonly string[] = [
  "bad-request",
  "bad-key",
  "too-large",
  "unsupported-type",
  "no-partition",
];

/** Writes all lines in batches and returns their number. An error reports how many were written before it. */
async function inBatches<T extends NewEntry | NumberedRecord>(
  call: Call,
  path: string,
  { lines: given, read, write, appends, source, what }: Work<T>,
): Promise<number> {
  const name = nameOf(path);
  const remedy = appends
    ? "continue with a file that starts after them, or they will be appended twice"
    : "then import the file again: nothing is written twice";
  const progress = new Progress(call, 0);
  let done = 0;
  let total = 0;
  let number = 0;
  let batch: Line<T>[] = [];
  let bytes = 0;
  /** Adds the progress so far to the error. `first` is what the user must do before repeating the import. */
  const after = (error: unknown, first: string): unknown => {
    if (!(error instanceof CarillonError)) return error;
    const { code } = error;
    const told = done === 0
      ? error.outcome === "none" ? "nothing was written" : `some may have been written; ${remedy}`
      : `${count(done, what)} before that ${done === 1 ? "was" : "were"} written; ${first}${remedy}`;
    // After an invalid line or Ctrl-C, the outcome is known.
    const outcome = first === "" && code !== "cancelled" ? "unknown" : "applied";
    return extended(error, { remark: `; ${told}` }, {
      outcome: done === 0 ? error.outcome : outcome,
      facts: { written: done, ...(appends ? { appends } : {}) },
    });
  };
  const place = (first: number, last: number = first): string =>
    `${first === last ? `line ${first}` : `lines ${first} to ${last}`} of ${name}`;
  const writeLines = async (lines: readonly Line<T>[]): Promise<void> => {
    try {
      await write(lines.map(({ item }) => item));
    } catch (error) {
      if (!(error instanceof CarillonError)) throw error;
      const isRefused = refusals.includes(error.code);
      // The node does not report which item it refused. Bisecting finds it and writes those before it.
      if (isRefused && lines.length > 1) {
        await writeLines(lines.slice(0, lines.length >> 1));
        return await writeLines(lines.slice(lines.length >> 1));
      }
      const named = lines.find(({ item }) => "offset" in item && item.offset === error.facts["offset"]);
      const numbers = lines.map(({ number }) => number);
      const where = named === undefined
        ? place(Math.min(...numbers), Math.max(...numbers))
        : place(named.number);
      throw after(causedBy(where, error), isRefused ? "correct the line, " : "");
    }
    done += lines.length;
  };
  const flush = async (): Promise<void> => {
    if (batch.length === 0) return;
    await writeLines(batch);
    total += bytes;
    batch = [];
    bytes = 0;
    await progress.show(count(done, what), total);
  };
  const add = async (lines: readonly Line<T>[]): Promise<void> => {
    for (const line of lines) {
      // A batch must fit in one append, so that it is written atomically.
      const size = sizeOf(line.item);
      if (isOverfull(bytes + size, batch.length + 1)) await flush();
      batch.push(line);
      bytes += size;
    }
  };
  const all = async (): Promise<void> => {
    const lines = given ?? linesOf(chunksOf(call, path), name);
    const order = new LineOrder<T>();
    for (;;) {
      let item: T;
      try {
        const { done: isOver, value: line } = await lines.next();
        if (isOver) break;
        number++;
        if (isBlank(line)) continue;
        item = readLine(line, place(number), source, read);
        checkItem(item, place(number), widestServiceLimits, call.clock.unixMs());
      } catch (error) {
        await add(order.rest());
        await flush();
        throw after(error, "correct the line, ");
      }
      await add(order.next({ number, item }));
    }
    await add(order.rest());
    await flush();
  };
  try {
    await interruptible(call, "the import", all).catch((error: unknown) => {
      throw error instanceof CarillonError && error.code === "cancelled" ? after(error, "") : error;
    });
  } finally {
    await progress.clear();
  }
  if (done === 0) await call.output.note(`${name} is empty`);
  return done;
}

/** Sorts consecutive lines with etcd's keys by revision. */
class LineOrder<T extends NewEntry | NumberedRecord> {
  readonly #held = new SortBuffer<Line<T>>();
  readonly #keys = new Set<string>();

  /** Returns the lines that are due. */
  next(line: Line<T>): readonly Line<T>[] {
    const { item } = line;
    if (!("key" in item) || !hasPrefix(item.key, keysPrefix)) return [...this.rest(), line];
    const key = binaryString(item.key);
    // Of two lines with one key, the later one wins.
    const due = this.#held.isFull || this.#keys.has(key) ? this.rest() : [];
    const { mod } = metadataOf(item.type, Infinity, null);
    this.#held.add(line, mod === Infinity ? 0 : mod, sizeOf(item));
    this.#keys.add(key);
    return due;
  }

  rest(): readonly Line<T>[] {
    if (this.#keys.size === 0) return [];
    this.#keys.clear();
    return this.#held.take();
  }
}

function sizeOf(item: NewEntry | NumberedRecord): number {
  return item.bytes.byteLength + ("key" in item ? item.key.byteLength : 0);
}

function readLine<T>(line: Uint8Array, what: string, source: string, read: Work<T>["read"]): T {
  try {
    return read(line, what);
  } catch (error) {
    // Probably the same command's output in another format: a JSON array or columns.
    if (line[0] === 0x7b || !(error instanceof CarillonError)) throw error;
    throw new CarillonError(
      error.code,
      `Cannot read ${what}: it is not a JSON object as written by "carillon ${source} --ndjson"`,
    );
  }
}
