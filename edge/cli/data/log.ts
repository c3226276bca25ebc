/** carillon log …: the log commands. Unless the output is a terminal, records are printed unchanged, one per line. */
import { CarillonError } from "../../../core/errors.ts";
import type {
  Appended,
  Carillon,
  From,
  LogInfo,
  LogRecord,
  Retention,
  Value,
} from "../../../services/api.ts";
import { limitNames, limits, retentionText } from "../../../services/log/amounts.ts";
import { msMax } from "../../../services/queue/times.ts";
import { causedBy } from "../../protocols/formats/entries.ts";
import { type Call, exits } from "../command.ts";
import { readingOf, timeoutOf, valueOf, withNode, writingOf } from "../connect.ts";
import { payload, preview, size } from "../io/content.ts";
import { parseFrom } from "./from.ts";
import { linesOf } from "../io/input.ts";
import { printStream } from "./stream.ts";
import { oneLine } from "../io/output.ts";

export function create(call: Call): Promise<number> {
  const retention = retentionOf(call);
  return withNode(call, async (carillon) => {
    const group = call.text("group");
    const info = await carillon.log(call.operands[0]!).create({
      ...timeoutOf(call),
      ...(group === undefined ? {} : { group }),
      ...(retention === undefined ? {} : { retention }),
    });
    if (call.output.format !== "text") await call.output.json(info);
    else {
      const kept = info.retention === undefined ? "" : `, keeps ${retentionText(info.retention)}`;
      await call.output.line(
        `${
          info.created ? "created" : "found"
        } ${info.name} in group ${info.group}, next offset ${info.next}${kept}`,
      );
    }
    return exits.fine;
  });
}

export function retain(call: Call): Promise<number> {
  const retention = retentionOf(call);
  if ((retention === undefined) !== call.on("everything")) {
    const flags = limitNames.map((name) => `--${name}`).join(", ");
    call.fail(`specify either --everything or limits: ${flags}`);
  }
  return withNode(call, async (carillon) => {
    const log = carillon.log(call.operands[0]!);
    return await described(call, await log.retain(retention ?? null, timeoutOf(call)));
  });
}

/** Returns undefined if no limit is given. */
export function retentionOf(call: Call): Retention | undefined {
  const given = limitNames.flatMap((name) => {
    const text = call.text(name);
    if (text === undefined) return [];
    const amount = limits[name].read(text);
    if (typeof amount !== "number") call.fail(`--${name} is "${text}", but ${amount.trouble}`);
    return [[limits[name].field, amount]];
  });
  return given.length === 0 ? undefined : Object.fromEntries(given);
}

export async function append(call: Call): Promise<number> {
  const [name, ...operands] = call.operands as [string, ...string[]];
  const expect = call.number("expect");
  const also = call.all("also");
  if (also.length > 0 && expect !== undefined) {
    call.fail("--expect applies to a single log and cannot be combined with --also");
  }
  if (delayOf(call) !== undefined && also.length > 0) {
    call.fail("--delay applies to a single log and cannot be combined with --also");
  }
  if (operands.filter((operand) => operand === "-").length > 1) {
    call.fail("only one RECORD can be -, since standard input can be read only once");
  }
  if (operands.length > 0) {
    const values: Value[] = [];
    for (const operand of operands) values.push(await valueOf(call, operand));
    return await withNode(
      call,
      async (carillon) => await appendOnce(call, carillon, [name, ...also], values, expect),
    );
  }
  if (call.system.isTerminal("stdin")) call.fail("RECORD is missing (or pipe records in, one per line)");
  if (expect !== undefined) {
    call.fail("--expect needs the records on the command line, not on standard input");
  }
  // Lines of standard input may need several appends, and each would need its own key.
  if (call.text("idempotency-key") !== undefined) {
    call.fail("--idempotency-key needs the records on the command line, not on standard input");
  }
  return await withNode(call, async (carillon) => await appendLines(call, carillon, [name, ...also]));
}

function delayOf(call: Call): number | undefined {
  return call.duration("delay", { maxMs: msMax });
}

async function appendOnce(
  call: Call,
  carillon: Carillon,
  names: readonly string[],
  values: readonly Value[],
  expect?: number,
): Promise<number> {
  for (const appended of await appendTo(call, carillon, names, values, expect)) {
    if (call.output.format !== "text") await call.output.json(appended);
    else if (!call.output.human) await call.output.line(String(appended.first));
    else await call.output.line(`${appended.log} ${range(appended)}`);
  }
  return exits.fine;
}

/** Limits of one request: large enough to be fast, and small enough for every node. */
const batchRecords = 500;
const batchBytes = 256 << 10;

/** Appends each line as a record, in batches. On failure, reports how many records were appended. */
async function appendLines(call: Call, carillon: Carillon, names: readonly string[]): Promise<number> {
  let done = 0;
  let lines: Uint8Array[] = [];
  let bytes = 0;
  const type = call.text("type") ?? "";
  const flush = async (): Promise<void> => {
    if (lines.length === 0) return;
    await appendTo(call, carillon, names, lines.map((line) => ({ bytes: line, type }))).catch(
      (error: unknown) => {
        // An oversized line is always alone in its batch.
        const isAboutLine = error instanceof CarillonError && error.code === "too-large" &&
          lines.length === 1;
        throw isAboutLine ? causedBy(`line ${done + 1} of standard input`, error) : error;
      },
    );
    done += lines.length;
    lines = [];
    bytes = 0;
  };
  try {
    for await (const line of linesOf(call.system.inputChunks(), "standard input")) {
      if (lines.length >= batchRecords || bytes + line.byteLength > batchBytes) await flush();
      lines.push(line);
      bytes += line.byteLength;
    }
    await flush();
  } catch (error) {
    if (done > 0) await call.output.note(`${done} records were appended before this error:`);
    throw error;
  }
  const { output } = call;
  if (output.format !== "text") await output.json({ appended: done });
  else await output.note(`appended ${done} records`);
  return exits.fine;
}

/** With `--create`, creates missing logs and retries. That is safe because the first attempt appended nothing. */
async function appendTo(
  call: Call,
  carillon: Carillon,
  names: readonly string[],
  values: readonly Value[],
  expect?: number,
): Promise<readonly Appended[]> {
  const options = writingOf(call);
  const delayMs = delayOf(call);
  const once = async (): Promise<readonly Appended[]> => {
    if (names.length > 1) return await carillon.append(names, values, options);
    const result = await carillon.log(names[0]!).appendAll(values, {
      ...options,
      ...(expect === undefined ? {} : { expect }),
      ...(delayMs === undefined ? {} : { delayMs }),
    });
    if (result.ok) return [result];
    throw new CarillonError(
      "unexpected-offset",
      `Cannot append to "${names[0]}" at ${expect}: its next offset is ${result.next}`,
    );
  };
  try {
    return await once();
  } catch (error) {
    if (!call.on("create") || !(error instanceof CarillonError) || error.code !== "not-found") throw error;
    for (const name of names) await carillon.log(name).create(timeoutOf(call));
    return await once();
  }
}

export function read(call: Call): Promise<number> {
  return withNode(call, async (carillon) => {
    const log = carillon.log(call.operands[0]!);
    const bytesMax = call.number("bytes", { min: 1 }) ?? Infinity;
    let left = call.number("limit", { min: 1 }) ?? Infinity;
    let bytes = 0;
    // Without --from, begin with the oldest record.
    let from = fromOf(call);
    let generation = call.number("generation");
    const records: LogRecord[] = [];
    let clamp = call.on("clamp");
    for (;;) {
      const page = await log.read({
        ...readingOf(call),
        ...(from === undefined ? {} : { from }),
        generation,
        limit: Math.min(left, 1_000),
        ...(clamp ? { clamp } : {}),
      });
      left -= page.records.length;
      for (const record of page.records) {
        bytes += record.bytes().byteLength;
        if (call.output.format === "json") records.push(record);
        else await show(call, record);
      }
      from = page.next;
      generation = page.generation;
      clamp = false;
      if (page.records.length === 0 || page.next >= page.tail || left <= 0 || bytes >= bytesMax) break;
    }
    if (call.output.format === "json") await call.output.json(records.map(documentOf));
    return exits.fine;
  });
}

export function tail(call: Call): Promise<number> {
  const from = fromOf(call) ?? "tail-10";
  const generation = call.number("generation");
  return printStream(call, {
    open: (carillon, signal) => carillon.log(call.operands[0]!).tail({ from, generation, signal }),
    show,
  });
}

export function trim(call: Call): Promise<number> {
  const [name, text] = call.operands as [string, string];
  if (!/^\d{1,15}$/.test(text)) call.fail(`OFFSET must be a whole number, not "${text}"`);
  return withNode(
    call,
    async (carillon) => await described(call, await carillon.log(name).trim(Number(text), writingOf(call))),
  );
}

/** Implements `log delete`; `delete` is a reserved word. */
export function remove(call: Call): Promise<number> {
  const name = call.operands[0]!;
  return withNode(call, async (carillon) => {
    const deleted = await carillon.log(name).delete(writingOf(call));
    if (call.output.format !== "text") await call.output.json(deleted);
    else await call.output.line(deleted.existed ? `deleted ${name}` : `there was no log ${name}`);
    return exits.fine;
  });
}

export function info(call: Call): Promise<number> {
  return withNode(
    call,
    async (carillon) => await described(call, await carillon.log(call.operands[0]!).info(timeoutOf(call))),
  );
}

export function ls(call: Call): Promise<number> {
  return withNode(call, async (carillon) => {
    const logs = await carillon.logs(timeoutOf(call));
    if (call.output.format === "json") await call.output.json(logs);
    else if (call.output.format === "ndjson") { for (const log of logs) await call.output.json(log); }
    else await call.output.table(headings, logs.map(row));
    return exits.fine;
  });
}

const headings = ["LOG", "GROUP", "FIRST", "NEXT", "SIZE", "KEEPS", "SINCE"];

function row(log: LogInfo): (string | number)[] {
  const { firstAtMs } = log;
  const since = firstAtMs === undefined ? "-" : timeText(firstAtMs);
  return [log.name, log.group, log.first, log.next, size(log.bytes), retentionText(log.retention), since];
}

function timeText(ms: number): string {
  return new Date(ms).toISOString().replace(/\.\d+/, "");
}

async function described(call: Call, log: LogInfo): Promise<number> {
  if (call.output.format !== "text") await call.output.json(log);
  else await call.output.table(headings, [row(log)]);
  return exits.fine;
}

function fromOf(call: Call): From | undefined {
  const text = call.text("from");
  if (text === undefined) return undefined;
  return parseFrom(text) ?? call.fail(`--from must be an offset or tail-N, not "${text}"`);
}

async function show(call: Call, record: LogRecord): Promise<void> {
  const { output } = call;
  if (output.format !== "text") return await output.json(documentOf(record));
  if (output.human) {
    const time = record.appendedAtMs === undefined ? "" : `  ${timeText(record.appendedAtMs)}`;
    return await output.line(
      `${output.paint("dim", `${String(record.offset).padStart(6)}${time}`)}  ${
        oneLine(preview(record.bytes()))
      }`,
    );
  }
  await output.bytes(record.bytes());
  await output.line();
}

function documentOf(record: LogRecord): Record<string, unknown> {
  const { offset, position, appendedAtMs, type } = record;
  return { offset, position, appendedAtMs, type, ...payload(record.bytes()) };
}

function range({ first, next }: Appended): string {
  return next - first === 1 ? `at ${first}` : `from ${first} to ${next - 1}`;
}
