/** Prints jobs. Their ids, errors and values are users' text, so control characters are escaped in a pipe too. */
import type { JobInfo } from "../../../services/api.ts";
import { printable, printableLines } from "../../util/escape.ts";
import { preview, timeText } from "../io/content.ts";
import { oneLine, type Output } from "../io/output.ts";

export type JobRow = readonly (string | number | null)[];

const jobHeadings: readonly string[] = [
  "KEY",
  "CONSUMER",
  "STATE",
  "DUE",
  "TRIES",
  "ID",
  "LAST ERROR",
  "VALUE",
];

/** `width`: how many characters of the error and of the value are shown. */
export function jobRow(job: JobInfo, width: number): JobRow {
  const { key, consumer, state, dueAtMs, tries, appendedId, schedule, lastError } = job;
  const name = appendedId ?? (schedule === undefined ? undefined : `(schedule ${schedule})`);
  const cell = (text: string | undefined, max: number): string | null =>
    text === undefined ? null : printable(oneLine(shortened(text, max)));
  return [
    key,
    consumer,
    state,
    timeOf(dueAtMs) ?? null,
    tries,
    cell(name, Infinity),
    cell(lastError, width),
    cell(preview(job.bytes()), width),
  ];
}

/** For a terminal, which cuts long lines. Empty columns are left out, so that the error and the value fit. */
export function showTable(output: Output, rows: readonly JobRow[]): Promise<void> {
  const isUsed = jobHeadings.map((_, column) => rows.some((row) => row[column] !== null));
  const used = <T>(cells: readonly T[]): T[] => cells.filter((_, column) => isUsed[column]);
  return output.table(used(jobHeadings), rows.map(used));
}

/** For a terminal: a line for each field that the job has. */
export async function showJob(output: Output, job: JobInfo): Promise<void> {
  const fields = {
    key: job.key,
    consumer: job.consumer,
    state: job.state,
    id: job.appendedId,
    schedule: job.schedule,
    offset: job.offset,
    appended: timeOf(job.appendedAtMs),
    due: timeOf(job.dueAtMs),
    started: timeOf(job.startedAtMs),
    failed: timeOf(job.failedAtMs),
    tries: job.tries,
    "last error": job.lastError,
    type: job.type || undefined,
    value: preview(job.bytes()),
  };
  const indent = 12;
  for (const [name, value] of Object.entries(fields)) {
    if (value === undefined) continue;
    // Indented, so that no line of a value can pass for a field.
    const text = printableLines(String(value)).replace(/\r?\n/g, `\n${" ".repeat(indent)}`);
    await output.line(`${output.paint("dim", name.padEnd(indent))}${text}`);
  }
}

function timeOf(ms: number | undefined): string | undefined {
  return ms === undefined ? undefined : timeText(ms);
}

/** It does not split a surrogate pair. */
function shortened(text: string, max: number): string {
  return text.length <= max ? text : `${text.slice(0, max - 1).replace(/[\ud800-\udbff]$/, "")}…`;
}
