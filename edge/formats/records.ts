/** Parses a batch of log records in one of three formats. */
import { encodeText } from "../../services/call/arguments/values.ts";
import { CarillonError } from "../../core/errors.ts";
import type { ServiceLimits } from "../../services/limits.ts";
import { fromBase64 } from "../../services/memory/text.ts";
import { cborItems } from "./cbor_items.ts";
import { checkedType } from "./content_type.ts";
import { checkJson, isArray, isSpace, spansOf } from "./json.ts";
import { JsonObject, jsonOf, objectOf, refuseField } from "./json_object.ts";
import { badRequest } from "./problems.ts";

/** A value with its content type, as the services take it. */
export interface Typed {
  readonly bytes: Uint8Array;
  readonly type: string;
}

export interface NewRecord extends Typed {
  /** The original time of a record that is copied from another log. */
  readonly appendedAtMs?: number;
}

/** The content type of a batch `{ "records": [ … ] }`. A body of type application/json is one record. */
export const recordsType = "application/vnd.carillon.records+json";

type BatchLimits = Pick<ServiceLimits, "batchRecordsMax">;

type BatchParser = (body: Uint8Array, limits: BatchLimits, isDated: boolean) => readonly NewRecord[];

/** By media type. They throw `too-large`, or `bad-request` with the line or byte. */
export const batchParsers: ReadonlyMap<string, BatchParser> = new Map<string, BatchParser>([
  ["application/x-ndjson", (body, limits) => ndjsonRecords(jsonOf(body), limits)],
  [
    "application/cbor-seq",
    (body, limits) => atMost(cborItems(body), limits).map((bytes) => ({ bytes, type: "application/cbor" })),
  ],
  [recordsType, (body, limits, isDated) => recordsField(objectOf(body, ["records"]), limits, isDated)],
]);

/** `"records": [ … ]` of a JSON body. */
export function recordsField(body: JsonObject, limits: BatchLimits, isDated: boolean = false): NewRecord[] {
  const { json } = body;
  const records = body.part("records");
  if (records === undefined || !isArray(json, records)) return refuseField("records", "a list");
  const fields = ["text", "json", "base64", "type", ...(isDated ? ["appendedAtMs"] : [])];
  return atMost(spansOf(json, records), limits).map((part, index) => {
    const record = new JsonObject(json, part, fields, `record ${index}`);
    const appendedAtMs = record.wholeNumber("appendedAtMs");
    const content = contentOf(record, `record ${index}`);
    return appendedAtMs === undefined ? content : { ...content, appendedAtMs };
  });
}

function contentOf(record: JsonObject, what: string): Typed {
  const { json } = record;
  const [form, ...others] = ["text", "json", "base64"].filter((field) => record.part(field) !== undefined);
  if (form === undefined || others.length > 0) {
    throw badRequest(`Cannot read ${what}: it needs exactly one of "text", "json" and "base64"`);
  }
  const type = record.text("type");
  if (type !== undefined) checkedType(type);
  if (form === "json") {
    const { from, to } = record.part(form)!;
    return { bytes: json.subarray(from, to), type: type ?? "application/json" };
  }
  const text = record.text(form)!;
  if (form === "text") return { bytes: encodeText(text), type: type ?? "text/plain;charset=utf-8" };
  const bytes = fromBase64(text);
  if (bytes === null) throw badRequest(`Cannot read ${what}: "base64" is not base64`);
  return { bytes, type: type ?? "" };
}

/** Each line is stored as it was sent, so numbers keep all digits and fields their order. */
function ndjsonRecords(json: Uint8Array, limits: BatchLimits): Typed[] {
  return atMost(linesOf(json), limits).map(({ number, bytes }) => {
    try {
      checkJson(bytes);
    } catch (error) {
      throw badRequest(
        `Cannot read ${whyNotLines(json, bytes) ?? `line ${number}: not JSON (${(error as Error).message})`}`,
      );
    }
    return { bytes, type: "application/json" };
  });
}

interface Line {
  readonly number: number;
  readonly bytes: Uint8Array;
}

/** Without blank lines, which are the heartbeats of NDJSON streams. */
export function* linesOf(bytes: Uint8Array): Generator<Line> {
  let number = 1;
  for (let from = 0, at = 0; at < bytes.length; at++) {
    if (bytes[at] === 10) {
      number++;
      from = at + 1;
    } else if (!isSpace(bytes[at])) {
      const feed = bytes.indexOf(10, at);
      const end = feed === -1 ? bytes.length : feed;
      yield { number, bytes: bytes.subarray(from, bytes[end - 1] === 13 ? end - 1 : end) };
      // The line feed is next.
      at = end - 1;
    }
  }
}

/** The reason why a line is not JSON, if the body has one of two common mistakes. */
function whyNotLines(json: Uint8Array, line: Uint8Array): string | null {
  if (isJson(json)) {
    return `the body as lines: it is one JSON document over several lines; put each record on one line, or send {"records":[…]} as ${recordsType}`;
  }
  return line.includes(13) ? "the body as lines: they end with CR alone; end them with LF" : null;
}

function isJson(json: Uint8Array): boolean {
  try {
    checkJson(json);
    return true;
  } catch {
    return false;
  }
}

/** The items as a list. Throws `too-large` at the first excess item, without parsing the rest. */
function atMost<T>(items: Iterable<T>, { batchRecordsMax }: BatchLimits): readonly T[] {
  const list: T[] = [];
  for (const item of items) {
    if (list.length === batchRecordsMax) {
      throw new CarillonError("too-large", `Cannot accept a batch of more than ${batchRecordsMax} records`, {
        facts: { limit: batchRecordsMax },
      });
    }
    list.push(item);
  }
  if (list.length === 0) throw badRequest("Cannot accept an empty batch: it has no records");
  return list;
}
