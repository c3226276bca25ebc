/** Parses a batch from JSON or CBOR: `{ "calls": [ … ] }`. Each call is parsed separately, so an invalid one fails alone. */
import { CarillonError } from "../../../core/errors.ts";
import type { CallOptions, Key } from "../../../services/api.ts";
import { checkDuration, parseDuration } from "../../../services/call/duration.ts";
import { parseOperandText } from "../../../services/machines/txn/numbers.ts";
import { fromBase64 } from "../../../services/memory/text.ts";
import { DecodeError } from "../../codec/bytes.ts";
import { CborReader } from "../../codec/cbor_reader.ts";
import { didYouMean } from "../../suggest.ts";
import { type Field, type Verb, verbs } from "./batch_verbs.ts";
import { checkedType } from "./content_type.ts";
import { isArray, isObject, type Span, spansOf, textAt } from "./json.ts";
import { objectOf, refuseField } from "./json_object.ts";
import { badRequest, quote } from "./problems.ts";
import type { Typed } from "./records.ts";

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
  /** The arguments of the method. The last one is `options`. */
  readonly args: readonly unknown[];
  readonly options: { -readonly [Name in keyof CallOptions]: CallOptions[Name] };
}

type Fields = Readonly<Record<string, unknown>>;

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

const encoder = new TextEncoder();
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
    const fields: Record<string, unknown> = Object.create(null);
    let call: unknown = isObject(json, part) ? fields : null;
    for (const field of call === null ? [] : spansOf(json, part)) {
      const { key, from, to } = field;
      if (key in fields) call = new Invalid(`the field ${quote(key)} is given twice`);
      fields[key] = key === "json" || key === "by"
        ? new RawJson(json.subarray(from, to))
        : fieldAt(json, field);
    }
    calls.push(call);
  }
  return calls;
}

/** Text, a short value, or a list of texts. No field accepts anything else, and parsing it could take long. */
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
    throw badRequest(error.message.replace("Cannot decode", "Cannot read the body"));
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
export function parseCall(fields: unknown, timeoutMsMax: number): BatchCall {
  if (fields instanceof Invalid) throw invalid(fields.reason);
  if (!isMap(fields)) throw invalid("it is not an object");
  const named = namingField(fields);
  const verb = verbOfField.get(named)!;
  const { parameters, scope } = verb.operation;
  const options: Record<string, unknown> = {};
  const args = new Array<unknown>(parameters.length + 1);
  args[parameters.length] = options;
  let log = "";
  for (const name in fields) {
    if (name === named) {
      if (scope === "log") log = textOf(name, fields[name]);
      else args[0] = verb.hasKey ? keyOf(verb, name, fields[name]) : groupsOf(name, fields[name]);
      continue;
    }
    const field = verb.fields.get(name) ?? refuseUnknown(verb, name);
    if (field.fills === "value") continue;
    const value = parseField(field, fields[name], timeoutMsMax);
    if (field.at === -1) options[field.fills] = value;
    else args[field.at] = value;
  }
  if (verb.valueAt !== -1) args[verb.valueAt] = valueOf(fields);
  for (const { at } of verb.required) {
    if (args[at] !== undefined && args[at] !== "") continue;
    throw invalid(`"${verb.name}" needs ${verb.required.map(({ name }) => `"${name}"`).join(" and ")}`);
  }
  return { verb, log, args, options };
}

function namingField(fields: Fields): string {
  for (const name in fields) if (verbOfField.has(name)) return name;
  const all = verbs.map(({ name }) => name);
  const guess = didYouMean(Object.keys(fields)[0]?.slice(0, 64) ?? "", all);
  throw invalid(`it needs one of the fields ${all.join(", ")}${guess}`);
}

function keyOf(verb: Verb, name: string, value: unknown): Key {
  if (name !== verb.name) return fromBase64(textOf(name, value)) ?? refuse(name, "base64url");
  return value instanceof Uint8Array ? value : textOf(name, value);
}

function groupsOf(name: string, value: unknown): readonly string[] {
  const isList = Array.isArray(value) && value.every((group) => typeof group === "string");
  return isList ? value : refuse(name, "a list of group names");
}

function refuseUnknown(verb: Verb, name: string): never {
  const known = [...verb.fields.keys()];
  const guess = didYouMean(name.slice(0, 64), known);
  throw invalid(`with "${verb.name}" it may have ${known.join(", ")}, but not ${quote(name)}${guess}`, name);
}

function parseField({ name }: Field, value: unknown, timeoutMsMax: number): unknown {
  switch (name) {
    case "ifVersion":
      return value === null ? null : textOf(name, value);
    case "strict":
      return typeof value === "boolean" ? value : refuse(name, "true or false");
    case "timeout":
      return checkDuration(durationOf(name, value), name, { minMs: 1, maxMs: timeoutMsMax });
    case "ttl":
      return durationOf(name, value);
    case "delay":
      return Math.round(durationOf(name, value));
    case "expect":
    case "generation":
      return Number.isSafeInteger(value) && value as number >= 0
        ? value
        : refuse(name, "a whole number from 0");
    case "by":
      if (value instanceof RawJson) return parseOperandText(decoder.decode(value.bytes));
      return typeof value === "number" ? value : refuse(name, "a number");
    default:
      return textOf(name, value);
  }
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
    return { bytes: encoder.encode(textOf("text", text)), type: given ?? "text/plain;charset=utf-8" };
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
