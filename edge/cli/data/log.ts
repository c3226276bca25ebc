/** carillon log append, read and tail. Unless the output is a terminal, records are printed unchanged, one per line. */
import { CarillonError } from "../../../core/errors.ts";
import type { Appended, Carillon, Log, LogRecord, Value } from "../../../services/api.ts";
import { recordData } from "../../formats/documents.ts";
import { causedBy } from "../../formats/entries.ts";
import { type Call, exits } from "../command.ts";
import { timeoutOf, valueOf, withNode } from "../connect.ts";
import { preview, timeText } from "../io/content.ts";
import { linesOf } from "../io/input.ts";
import { oneLine } from "../io/output.ts";
import { optionsOf } from "./options.ts";
import { printStream } from "./stream.ts";

export async function append(call: Call): Promise<number> {
  const [name, ...operands] = call.operands as [string, ...string[]];
  const { expect, id, idempotencyKey } = optionsOf(call);
  const also = call.all("also");
  if (also.length > 0 && expect !== undefined) {
    call.fail("--expect applies to a single log and cannot be combined with --also");
  }
  const ofJob = ["delay", "due-at", "id"].find((flag) => call.text(flag) !== undefined);
  if (ofJob !== undefined && also.length > 0) {
    call.fail(`--${ofJob} applies to a single log and cannot be combined with --also`);
  }
  if (id !== undefined && operands.length !== 1) {
    call.fail("--id names one job, so give one RECORD (or - for standard input)");
  }
  if (operands.filter((operand) => operand === "-").length > 1) {
    call.fail("only one RECORD can be -, since standard input can be read only once");
  }
  if (operands.length > 0) {
    const values: Value[] = [];
    for (const operand of operands) values.push(await valueOf(call, operand));
    const all = await withNode(call, (carillon) => appendTo(call, carillon, [name, ...also], values));
    for (const appended of all) {
      const { log, first, next } = appended;
      const range = next - first === 1 ? `at ${first}` : `from ${first} to ${next - 1}`;
      await call.output.result(appended, call.output.human ? `${log} ${range}` : String(first));
    }
    return exits.fine;
  }
  if (call.system.isTerminal("stdin")) call.fail("RECORD is missing (or pipe records in, one per line)");
  if (expect !== undefined) {
    call.fail("--expect needs the records on the command line, not on standard input");
  }
  // Lines of standard input may need several appends, and each would need its own key.
  if (idempotencyKey !== undefined) {
    call.fail("--idempotency-key needs the records on the command line, not on standard input");
  }
  return await withNode(call, async (carillon) => await appendLines(call, carillon, [name, ...also]));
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
): Promise<readonly Appended[]> {
  const options = optionsOf(call);
  const once = async (): Promise<readonly Appended[]> => {
    if (names.length > 1) return await carillon.append(names, values, options);
    const result = await carillon.log(names[0]!).appendAll(values, options);
    if (result.ok) return [result];
    throw new CarillonError(
      "unexpected-offset",
      `Cannot append to "${names[0]}" at ${options.expect}: its next offset is ${result.next}`,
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
    // Without --from, begin with the oldest record.
    let options = optionsOf(call);
    let left = options.limit ?? Infinity;
    let bytes = 0;
    const documents: unknown[] = [];
    const isExport = call.output.format === "ndjson" && options.from === undefined &&
      Math.min(left, bytesMax) === Infinity;
    if (isExport && !call.on("records-only")) await refuseLostJobs(call, log);
    for (;;) {
      const page = await log.read({ ...options, limit: Math.min(left, 1_000) });
      left -= page.records.length;
      for (const record of page.records) {
        bytes += record.bytes().byteLength;
        if (call.output.format === "json") documents.push(recordData("json", record));
        else await show(call, record);
      }
      options = { ...options, from: page.next, generation: page.generation, clamp: false };
      if (page.records.length === 0 || page.next >= page.tail || left <= 0 || bytes >= bytesMax) break;
    }
    if (call.output.format === "json") await call.output.json(documents);
    return exits.fine;
  });
}

/** An import of the records alone would lose jobs, run them early, or run cancelled ones. */
async function refuseLostJobs(call: Call, log: Log): Promise<void> {
  const { consistency, after, maxStalenessMs } = optionsOf(call);
  const options = {
    ...timeoutOf(call),
    ...consistency && { consistency },
    ...after && { after },
    ...maxStalenessMs !== undefined && { maxStalenessMs },
  };
  const { first, next, awaitsConsumer } = await log.info(options);
  // Only a cancellation or a seek ends a job without counting it.
  const lacksJobs = awaitsConsumer ||
    (await log.consumers(options)).some(({ delayed, needed, waiting, leased, done, failed }) =>
      delayed > 0 || needed < first || waiting + leased + done + failed < next - first
    );
  if (!lacksJobs) return;
  call.fail(
    `the records of log "${log.name}" lack its due times, its cancellations, or the jobs that retention has passed; ` +
      "add --jobs to export those too, or --records-only",
  );
}

export function tail(call: Call): Promise<number> {
  const { from = "tail-10", generation } = optionsOf(call);
  return printStream(call, {
    open: (carillon, signal) => carillon.log(call.operands[0]!).tail({ from, generation, signal }),
    show,
  });
}

async function show(call: Call, record: LogRecord): Promise<void> {
  const { output } = call;
  if (output.format !== "text") return await output.json(recordData("json", record));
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
