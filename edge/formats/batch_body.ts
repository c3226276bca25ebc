/** Parses a batch from JSON or CBOR: `{ "calls": [ … ] }`. Each call is parsed separately, so an invalid one fails alone. */
import { CarillonError } from "../../core/errors.ts";
import type { CallOptions, Key } from "../../services/api.ts";
import { checkDuration, parseDuration, refuseMonths } from "../../services/call/arguments/duration.ts";
import { encodeText } from "../../services/call/arguments/values.ts";
import type { ServiceLimits } from "../../services/limits.ts";
import { parseOperandText } from "../../services/machines/txn/numbers.ts";
import { fromBase64 } from "../../services/memory/text.ts";
import { msMax, recordsMax } from "../../services/queue/times.ts";
import { dueAtOf } from "./due_at.ts";
import { DecodeError } from "../codec/bytes.ts";
import { CborReader } from "../codec/cbor_reader.ts";
import { didYouMean } from "../util/suggest.ts";
import { type Field, type Verb, verbs } from "./batch_verbs.ts";
import { checkedType } from "./content_type.ts";
import { isArray, isObject, type Span, spansOf, textAt } from "./json.ts";
import { objectOf, refuseField } from "./json_object.ts";
import { badRequest, quote } from "./problems.ts";
import type { Typed } from "./records.ts";
import { txnOfJson, txnOfMap, type TxnSteps } from "./txn_body.ts";

export const batchCallsMax = 1_000;

/** By the field that names a call. */
const verbOfField: ReadonlyMap<string, Verb> = new Map(
  verbs.flatMap((verb) =>
    (verb.hasKey ? [verb.name, `${verb.name}64`] : [verb.name]).map((name) => [name, verb])
  ),
);

export interface BatchCall {
  readonly verb: Verb;
  /** The log whose method is called; "" for other operations. */
  readonly log: string;
  /** The consumer whose method is called, or "". */
  readonly consumer: string;
  /** The arguments of the method. The last one is `options`. A transaction's first one is its `TxnSteps`. */
  readonly args: readonly unknown[];
  readonly options: { -readonly [Name in keyof CallOptions]: CallOptions[Name] };
}

type Fields = Readonly<Record<string, unknown>>;

type Limits = Pick<ServiceLimits, "timeoutMsMax" | "pageItemsMax">;

/** A call that `parseCall` refuses with this reason. */
class Invalid {
  readonly reason: string;

  constructor(reason: string) {
    this.reason = reason;
  }
}

/** JSON as it was sent, so that numbers keep all digits. */
class RawJson {
  readonly bytes: Uint8Array;

  constructor(bytes: Uint8Array) {
    this.bytes = bytes;
  }
}

const decoder = new TextDecoder();

/** The calls, for `parseCall`. Throws `bad-request` or `too-large`. */
export function callsOfJson(body: Uint8Array): readonly unknown[] {
  const object = objectOf(body, ["calls"]);
  const { json } = object;
  const list = object.part("calls");
  if (list === undefined || !isArray(json, list)) return refuseField("calls", "a list");
  const calls: unknown[] = [];
  for (const part of spansOf(json, list)) {
    if (calls.length === batchCallsMax) throw tooMany();
    calls.push(fieldsAt(json, part));
  }
  return calls;
}

/** A call, or one of its records. Null if it is not an object. */
function fieldsAt(json: Uint8Array, part: Span, isCall = true): Fields | Invalid | null {
  if (!isObject(json, part)) return null;
  const fields: Record<string, unknown> = Object.create(null);
  for (const field of spansOf(json, part)) {
    const { key, from, to } = field;
    if (key in fields) return new Invalid(`the field ${quote(key)} is given twice`);
    if (key === "json" || key === "by" || key === "txn") fields[key] = new RawJson(json.subarray(from, to));
    else if (key === "records" && isCall && isArray(json, field)) {
      fields[key] = Array.from(spansOf(json, field), (record) => fieldsAt(json, record, false));
    } else fields[key] = fieldAt(json, field);
  }
  return fields;
}

/** Text, a short value, or a list of texts. No other field accepts anything else, and parsing it could take long. */
function fieldAt(json: Uint8Array, part: Span): unknown {
  const { from, to } = part;
  if (isArray(json, part)) return Array.from(spansOf(json, part), (item) => textAt(json, item));
  return textAt(json, part) ?? (to - from > 64 ? {} : JSON.parse(decoder.decode(json.subarray(from, to))));
}

export function callsOfCbor(body: Uint8Array): readonly unknown[] {
  const reader = new CborReader(body);
  let document: unknown;
  try {
    document = reader.next();
  } catch (error) {
    if (!(error instanceof DecodeError)) throw error;
    throw badRequest(`Cannot read the body: ${error.problem}`);
  }
  if (!isMap(document) || reader.at < body.byteLength) {
    throw badRequest("Cannot read the body: it is not one complete CBOR map");
  }
  const unknown = Object.keys(document).find((name) => name !== "calls");
  if (unknown !== undefined) {
    throw badRequest(`Cannot use field ${quote(unknown)} of the body: expected calls`, { field: unknown });
  }
  const { calls } = document;
  if (!Array.isArray(calls)) return refuseField("calls", "a list");
  if (calls.length > batchCallsMax) throw tooMany();
  return calls;
}

function tooMany(): CarillonError {
  return new CarillonError(
    "too-large",
    `Cannot accept a batch of more than ${batchCallsMax} calls: send them in several batches`,
    { facts: { limit: batchCallsMax } },
  );
}

function isMap(value: unknown): value is Fields {
  return typeof value === "object" && value !== null && !Array.isArray(value) &&
    !(value instanceof Uint8Array);
}

/** Throws `bad-request`. The services check the rest, as they do for any call. */
export function parseCall(fields: unknown, limits: Limits): BatchCall {
  if (fields instanceof Invalid) throw invalid(fields.reason);
  if (!isMap(fields)) throw invalid("it is not an object");
  const named = namingField(fields);
  const verb = verbOfField.get(named)!;
  const { parameters, scope } = verb.operation;
  const options: Record<string, unknown> = {};
  const args = new Array<unknown>(parameters.length + 1);
  args[parameters.length] = options;
  let log = "";
  if (scope === "log") log = textOf(named, fields[named]);
  else if (scope === "steps") args[0] = stepsOf(fields[named]);
  else if (!verb.hasKey) args[0] = namesOf(named, fields[named], scope === "logs" ? "log" : "group");
  else if (parameters.length > 0) args[0] = keyOf(named, fields[named], named !== verb.name);
  else if (fields[named] !== "") options.prefix = keyOf(named, fields[named], named !== verb.name);
  const consumer = verb.owner === "consumer" ? textOf("consumer", fields.consumer) : "";
  for (const name in fields) {
    if (name === named || name === "consumer" && verb.owner === "consumer") continue;
    const field = verb.fields.get(name) ?? refuseUnknown(verb, name);
    if (field.kind === "value") continue;
    const value = parseField(verb, field, fields[name], limits);
    if (field.at !== -1) args[field.at] = value;
    else if (field.fills in options) {
      throw invalid(`it has both "${field.fills}" and "${field.fills}64"`, name);
    } else options[field.fills] = value;
  }
  if (verb.valueAt !== -1) args[verb.valueAt] = valueOf(fields);
  for (const { at } of verb.required) {
    if (args[at] !== undefined && args[at] !== "") continue;
    throw invalid(`"${verb.name}" needs ${verb.required.map(({ name }) => `"${name}"`).join(" and ")}`);
  }
  return { verb, log, consumer, args, options };
}

function namingField(fields: Fields): string {
  for (const name in fields) if (verbOfField.has(name)) return name;
  const all = verbs.map(({ name }) => name);
  const guess = didYouMean(Object.keys(fields)[0]?.slice(0, 64) ?? "", all);
  throw invalid(
    `it needs one of the fields ${all.join(", ")}${guess} (example: {"put":"KEY","text":"VALUE"})`,
  );
}

function keyOf(name: string, value: unknown, isBase64: boolean): Key {
  if (isBase64) return fromBase64(textOf(name, value)) ?? refuse(name, "base64url");
  return value instanceof Uint8Array ? value : textOf(name, value);
}

function namesOf(name: string, value: unknown, what: "group" | "log" | "job"): readonly string[] {
  const isList = Array.isArray(value) && value.every((one) => typeof one === "string");
  return isList ? value : refuse(name, `a list of ${what} ${what === "job" ? "ids" : "names"}`);
}

/** The entries of a transaction that has written could not be refused if the response had no room for them. */
function stepsOf(value: unknown): TxnSteps {
  const steps = value instanceof RawJson ? txnOfJson(value.bytes) : txnOfMap(value);
  if (!steps.readsAndWrites) return steps;
  throw invalid("a batch cannot hold a transaction that both reads and writes; send it to /v1/txn", "txn");
}

function refuseUnknown(verb: Verb, name: string): never {
  const known = [...verb.fields.keys()];
  const guess = didYouMean(name.slice(0, 64), known);
  throw invalid(`with "${verb.name}" it may have ${known.join(", ")}, but not ${quote(name)}${guess}`, name);
}

function parseField(verb: Verb, { name, fills, kind }: Field, value: unknown, limits: Limits): unknown {
  switch (kind) {
    case "condition":
      return value === null ? null : textOf(name, value);
    case "flag":
      return typeof value === "boolean" ? value : refuse(name, "true or false");
    case "duration": {
      const ms = durationOf(name, value);
      if (name === "timeout") return checkDuration(ms, name, { minMs: 1, maxMs: limits.timeoutMsMax });
      if (fills === "leaseMs") checkDuration(ms, name, { minMs: 0, maxMs: msMax });
      return name === "ttl" ? ms : Math.round(ms);
    }
    case "time":
      return dueAtOf(value);
    case "count":
      if (name === "limit") return countOf(name, value, 1, verb.hasKey ? limits.pageItemsMax : recordsMax);
      return countOf(name, value, 0, name === "maxTries" ? 65_534 : Infinity);
    case "operand":
      if (value instanceof RawJson) return parseOperandText(decoder.decode(value.bytes));
      return typeof value === "number" ? value : refuse(name, "a number");
    case "bound":
    case "bound64":
      return keyOf(name, value, kind === "bound64");
    case "texts":
      return namesOf(name, value, "job");
    case "values":
      return Array.isArray(value) ? value.map(recordOf) : refuse(name, "a list of values");
    default:
      return textOf(name, value);
  }
}

function countOf(name: string, value: unknown, least: number, most: number): number {
  if (Number.isSafeInteger(value) && value as number >= least && value as number <= most) {
    return value as number;
  }
  return refuse(name, `a whole number from ${least}${most === Infinity ? "" : ` to ${most}`}`);
}

const valueFields: readonly string[] = ["json", "text", "base64", "bytes", "type"];

function recordOf(fields: unknown): Typed {
  if (fields instanceof Invalid) throw invalid(fields.reason);
  if (!isMap(fields)) return refuse("records", "a list of values");
  for (const name in fields) {
    if (!valueFields.includes(name)) {
      throw invalid(`a record may have ${valueFields.join(", ")}, but not ${quote(name)}`, name);
    }
  }
  return valueOf(fields);
}

function valueOf({ json, text, base64, bytes, type }: Fields): Typed {
  const forms = Number(json !== undefined) + Number(text !== undefined) + Number(base64 !== undefined) +
    Number(bytes !== undefined);
  if (forms !== 1) throw invalid('it needs exactly one of "json", "text" and "base64", or in CBOR "bytes"');
  const given = type === undefined ? undefined : checkedType(textOf("type", type));
  if (bytes !== undefined) {
    return {
      bytes: bytes instanceof Uint8Array ? bytes : refuse("bytes", "a byte string"),
      type: given ?? "",
    };
  }
  if (text !== undefined) {
    return { bytes: encodeText(textOf("text", text)), type: given ?? "text/plain;charset=utf-8" };
  }
  if (base64 !== undefined) {
    return { bytes: fromBase64(textOf("base64", base64)) ?? refuse("base64", "base64"), type: given ?? "" };
  }
  if (json instanceof RawJson) return { bytes: json.bytes, type: given ?? "application/json" };
  throw invalid('CBOR cannot hold "json"; send it as "text" with a "type"', "json");
}

/** Milliseconds, to the microsecond. */
function durationOf(name: string, value: unknown): number {
  if (typeof value === "number") return Math.round(value * 1_000_000) / 1_000;
  refuseMonths(value, name);
  return (typeof value === "string" ? parseDuration(value) : null) ??
    refuse(name, 'a number of seconds, or a duration such as "10m"');
}

function textOf(name: string, value: unknown): string {
  return typeof value === "string" ? value : refuse(name, "text");
}

function refuse(name: string, what: string): never {
  throw invalid(`"${name}" must be ${what}`, name);
}

function invalid(reason: string, field?: string): CarillonError {
  return badRequest(`Cannot read this call: ${reason}`, field === undefined ? {} : { field });
}
