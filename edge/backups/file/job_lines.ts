/**
 * The export of one log with its jobs, as JSON lines (docs/reference/backups.md#export-with-jobs). Records have the lines of a plain
 * export. Each other line has one field, and its content is that of a backup's block:
 *
 *   {"queue": L, with the "position" of H} · records · {"consumer": C}… · {"jobs": J}… · {"end": the number of lines before it}
 */
import { CarillonError } from "../../../core/errors.ts";
import { parsePosition } from "../../../core/position.ts";
import { widestServiceLimits } from "../../../services/limits.ts";
import { consumerName, logName } from "../../../services/machines/log/names.ts";
import { fromBase64, toBase64, utf8OrNull } from "../../../services/memory/text.ts";
import { checkItem, recordOfLine } from "../../formats/entries.ts";
import type { BackupSection, SavedConsumer, SavedLog, SavedRecord } from "./content.ts";

const batchRecords = 1_000;
const batchBytes = 256 << 10;
/** Tools such as jq may reorder the fields within, but there is only one outside. */
const kindPattern = /^\s*\{\s*"(queue|consumer|jobs|end)"\s*:/;

/** Throws `not-found` if the backup lacks the log. */
export async function* linesOfLog(
  sections: AsyncIterable<BackupSection>,
  name: string,
): AsyncGenerator<object> {
  let [position, lines] = ["", 0];
  for await (const { kind, content } of sections) {
    if (kind === "head") position = content.position;
    else if (lines === 0) {
      if (kind !== "log" || content.name !== name) continue;
      const { group: _, copy: __, ...log } = content;
      lines++;
      yield { queue: { ...log, position } };
    } else if (kind === "records") {
      lines += content.length;
      for (const { bytes, ...record } of content) {
        const text = utf8OrNull(bytes);
        yield { ...record, ...text === null ? { base64: toBase64(bytes) } : { text } };
      }
    } else if (kind === "consumer" || kind === "jobs") {
      lines++;
      yield { [kind]: kind === "jobs" ? { ...content, bytes: toBase64(content.bytes) } : content };
    } else return yield { end: lines };
  }
  throw new CarillonError(
    "not-found",
    `Cannot export log "${name}": it was moved or deleted meanwhile; try again`,
  );
}

/** Whether this is the first line of such an export. */
export function beginsJobs(line: Uint8Array): boolean {
  return kindOf(line) === "queue";
}

/** The sections of a backup that has only this log. Throws `bad-request`. `source`: the name of the input, in messages. */
export async function* sectionsOfLines(
  lines: AsyncIterable<Uint8Array>,
  source: string,
  nowMs: number,
): AsyncGenerator<BackupSection> {
  let log: SavedLog | undefined;
  let [number, read, next, bytes] = [0, 0, 0, 0];
  let previous = "";
  const records: SavedRecord[] = [];
  const refuse = (why: string): never => {
    throw new CarillonError("bad-request", `Cannot read line ${number} of ${source}: ${why}`);
  };
  for await (const line of lines) {
    number++;
    if (isBlank(line)) continue;
    const [kind = "record", what] = [kindOf(line), `line ${number} of ${source}`];
    if (
      order.indexOf(kind) < order.indexOf(previous) || previous === "end" ||
      (kind === "queue") !== (read++ === 0)
    ) {
      refuse("the lines are not in the order of one export");
    }
    previous = kind;
    if (records.length > 0 && (kind !== "record" || records.length === batchRecords || bytes >= batchBytes)) {
      yield { kind: "records", content: records.splice(0) };
      bytes = 0;
    }
    if (kind === "record") {
      const { appendedAtMs, ...record } = recordOfLine(line, what);
      checkItem(record, what, widestServiceLimits, nowMs);
      if (record.offset !== next++ || next > log!.next) {
        refuse(`it has offset ${record.offset}, so records are missing or were added`);
      }
      records.push({ ...record, position: "", ...appendedAtMs !== undefined && { appendedAtMs } });
      bytes += record.bytes.byteLength;
      continue;
    }
    const content = contentOf(line, kind);
    if (log !== undefined && next < log.next) {
      refuse(`the records from offset ${next} on are missing before it`);
    }
    if (kind === "queue" && isLog(content)) {
      const { position } = content;
      [log, next] = [{ ...content, group: "" }, content.first];
      yield { kind: "head", content: { position, at: "", groups: [], keys: 0, logs: 1, bytes: 0 } };
      yield { kind: "log", content: log };
    } else if (kind === "consumer" && isConsumer(content, next)) yield { kind, content };
    else if (kind === "jobs" && isPage(content)) {
      yield { kind, content: { ...content, bytes: fromBase64(content.bytes)! } };
    } else if (kind !== "end") refuse(`it is not as "carillon log read --jobs" wrote it`);
    else if (content !== read - 1) refuse("lines were removed from the export, or added to it");
  }
  if (previous !== "end") refuse("the export's last line does not follow, so it was interrupted");
  yield { kind: "end", content: { keys: 0, logs: 1, records: next - log!.first, bytes: 0 } };
}

export function isBlank(line: Uint8Array): boolean {
  return line.every((byte) => byte === 0x20 || byte === 0x09);
}

const order: readonly string[] = ["queue", "record", "consumer", "jobs", "end"];

function kindOf(line: Uint8Array): string | undefined {
  return kindPattern.exec(new TextDecoder().decode(line.subarray(0, 64)))?.[1];
}

function contentOf(line: Uint8Array, kind: string): unknown {
  try {
    return (JSON.parse(utf8OrNull(line) ?? "") as Record<string, unknown>)[kind];
  } catch {
    return undefined;
  }
}

type Fields = Readonly<Record<string, unknown>>;
const fieldsOf = (value: unknown): Fields =>
  typeof value === "object" && value !== null ? value as Fields : {};
const isCount = (value: unknown): value is number => Number.isSafeInteger(value) && value as number >= 0;
const isName = (value: unknown): boolean => typeof value === "string" && consumerName.test(value);
const isBase64 = (value: unknown): boolean => typeof value === "string" && fromBase64(value) !== null;
const isDelay = (value: unknown): boolean =>
  isCount(fieldsOf(value).offset) && isCount(fieldsOf(value).untilMs);

function isListOf(isItem: (item: unknown) => boolean, list: unknown = []): boolean {
  return Array.isArray(list) && list.every(isItem);
}

/** The node validates the retention. */
function isLog(value: unknown): value is SavedLog & { readonly position: string } {
  const { name, position, first, next, delays, needed, forgotten, hasJobs = true, retention = {} } = fieldsOf(
    value,
  );
  return typeof name === "string" && logName.test(name) && typeof position === "string" &&
    !!parsePosition(position) &&
    isCount(first) && isCount(next) && first <= next && hasJobs === true &&
    retention === fieldsOf(retention) &&
    isListOf(isDelay, delays) && isListOf(isName, forgotten) &&
    isListOf((one) => isName(fieldsOf(one).name) && isCount(fieldsOf(one).offset), needed);
}

function isConsumer(value: unknown, end: number): value is SavedConsumer {
  const { name, next, unfinished = null, delays, letters = "" } = fieldsOf(value);
  return isName(name) && isCount(next) && next <= end && isListOf(isCount, unfinished) &&
    isListOf(isDelay, delays) &&
    isBase64(letters);
}

function isPage(value: unknown): value is { readonly consumer?: string; readonly bytes: string } {
  const { consumer, bytes } = fieldsOf(value);
  return (consumer === undefined || isName(consumer)) && isBase64(bytes);
}
