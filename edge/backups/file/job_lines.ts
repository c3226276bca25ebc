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
    const content = contentOf(line, kind, refuse);
    if (log !== undefined && next < log.next) {
      refuse(`the records from offset ${next} on are missing before it`);
    }
    if (kind === "queue") {
      const { position, ...saved } = content as SavedLog & { readonly position: string };
      if (saved.first > saved.next) refuse('"first" is after "next"');
      [log, next] = [{ ...saved, group: "" }, saved.first];
      yield { kind: "head", content: { position, at: "", groups: [], keys: 0, logs: 1, bytes: 0 } };
      yield { kind: "log", content: log };
    } else if (kind === "consumer") yield { kind, content: content as SavedConsumer };
    else if (kind === "jobs") {
      const page = content as { readonly consumer?: string; readonly bytes: string };
      yield { kind, content: { ...page, bytes: fromBase64(page.bytes)! } };
    } else if (content !== read - 1) refuse("lines were removed from the export, or added to it");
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

function contentOf(line: Uint8Array, kind: string, refuse: (why: string) => never): unknown {
  let content: unknown;
  try {
    content = fieldsOf(JSON.parse(utf8OrNull(line) ?? ""))[kind];
  } catch {
    refuse(line.includes(13) ? "lines end with CR alone; end them with LF" : "it is not JSON in UTF-8");
  }
  for (const [field, isValid] of Object.entries(rules[kind] ?? {})) {
    if (!isValid(fieldsOf(content)[field])) {
      refuse(`"${field}" is not as "carillon log read --jobs" wrote it`);
    }
  }
  return content;
}

function fieldsOf(value: unknown): Readonly<Record<string, unknown>> {
  return typeof value === "object" && value !== null ? value as Record<string, unknown> : {};
}

type Rule = (value: unknown) => boolean;
const optional = (rule: Rule): Rule => (value) => value === undefined || rule(value);
const listOf = (rule: Rule): Rule => (value) => Array.isArray(value) && value.every(rule);
const textWith = (test: (text: string) => boolean): Rule => (value) =>
  typeof value === "string" && test(value);
const isCount: Rule = (value) => Number.isSafeInteger(value) && value as number >= 0;
const isName: Rule = textWith((text) => consumerName.test(text));
const isBase64: Rule = textWith((text) => fromBase64(text) !== null);
const areTraits: Rule = optional(textWith((text) => /^[0-7]*$/.test(text)));
const areDelays: Rule = optional(
  listOf((one) => isCount(fieldsOf(one).offset) && isCount(fieldsOf(one).untilMs)),
);

/** By kind of line, and field. The node checks the ranges of offsets and limits. */
const rules: Readonly<Record<string, Readonly<Record<string, Rule>>>> = {
  queue: {
    name: textWith((text) => logName.test(text)),
    position: textWith((text) => !!parsePosition(text)),
    first: isCount,
    next: isCount,
    retention: optional((value) =>
      value === fieldsOf(value) && Object.values(fieldsOf(value)).every(isCount)
    ),
    delays: areDelays,
    traits: areTraits,
    hasJobs: optional((value) => value === true),
    needed: optional(listOf((one) => isName(fieldsOf(one).name) && isCount(fieldsOf(one).offset))),
    forgotten: optional(listOf(isName)),
  },
  consumer: {
    name: isName,
    next: isCount,
    unfinished: listOf(isCount),
    delays: areDelays,
    traits: areTraits,
    letters: optional(isBase64),
  },
  jobs: { consumer: optional(isName), bytes: isBase64 },
};
