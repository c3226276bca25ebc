/** Turns entries, records and messages that come over HTTP into the objects of the embedded API. */
import { CarillonError } from "../../core/errors.ts";
import type {
  Change,
  Delivered,
  Entry,
  Incremented,
  LogDeleted,
  LogRecord,
  Value,
} from "../../services/api.ts";
import { parseValue, Reading } from "../../services/call/arguments/values.ts";
import { widestServiceLimits } from "../../services/limits.ts";
import { binaryBytes } from "../../services/memory/bytes.ts";
import type { Content } from "../../services/memory/content.ts";
import { fromBase64, textBinary, toBase64, utf8OrNull } from "../../services/memory/text.ts";
import { decodeCbor, encodeCbor } from "../codec/cbor.ts";
import { CborReader } from "../codec/cbor_reader.ts";
import { cborPageItems } from "../codec/cbor_response.ts";
import { mediaType } from "../formats/media_type.ts";
import type { FullAnswer } from "./call.ts";

/** A JSON object from a node. Its fields have to be checked before they are used. */
export type Document = Readonly<Record<string, unknown>>;

const cbor = { encodeCbor, decodeCbor };
const utf8 = new TextEncoder();

/** The bytes and type of a value. Throws the same errors as the embedded API, before anything is sent. */
export function contentOf(value: Value): Content {
  return parseValue(value, cbor, widestServiceLimits);
}

export function typeHeader({ type }: Content): Record<string, string> {
  return type === "" ? {} : { "content-type": type };
}

/** Adds a value to an item of a batch. Its type becomes what a node makes of the header `Content-Type`. */
export function withContent(
  item: Record<string, unknown>,
  { type, bytes }: Content,
): Record<string, unknown> {
  item.bytes = bytes;
  if (type !== "" && mediaType(type) !== "application/x-www-form-urlencoded") item.type = type.trim();
  return item;
}

/** Builds an entry from a response's body and headers. */
export function entryOf(
  key: string,
  keyBytes: Uint8Array,
  version: string,
  content: Content,
  expiresAtMs?: number,
): Entry {
  return new RemoteEntry(key, keyBytes, version, content, expiresAtMs);
}

export function entryOfDocument(document: Document): Entry {
  const { key, keyBytes } = keyIn(document);
  const content = contentOfDocument(document);
  return new RemoteEntry(key, keyBytes, textOf(document, "version"), content, expiryIn(document));
}

export function changeOf(kind: Change["kind"], document: Document): Change {
  const more: { more?: true; skipped?: true } = document.more === true ? { more: true } : {};
  if (document.skipped === true) more.skipped = true;
  if (kind === "put") return { kind, entry: entryOfDocument(document), ...more };
  const position = textOf(document, "position");
  return kind === "caught-up" ? { kind, position } : { kind, ...keyIn(document), position, ...more };
}

/** Returns when the entry expires, or undefined if it has no TTL. */
export function expiryIn(document: Document): number | undefined {
  return document.expiresAtMs === undefined ? undefined : numberOf(document, "expiresAtMs");
}

/** The result of an increment. */
export function countedIn(document: Document): Pick<Incremented, "value" | "expiresAtMs"> {
  return { value: numberOf(document, "value"), ...maybeNumber(document, "expiresAtMs") };
}

export function keyIn(document: Document): Pick<Entry, "key" | "keyBytes"> {
  const key = textOf(document, "key");
  const key64 = document.key64;
  // For short text, `TextEncoder` is several times slower.
  return { key, keyBytes: typeof key64 === "string" ? bytesOf64(key64) : binaryBytes(textBinary(key)) };
}

export function recordOf(document: Document): LogRecord {
  return new RemoteRecord(
    numberOf(document, "offset"),
    textOf(document, "position"),
    contentOfDocument(document),
    document.appendedAtMs === undefined ? undefined : numberOf(document, "appendedAtMs"),
  );
}

export function messageOf(document: Document): { readonly kind: "message" } & Delivered {
  return new RemoteMessage(
    textOf(document, "position"),
    textsOf(document, "groups"),
    contentOfDocument(document),
  );
}

/**
 * Encodes a record of a batch. An untyped record is sent as base64, because `text` implies text/plain. So is text
 * whose escapes would make the request too large.
 */
export function documentOf({ type, bytes }: Content): Document {
  let text = type === "" ? null : utf8OrNull(bytes);
  if (text !== null && JSON.stringify(text).length - text.length > 64 + bytes.byteLength / 3) text = null;
  return { ...(type === "" ? {} : { type }), ...(text === null ? { base64: toBase64(bytes) } : { text }) };
}

export function textOf(document: Document, name: string): string {
  const value = document[name];
  return typeof value === "string" ? value : malformed(`"${name}" is not a string`);
}

export function numberOf(document: Document, name: string): number {
  const value = document[name];
  return typeof value === "number" ? value : malformed(`"${name}" is not a number`);
}

export function textsOf(document: Document, name: string): readonly string[] {
  const value = document[name];
  return Array.isArray(value) && value.every((item) => typeof item === "string")
    ? value
    : malformed(`"${name}" is not a list of strings`);
}

export function documentsOf(document: Document, name: string): readonly Document[] {
  const value = document[name];
  return Array.isArray(value) ? value.map((item) => asDocument(item)) : malformed(`"${name}" is not a list`);
}

export function asDocument(value: unknown): Document {
  return typeof value === "object" && value !== null && !Array.isArray(value)
    ? value as Document
    : malformed("it is not a JSON object");
}

export function parseDocument(text: string): Document {
  try {
    return asDocument(JSON.parse(text));
  } catch (error) {
    if (error instanceof CarillonError) throw error;
    malformed("it is not JSON");
  }
}

/** The type to accept for a page. JSON would need base64 for binary values, but a page in CBOR has fewer items at most. */
export function pageType({ limit = 0 }: { readonly limit?: number | undefined }): string {
  return limit <= cborPageItems ? "application/cbor" : "application/json";
}

export function documentIn(reply: FullAnswer): Document {
  if (reply.header("content-type") !== "application/cbor") {
    return parseDocument(new TextDecoder().decode(reply.bytes));
  }
  let document: unknown;
  try {
    document = new CborReader(reply.bytes).next();
  } catch {
    malformed("it is not CBOR");
  }
  return asDocument(document);
}

/** A response with a JSON or CBOR body, as the result that the same call has in a batch. */
export function resultIn(reply: FullAnswer): Document {
  return { ...headIn(reply), ...documentIn(reply) };
}

/** The fields of a result that the status and the headers give. */
export function headIn(reply: FullAnswer): Document {
  return {
    ok: reply.status !== 412,
    created: reply.status === 201,
    position: reply.header("carillon-position"),
    replayed: reply.header("idempotent-replayed") === "true" || undefined,
  };
}

/** `replayed: true` for the result of a write, if the node had applied it before. */
export function replayedOf(result: Document): { readonly replayed?: true } {
  return result.replayed === true ? { replayed: true } : {};
}

/** For a field that may be absent. */
export function maybeNumber<Name extends string>(
  document: Document,
  name: Name,
): { readonly [name in Name]?: number } {
  return document[name] === undefined ? {} : { [name]: numberOf(document, name) } as Record<Name, number>;
}

/** Throws for a response that a node would not send. */
export function malformed(why: string): never {
  throw new CarillonError("internal", `Cannot use the response: ${why}; is this the URL of a Carillon node?`);
}

export function contentOfDocument(document: Document): Content {
  const type = typeof document.type === "string" ? document.type : "";
  // A view would keep the whole response in memory.
  if (document.bytes instanceof Uint8Array) return { type, bytes: document.bytes.slice() };
  if (typeof document.text === "string") return { type, bytes: utf8.encode(document.text) };
  if (typeof document.base64 === "string") return { type, bytes: bytesOf64(document.base64) };
  // A scan with `keysOnly` has no values.
  return { type, bytes: new Uint8Array(0) };
}

function bytesOf64(text: string): Uint8Array {
  return fromBase64(text) ?? malformed("it has malformed base64");
}

class RemoteEntry extends Reading implements Entry {
  readonly key: string;
  readonly keyBytes: Uint8Array;
  readonly version: string;
  readonly expiresAtMs?: number;

  constructor(
    key: string,
    keyBytes: Uint8Array,
    version: string,
    content: Content,
    expiresAtMs: number | undefined,
  ) {
    super(content, cbor);
    this.key = key;
    this.keyBytes = keyBytes;
    this.version = version;
    if (expiresAtMs !== undefined) this.expiresAtMs = expiresAtMs;
  }
}

class RemoteRecord extends Reading implements LogRecord {
  readonly offset: number;
  readonly position: string;
  declare readonly appendedAtMs?: number;

  constructor(offset: number, position: string, content: Content, appendedAtMs: number | undefined) {
    super(content, cbor);
    this.offset = offset;
    this.position = position;
    if (appendedAtMs !== undefined) this.appendedAtMs = appendedAtMs;
  }
}

class RemoteMessage extends Reading implements Delivered {
  readonly kind = "message" as const;
  readonly position: string;
  readonly groups: readonly string[];

  constructor(position: string, groups: readonly string[], content: Content) {
    super(content, cbor);
    this.position = position;
    this.groups = groups;
  }
}

/** The deletion of a log, a consumer or a schedule. */
export function deletedOf(result: Document): LogDeleted {
  return { existed: result.existed === true, position: textOf(result, "position"), ...replayedOf(result) };
}
