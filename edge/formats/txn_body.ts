/**
 * Parses a transaction from JSON or CBOR: `{ "checks": [ … ], "ops": [ … ] }`. Errors name the invalid check or
 * operation, and the fields that it accepts.
 */
import { CarillonError } from "../../core/errors.ts";
import { extended } from "../../core/reasons.ts";
import type { CheckOptions, JobOptions, JobTxn, Key, KeyBounds, Txn, TxnResult } from "../../services/api.ts";
import { parseDuration, refuseMonths } from "../../services/call/arguments/duration.ts";
import { encodeText } from "../../services/call/arguments/values.ts";
import { parseOperandText } from "../../services/machines/txn/numbers.ts";
import { fromBase64 } from "../../services/memory/text.ts";
import { decodeCbor } from "../codec/cbor.ts";
import { didYouMean } from "../util/suggest.ts";
import { checkedType } from "./content_type.ts";
import { dueAtOf } from "./due_at.ts";
import { isArray, isObject, type Span, spansOf, textAt } from "./json.ts";
import { objectOf, refuseField } from "./json_object.ts";
import { badRequest, quote } from "./problems.ts";
import type { Typed } from "./records.ts";

/** Adds all steps to a transaction. Throws `bad-request`, and the transaction's own errors. */
export type TxnSteps = (txn: Txn) => void;

export type ParsedTxn = TxnSteps & {
  /** It returns entries, and changes something as well. */
  readonly readsAndWrites: boolean;
  /** Whether the check with this number compares a value. */
  readonly checksValue: (check: number) => boolean;
};

export function describeFailure(
  { check, version, job }: (TxnResult & { readonly ok: false })["failed"][number],
): string {
  if (job !== undefined) return `job ${job} is finished, or its lease has ended`;
  return `check ${check} found ${version === null ? "no entry" : `version ${version}`}`;
}

/** What to add to the error if a check of a value has failed at a key that may still have this value. */
export function valueCheckAdvice(
  { failed }: TxnResult & { readonly ok: false },
  { checksValue }: TxnSteps & Partial<ParsedTxn>,
): string {
  return failed.some(({ check, version }) => version !== null && checksValue?.(check))
    ? "; a check of a value also fails if the same value is written during the commit, so read the key, and retry if it matches"
    : "";
}

export function txnOfJson(body: Uint8Array): ParsedTxn {
  let object: ReturnType<typeof objectOf>;
  try {
    object = objectOf(body, ["checks", "ops"]);
  } catch (error) {
    if (!(error instanceof CarillonError)) throw error;
    throw badRequest(`${error.message} (example: {"ops":[${verbs["put"]!.example}]})`, error.facts);
  }
  return stepsOf(itemsIn(object, "checks", "check"), itemsIn(object, "ops", "operation"));
}

/** The body of a request for a snapshot, whose ranges are those of a transaction. */
export function snapshotOfJson(body: Uint8Array): Readonly<Record<"ranges" | "optional", KeyBounds[]>> {
  const object = objectOf(body, ["ranges", "optional"]);
  const boundsIn = (field: string, what: string): KeyBounds[] =>
    itemsIn(object, field, what).map((item) => item.bounds());
  return { ranges: boundsIn("ranges", "item"), optional: boundsIn("optional", "optional item") };
}

function itemsIn(object: ReturnType<typeof objectOf>, field: string, what: string): Item[] {
  const part = object.part(field);
  if (part === undefined) return [];
  if (!isArray(object.json, part)) return refuseField(field, "a list");
  return Array.from(
    spansOf(object.json, part),
    (one, index) => jsonItem(object.json, one, `${what} ${index}`, ranges),
  );
}

export function txnOfCbor(body: Uint8Array): ParsedTxn {
  let document: unknown;
  try {
    document = decodeCbor(body);
  } catch (error) {
    throw badRequest(`Cannot read the body: ${(error as Error).message}`);
  }
  return txnOfMap(document);
}

/** From decoded CBOR. */
export function txnOfMap(document: unknown): ParsedTxn {
  if (!isPlain(document)) throw badRequest("Cannot read the body: it is not a map");
  const unknown = Object.keys(document).find((name) => name !== "checks" && name !== "ops");
  if (unknown !== undefined) {
    throw badRequest(`Cannot use field ${quote(unknown)} of the body: expected one of checks, ops`);
  }
  const listOf = (field: string, what: string): Item[] => {
    const list = document[field] ?? [];
    if (!Array.isArray(list)) return refuseField(field, "a list");
    return list.map((one: unknown, index) => {
      if (!isPlain(one)) throw badRequest(`Cannot read ${what} ${index}: it is not a map`);
      return new Item(`${what} ${index}`, one, cborValue);
    });
  };
  return stepsOf(listOf("checks", "check"), listOf("ops", "operation"));
}

function stepsOf(checks: readonly Item[], operations: readonly Item[]): ParsedTxn {
  const reads = operations.filter(({ names }) => names.some((name) => readFields.includes(name))).length;
  const addTo: TxnSteps = (txn) => {
    for (const check of checks) check.addTo(txn, addCheck, checkLike);
    for (const operation of operations) operation.addTo(txn, addOperation, operationLike);
  };
  return Object.assign(addTo, {
    readsAndWrites: reads > 0 && reads < operations.length,
    checksValue: (check: number) => checks[check]?.has("range") === false && !checks[check].has("version"),
  });
}

const readFields: readonly string[] = ["get", "get64", "list", "list64"];

/** A value has exactly one of these fields. */
const jsonValue: readonly string[] = ["json", "text", "base64"];
const cborValue: readonly string[] = ["text", "bytes"];

interface Verb {
  /** The fields in addition to the key and those of a value. */
  readonly fields: readonly string[];
  readonly hasValue?: true;
  readonly example: string;
  readonly add: (txn: Txn, key: Key, item: Item) => void;
}

const verbs: Readonly<Record<string, Verb>> = {
  put: {
    example: '{"put":"KEY","text":"VALUE"}',
    fields: ["ttl", "keepTtl"],
    hasValue: true,
    add: (txn, key, item) => txn.put(key, item.value(), { ...item.ttl(), keepTtl: item.flag("keepTtl") }),
  },
  delete: {
    example: '{"delete":"KEY"}',
    fields: [],
    add: (txn, key) => txn.delete(key),
  },
  deleteRange: {
    example: '{"deleteRange":{"prefix":"PREFIX/"}}',
    fields: [],
    add: (txn, _, item) => txn.deleteRange(item.range("deleteRange", ["everything"])),
  },
  add: {
    example: '{"add":"PREFIX","text":"VALUE"}',
    fields: ["ttl", "suffix", "suffix64"],
    hasValue: true,
    add: (txn, prefix, item) => txn.add(prefix, item.value(), { ...item.ttl(), ...item.keys(["suffix"]) }),
  },
  sum: {
    example: '{"sum":"KEY","by":1}',
    fields: ["by", "ttl"],
    add: (txn, key, item) => txn.sum(key, item.has("by") ? item.operand("by") : 1, item.ttl()),
  },
  min: {
    example: '{"min":"KEY","value":1}',
    fields: ["value"],
    add: (txn, key, item) => txn.min(key, item.operand("value")),
  },
  max: {
    example: '{"max":"KEY","value":1}',
    fields: ["value"],
    add: (txn, key, item) => txn.max(key, item.operand("value")),
  },
  append: {
    example: '{"append":"LOG","text":"VALUE"}',
    fields: ["delay", "dueAt", "id"],
    hasValue: true,
    add: (txn, log, item) => txn.append(log as string, item.value(), jobOptionsOf(item)),
  },
  cancel: {
    example: '{"cancel":"LOG","id":"ID"}',
    fields: ["id"],
    add: (txn, _, item) => (txn as JobTxn).cancel(item.text("cancel"), item.text("id")),
  },
  multicast: {
    example: '{"multicast":["GROUP"],"text":"VALUE"}',
    fields: [],
    hasValue: true,
    add: (txn, _, item) => txn.multicast(item.texts("multicast"), item.value()),
  },
  get: {
    example: '{"get":"KEY"}',
    fields: [],
    add: (txn, key) => txn.get(key),
  },
  list: {
    example: '{"list":"PREFIX","limit":10}',
    fields: ["limit"],
    add: (txn, prefix, item) => txn.list(prefix, item.number("limit")),
  },
};

/** By the field that names an operation. */
const verbOfField: ReadonlyMap<string, string> = new Map(
  Object.keys(verbs).flatMap((verb) =>
    (["append", "cancel", "multicast"].includes(verb) ? [verb] : [verb, `${verb}64`]).map((
      name,
    ) => [name, verb])
  ),
);

function addOperation(txn: Txn, item: Item): void {
  if (item.has("done")) {
    throw new ItemError(
      `Cannot read ${item.what}: "done" can fail the transaction, so it belongs in "checks"`,
    );
  }
  const named = item.names.filter((name) => verbOfField.has(name));
  const verb = verbOfField.get(named[0] ?? "");
  if (verb === undefined || named.some((name) => verbOfField.get(name) !== verb)) {
    const all = Object.keys(verbs);
    const guess = verb === undefined
      ? item.names.map((name) => didYouMean(name.slice(0, 64), all)).join("")
      : "";
    throw new ItemError(`Cannot read ${item.what}: it needs exactly one of ${all.join(", ")}${guess}`);
  }
  const { fields, hasValue, add } = verbs[verb]!;
  item.refuseOthers(verb, fields, hasValue);
  add(txn, verb === "deleteRange" || verb === "multicast" ? "" : item.key(verb), item);
}

/** A check has the version of its key, or a value; or a range and a position; or a job. */
function addCheck(txn: Txn, item: Item): void {
  if (item.has("done")) {
    item.refuseOthers("done", ["log", "consumer"]);
    return void (txn as JobTxn).done({
      id: item.text("done"),
      log: item.text("log"),
      consumer: item.text("consumer"),
    });
  }
  if (item.has("range")) {
    item.refuseOthers("range", ["since", "unrenewedSince"]);
    const since = item.get("since");
    if (typeof since !== "string") {
      throw new ItemError(`Cannot read ${item.what}: "since" must be a position`);
    }
    return void txn.checkRange(item.range("range"), since, checkOptionsOf(item));
  }
  item.refuseOthers("key", item.has("version") ? ["version", "unrenewedSince"] : ["version"], true);
  const key = item.key("key");
  const hasValue = item.valueFields.some((field) => item.has(field));
  if (hasValue === item.has("version")) {
    const trouble = hasValue ? "it has both a version and a value" : 'it needs a "version" or a value';
    throw new ItemError(`Cannot read ${item.what}: ${trouble}`);
  }
  if (hasValue) return void txn.checkValue(key, item.value());
  const version = item.get("version");
  if (version !== null && typeof version !== "string") {
    throw new ItemError(
      `Cannot read ${item.what}: "version" must be text, or null if there must be no entry`,
    );
  }
  txn.check(key, version, checkOptionsOf(item));
}

/** A valid operation of the kind that the item names in a field, or as in `{"op":"delete"}`. */
function operationLike(item: Item): string {
  const words = [...item.names, ...item.names.map((name) => item.get(name))];
  const verb = words.map((word) => verbOfField.get(word as string)).find((one) => one !== undefined);
  return verbs[verb ?? "put"]!.example;
}

function checkLike(item: Item): string {
  if (item.has("done")) return '{"done":"ID","log":"LOG","consumer":"NAME"}';
  return item.has("range")
    ? '{"range":{"prefix":"PREFIX"},"since":"POSITION"}'
    : '{"key":"KEY","version":null}';
}

function jobOptionsOf(item: Item): JobOptions {
  const dueAt = item.get("dueAt");
  return {
    ...item.has("delay") && { delayMs: item.duration("delay")! },
    ...item.has("dueAt") && { dueAt: dueAtOf(dueAt instanceof JsonNumber ? Number(dueAt.text) : dueAt) },
    ...item.has("id") && { id: item.text("id") },
  };
}

function checkOptionsOf(item: Item): CheckOptions | undefined {
  if (!item.has("unrenewedSince")) return undefined;
  const unrenewedSince = item.get("unrenewedSince");
  if (typeof unrenewedSince === "string") return { unrenewedSince };
  throw new ItemError(`Cannot read ${item.what}: "unrenewedSince" must be a position`);
}

/** An error that already names its item. */
class ItemError extends CarillonError {
  constructor(message: string, facts: Readonly<Record<string, unknown>> = {}) {
    super("bad-request", message, { facts });
  }
}

/** A check or an operation, as it was sent. */
class Item {
  /** Its name in messages: the kind and the number. */
  readonly what: string;
  readonly valueFields: readonly string[];
  readonly names: readonly string[];
  readonly #fields: Readonly<Record<string, unknown>>;

  constructor(what: string, fields: Readonly<Record<string, unknown>>, valueFields: readonly string[]) {
    this.what = what;
    this.names = Object.keys(fields);
    this.#fields = fields;
    this.valueFields = valueFields;
  }

  has(name: string): boolean {
    return this.names.includes(name);
  }

  get(name: string): unknown {
    return this.#fields[name];
  }

  /** Adds the item's name to the transaction's own errors, and an example to those about the item's form. */
  addTo(txn: Txn, add: (txn: Txn, item: Item) => void, exampleOf: (item: Item) => string): void {
    try {
      add(txn, this);
    } catch (error) {
      if (!(error instanceof CarillonError)) throw error;
      if (!(error instanceof ItemError)) throw extended(error, { remark: `; this is ${this.what}` });
      throw new ItemError(`${error.message} (example: ${exampleOf(this)})`, error.facts);
    }
  }

  /** `name`: the field of the key, which may also be given as base64url in `name64`. */
  refuseOthers(name: string, fields: readonly string[], hasValue = false): void {
    const unknown = this.names.find((field) =>
      field !== name && !(hasValue && (field === "type" || this.valueFields.includes(field))) &&
      !fields.includes(field) && field !== `${name}64`
    );
    if (unknown === undefined) return;
    const values = hasValue ? [...this.valueFields, "type"] : [];
    const known = name === "key" ? [...fields, ...values] : [...values, ...fields];
    const taken = known.length === 0 ? "nothing else" : known.map((field) => `"${field}"`).join(", ");
    throw new ItemError(
      `Cannot use field ${quote(unknown)} of ${this.what}: with "${name}" it may have ${taken}${
        didYouMean(unknown.slice(0, 64), known)
      }`,
      { field: unknown },
    );
  }

  key(name: string): Key {
    const text = this.get(name);
    const encoded = this.names.some((field) => field.endsWith("64")) ? this.get(`${name}64`) : undefined;
    if (text !== undefined && encoded !== undefined) {
      throw new ItemError(`Cannot read ${this.what}: it has both "${name}" and "${name}64"`);
    }
    if (typeof text === "string" || text instanceof Uint8Array && name !== "append") return text;
    const bytes = typeof encoded === "string" ? fromBase64(encoded) : null;
    if (bytes !== null) return bytes;
    const form = encoded === undefined ? `"${name}" must be text` : `"${name}64" must be base64url`;
    throw new ItemError(`Cannot read ${this.what}: ${form}`);
  }

  /** Those of these keys that are given. */
  keys<Name extends string>(names: readonly Name[]): { readonly [name in Name]?: Key } {
    const given = names.filter((name) => this.has(name) || this.has(`${name}64`));
    return Object.fromEntries(given.map((name) => [name, this.key(name)])) as { [name in Name]?: Key };
  }

  /** An object with bounds, or with one of `flags` set to true. */
  range(name: string, flags: readonly string[] = []): KeyBounds {
    const given = this.get(name);
    if (!isPlain(given) || given instanceof JsonNumber) {
      return this.#refuse(name, 'a range such as {"prefix":"a/"}');
    }
    return (given instanceof Item ? given : new Item(this.what, given, [])).bounds(flags);
  }

  /** This item as a range. */
  bounds(flags: readonly string[] = []): KeyBounds {
    const bounds = ["prefix", "start", "end"] as const;
    const flag = flags.find((flag) => this.get(flag) === true);
    const known = flag === undefined ? bounds.flatMap((bound) => [bound, `${bound}64`]) : [flag];
    const unknown = this.names.find((field) => !known.includes(field));
    if (unknown === undefined) return flag === undefined ? this.keys(bounds) : { [flag]: true };
    throw new ItemError(
      `Cannot use field ${quote(unknown)} in the range of ${this.what}: it may have ${known.join(", ")}`,
      { field: unknown },
    );
  }

  number(name: string): number | undefined {
    const value = this.get(name);
    if (value === undefined && !this.has(name)) return undefined;
    if (value instanceof JsonNumber) return Number(value.text);
    return typeof value === "number" ? value : this.#refuse(name, "a number");
  }

  text(name: string): string {
    const value = this.get(name);
    return typeof value === "string" ? value : this.#refuse(name, "text");
  }

  texts(name: string): string[] {
    const value = this.get(name);
    return Array.isArray(value) && value.every((one) => typeof one === "string")
      ? value
      : this.#refuse(name, "a list of names");
  }

  flag(name: string): boolean {
    const value = this.has(name) ? this.get(name) : false;
    return typeof value === "boolean" ? value : this.#refuse(name, "true or false");
  }

  /** Milliseconds, from a number of seconds or a text such as "10m". */
  duration(name: string): number | undefined {
    const value = this.get(name);
    if (value === undefined && !this.has(name)) return undefined;
    if (typeof value === "number" || value instanceof JsonNumber) return this.number(name)! * 1_000;
    refuseMonths(value, name);
    return (typeof value === "string" ? parseDuration(value) : null) ??
      this.#refuse(name, 'a number of seconds, or a duration such as "10m"');
  }

  /** A required number that must not be rounded. */
  operand(name: string): number {
    const value = this.get(name);
    if (value instanceof JsonNumber) return parseOperandText(value.text);
    return this.number(name) ?? this.#refuse(name, "a number");
  }

  ttl(): { readonly ttlMs?: number } {
    const ttlMs = this.duration("ttl");
    return ttlMs === undefined ? {} : { ttlMs };
  }

  value(): Typed {
    const given = this.names.filter((field) => this.valueFields.includes(field));
    const form = given[0];
    if (form === undefined || given.length > 1) {
      const forms = this.valueFields.map((field) => `"${field}"`).join(", ");
      throw new ItemError(`Cannot read ${this.what}: it needs exactly one of ${forms}`);
    }
    const value = this.get(form);
    const type = this.has("type") ? this.get("type") : defaultTypes[form];
    if (typeof type !== "string") return this.#refuse("type", "text");
    if (value instanceof Uint8Array) return { bytes: value, type: checkedType(type) };
    if (typeof value !== "string") return this.#refuse(form, form === "bytes" ? "a byte string" : "text");
    const bytes = form === "base64" ? fromBase64(value) : encodeText(value);
    return bytes === null ? this.#refuse(form, "base64") : { bytes, type: checkedType(type) };
  }

  #refuse(name: string, what: string): never {
    throw new ItemError(`Cannot read ${this.what}: "${name}" must be ${what}`, { field: name });
  }
}

const defaultTypes: Readonly<Record<string, string>> = {
  json: "application/json",
  text: "text/plain;charset=utf-8",
  base64: "",
  bytes: "",
};

const ranges: readonly string[] = ["range", "deleteRange"];

/** `nested`: the fields that may hold an object. */
function jsonItem(json: Uint8Array, part: Span, what: string, nested: readonly string[] = []): Item {
  if (!isObject(json, part)) throw badRequest(`Cannot read ${what}: not a JSON object`);
  const fields: Record<string, unknown> = Object.create(null);
  for (const field of spansOf(json, part)) {
    const { key, from, to } = field;
    if (key in fields) throw badRequest(`Cannot use field ${quote(key)} of ${what}: it is given twice`);
    if (nested.includes(key) && isObject(json, field)) fields[key] = jsonItem(json, field, what);
    else if (key === "multicast" && isArray(json, field)) {
      fields[key] = Array.from(spansOf(json, field), (one) => textAt(json, one));
    } // Stored as it was sent, so numbers keep all digits.
    else fields[key] = key === "json" ? json.subarray(from, to) : scalarAt(json, field);
  }
  return new Item(what, fields, jsonValue);
}

/** A number with all the digits that were sent. */
class JsonNumber {
  readonly text: string;

  constructor(text: string) {
    this.text = text;
  }
}

/** Text, a number, a boolean or null. Any other value is undefined, since only the field `json` accepts it. */
function scalarAt(json: Uint8Array, part: Span): unknown {
  const text = textAt(json, part);
  // No valid number is longer.
  if (text !== null || part.to - part.from > 64) return text ?? undefined;
  const word = String.fromCharCode(...json.subarray(part.from, part.to));
  if (word === "true" || word === "false") return word === "true";
  return word === "null" ? null : /^[-0-9]/.test(word) ? new JsonNumber(word) : undefined;
}

function isPlain(value: unknown): value is Readonly<Record<string, unknown>> {
  return typeof value === "object" && value !== null && !Array.isArray(value) &&
    !(value instanceof Uint8Array);
}
