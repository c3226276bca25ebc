/** The key-value store over HTTP. Calls on one key can share a batch; most others are one request. */
import type {
  Added,
  CallOptions,
  Counted,
  CountOptions,
  DeletedRange,
  DeleteResult,
  Entry,
  Incremented,
  Key,
  Kv,
  KvReadOptions,
  LastingOptions,
  Lock,
  LockOptions,
  Page,
  RangeDeleted,
  Refused,
  RenewResult,
  ScanOptions,
  Value,
  Version,
  Watch,
  WatchOptions,
  WatchRange,
  WriteOptions,
  WriteResult,
} from "../../services/api.ts";
import { formatPosition } from "../../core/position.ts";
import { binaryBytes, binaryString } from "../../services/memory/bytes.ts";
import { parseAfter } from "../../services/call/parse.ts";
import { carrying, effectsOf } from "../../services/call/effects.ts";
import { requiredVersion } from "../../services/kv/condition.ts";
import { parseBound, parseErased, parseKey, parseRange } from "../../services/machines/keys.ts";
import { getMany } from "../../services/kv/get_many.ts";
import type { Content } from "../../services/memory/content.ts";
import { takeLock } from "../../services/kv/lock.ts";
import { binaryText, toBase64Url } from "../../services/memory/text.ts";
import { refuseIdempotencyKey, whyNotDeleteNothing } from "../../services/call/idempotency.ts";
import { InvokedKv, kvOperations } from "../../services/operations/kv.ts";
import { type Operation, Runner } from "../../services/operations/operation.ts";
import { defaultServiceLimits } from "../../services/limits.ts";
import { randomId } from "../timer.ts";
import { parseOperand } from "../../services/machines/txn/numbers.ts";
import { batchItem } from "./batch_item.ts";
import { foundEntry, replayedIn, replayedOf, writeOf } from "./idempotency.ts";
import { expiryOf, ttlHeader, withTtl } from "./ttl.ts";
import { remoteWatch } from "./watch.ts";
import {
  asDocument,
  contentOf,
  contentOfDocument,
  countedIn,
  type Document,
  documentsOf,
  entryOf,
  entryOfDocument,
  expiryIn,
  keyIn,
  malformed,
  numberOf,
  parseDocument,
  textOf,
  typeHeader,
  withContent,
} from "./items.ts";
import { laneOf } from "./lanes.ts";
import { inWorkerd } from "./platform.ts";
import type { FullAnswer, Transport } from "./transport.ts";

const { keyBytesMax } = defaultServiceLimits;

export function clientKv(transport: Transport): Kv {
  return new InvokedKv(new Runner(new RemoteKv(transport)));
}

class RemoteKv implements Kv {
  readonly #transport: Transport;
  /** The store that locks use. */
  #contenders: Kv | undefined;

  constructor(transport: Transport) {
    this.#transport = transport;
  }

  get(key: Key, options: KvReadOptions = {}): Promise<Entry | null> {
    return rejecting(() => this.#read(key, options, (entry) => entry));
  }

  getMany(keys: readonly Key[], options?: KvReadOptions): Promise<(Entry | null)[]> {
    return this.#transport.together(() => getMany(this, keys, options));
  }

  read(
    key: Key,
    options: KvReadOptions = {},
  ): Promise<{ readonly entry: Entry | null; readonly position: string }> {
    return rejecting(() => this.#read(key, options, (entry, position) => ({ entry, position })));
  }

  #read<T>(
    key: Key,
    options: KvReadOptions,
    resultOf: (entry: Entry | null, position: string) => T,
  ): Promise<T> {
    const binary = parseKey(key, keyBytesMax);
    const { consistency, after, at } = options;
    const item: Record<string, unknown> = { get: itemKey(key) };
    if (consistency !== undefined) item.consistency = consistency;
    if (consistency === "session" && after !== undefined) item.after = after;
    if (at !== undefined) item.at = at;
    const found = (version: string, { type, bytes }: Content, expiresAtMs: number | undefined): Entry => {
      // A node sends this type for a value that has none.
      const content = { type: type === "application/octet-stream" ? "" : type, bytes };
      return entryOf(binaryText(binary), binaryBytes(binary), version, content, expiresAtMs);
    };
    return this.#transport.run({
      item,
      bytes: binary.length,
      lane: laneOf(binary),
      writes: false,
      settings: callOf(options),
      fromResult(result) {
        const position = textOf(result, "position");
        if (result.entry === null) return resultOf(null, position);
        const entry = asDocument(result.entry);
        return resultOf(found(textOf(entry, "version"), contentOfDocument(entry), expiryIn(entry)), position);
      },
      request: () => ({ method: "GET", ...readRequest(pathOf(binary), item), expected: [404] }),
      fromReply(reply) {
        const position = positionOf(reply);
        if (reply.status === 404) {
          // A missing key is reported with a position. A 404 without one means an unknown route.
          if (documentIn(reply).position === undefined) malformed("there is no such route");
          return resultOf(null, position);
        }
        const content = { type: reply.header("content-type") ?? "", bytes: reply.bytes };
        return resultOf(found(versionOf(reply), content, expiryOf(reply).expiresAtMs), position);
      },
    });
  }

  put(key: Key, value: Value, options: WriteOptions & LastingOptions = {}): Promise<WriteResult> {
    return rejecting(() => this.#put("put", key, value, options ?? {}));
  }

  insert(key: Key, value: Value, options: LastingOptions = {}): Promise<WriteResult> {
    return rejecting(() => this.#put("insert", key, value, options ?? {}));
  }

  update(key: Key, value: Value, options: LastingOptions = {}): Promise<WriteResult> {
    return rejecting(() => this.#put("update", key, value, options ?? {}));
  }

  async add(prefix: Key, value: Value, options: LastingOptions = {}): Promise<Added> {
    const content = contentOf(value);
    const path = `/v1/add?${rangeQuery({ prefix }, ["prefix"])}`;
    const ttl = ttlHeader(options.ttlMs);
    const added = (document: Document): Added => ({
      ...keyIn(document),
      version: textOf(document, "version"),
      ...expiryField(document),
    });
    return await this.#transport.run({
      item: withTtl(withContent({ add: itemKey(prefix) }, content), ttl),
      bytes: path.length + content.bytes.byteLength,
      lane: laneOfRange({ prefix }),
      writes: true,
      settings: writeOf(options),
      fromResult: (result) => ({ ...added(result), ...replayedOf(result) }),
      request: () => ({
        method: "POST",
        path,
        headers: { ...typeHeader(content), ...ttl },
        body: content.bytes,
      }),
      fromReply: (reply) => ({ ...added(documentIn(reply)), ...replayedIn(reply) }),
    });
  }

  async increment(key: Key, by: number | bigint = 1, options: LastingOptions = {}): Promise<Incremented> {
    const binary = parseKey(key, keyBytesMax);
    const [target, operand, ttl] = [itemKey(key), parseOperand(by), ttlHeader(options.ttlMs)];
    const counted = (document: Document): Incremented => ({
      ...countedIn(document),
      version: textOf(document, "version"),
    });
    return await this.#transport.run({
      item: withTtl({ increment: target, by: operand }, ttl),
      bytes: binary.length,
      lane: laneOf(binary),
      writes: true,
      settings: writeOf(options),
      fromResult: (result) => ({ ...counted(result), ...replayedOf(result) }),
      request() {
        const query = rangeQuery({ key: target }, ["key"]);
        query.set("by", String(operand));
        return { method: "POST", path: `/v1/increment?${query}`, headers: ttl };
      },
      fromReply: (reply) => ({ ...counted(documentIn(reply)), ...replayedIn(reply) }),
    });
  }

  async renew(key: Key, version: Version, ttlMs: number, options: CallOptions = {}): Promise<RenewResult> {
    const binary = parseKey(key, keyBytesMax);
    // Without this, an undefined version would renew whatever entry the key has.
    parseAfter(version);
    const [target, ttl] = [itemKey(key), ttlHeader(ttlMs)];
    const renewed = (document: Document): RenewResult => ({
      ok: true,
      // Earlier releases do not send `renewed`.
      renewed: document.expiresAtMs !== undefined,
      position: textOf(document, "position"),
      ...expiryField(document),
    });
    return await this.#transport.run({
      item: withTtl({ renew: target, version }, ttl),
      bytes: binary.length,
      lane: laneOf(binary),
      writes: true,
      // A lock is lost if its renewal waits.
      isUrgent: true,
      settings: callOf(options),
      fromResult: (result) => result.ok === false ? refusedResult(result) : renewed(result),
      request: () => ({
        method: "POST",
        path: `/v1/renew?${rangeQuery({ key: target }, ["key"])}`,
        headers: { ...conditionOf(version), ...ttl, prefer: "return=representation" },
        expected: [412],
      }),
      fromReply: (reply) => reply.status === 412 ? failedCondition(reply) : renewed(documentIn(reply)),
    });
  }

  async deleteRange(range: DeletedRange, options: CallOptions = {}): Promise<RangeDeleted> {
    const { from, to } = parseErased(range, { keyBytesMax });
    const query = new URLSearchParams();
    if (from !== "") query.set("start64", toBase64Url(binaryBytes(from)));
    if (to !== null) query.set("end64", toBase64Url(binaryBytes(to)));
    if (query.size === 0) query.set("everything", "1");
    const path = `/v1/kv?${query}`;
    const document = documentIn(
      await this.#transport.call({ method: "DELETE", path, lane: laneOf(from), ...callOf(options) }),
    );
    return { deleted: numberOf(document, "deleted"), position: textOf(document, "position") };
  }

  async lock(name: string, options?: LockOptions): Promise<Lock> {
    // Contenders that use one store object wait for each other's signals.
    const kv = inWorkerd ? clientKv(this.#transport) : this.#contenders ??= clientKv(this.#transport);
    const { platform, activities } = this.#transport;
    return await takeLock(kv, platform.clock.after, name, options, () => randomId(platform), activities);
  }

  async delete(key: Key, options: WriteOptions = {}): Promise<DeleteResult> {
    const version = requiredVersion(options);
    if (version === null) return await this.#deleteNothing(key, options);
    // With "If-Match: *", the node returns 412 if there was no entry, which determines `existed`.
    const headers = version === undefined ? { "if-match": "*" } : conditionOf(version);
    const binary = parseKey(key, keyBytesMax);
    return await this.#transport.run<DeleteResult>({
      item: { delete: itemKey(key), ...version !== undefined && { ifVersion: version } },
      bytes: binary.length,
      lane: laneOf(binary),
      writes: true,
      settings: writeOf(options),
      fromResult(result) {
        if (result.ok === false) return refusedResult(result);
        const position = textOf(result, "position");
        return { ok: true, position, existed: result.existed === true, ...replayedOf(result) };
      },
      request: () => ({
        method: "DELETE",
        path: pathOf(binary),
        headers: { ...headers, prefer: "return=representation" },
        expected: [412],
      }),
      fromReply(reply) {
        if (reply.status !== 412) {
          return { ok: true, position: positionOf(reply), existed: true, ...replayedIn(reply) };
        }
        const refused = failedCondition(reply);
        if (refused.current !== null || version !== undefined) return refused;
        return { ok: true, position: refused.position, existed: false, ...replayedIn(reply) };
      },
    });
  }

  async scan(options: ScanOptions = {}): Promise<Page> {
    const query = rangeQuery(options, ["prefix", "start", "end"]);
    if (options.limit !== undefined) query.set("limit", String(options.limit));
    if (options.cursor !== undefined) query.set("cursor", options.cursor);
    if (options.reverse) query.set("reverse", "1");
    if (options.keysOnly) query.set("keys-only", "1");
    return await this.#readRange(kvOperations.scan, `/v1/kv?${query}`, options, (document) => ({
      entries: documentsOf(document, "entries").map(entryOfDocument),
      cursor: document.cursor === null ? null : textOf(document, "cursor"),
      position: textOf(document, "position"),
    }));
  }

  list(options: ScanOptions = {}): AsyncIterable<Entry> {
    return this.#transport.owned(this.#list(options));
  }

  async *#list(options: ScanOptions): AsyncGenerator<Entry> {
    let cursor = options.cursor ?? null;
    do {
      const page: Page = await this.scan(cursor === null ? options : { ...options, cursor });
      yield* page.entries;
      cursor = page.cursor;
    } while (cursor !== null);
  }

  async count(options: CountOptions = {}): Promise<Counted> {
    const query = rangeQuery(options, ["prefix", "start", "end"]);
    return await this.#readRange(kvOperations.count, `/v1/count?${query}`, options, (document) => ({
      count: numberOf(document, "count"),
      position: textOf(document, "position"),
    }));
  }

  #readRange<T>(
    operation: Pick<Operation, "verb">,
    path: string,
    options: CountOptions,
    resultOf: (document: Document) => T,
  ): Promise<T> {
    const request = readRequest(path, options);
    const batched = batchItem(operation, itemKey(options.prefix ?? ""), options);
    if (options.consistency !== "session") delete batched.item?.after;
    return this.#transport.run({
      ...batched,
      lane: laneOfRange(options),
      writes: false,
      settings: callOf(options),
      fromResult: resultOf,
      request: () => ({ method: "GET", ...request }),
      fromReply: (reply) => resultOf(documentIn(reply)),
    });
  }

  watch(range: WatchRange, options: WatchOptions = {}): Watch {
    return remoteWatch(this.#transport, () => {
      parseRange(range, { keyBytesMax });
      return rangeQuery(range, ["key", "prefix", "start", "end"]);
    }, options);
  }

  #put(
    verb: "put" | "insert" | "update",
    key: Key,
    value: Value,
    options: WriteOptions & LastingOptions,
  ): Promise<WriteResult> {
    const ifVersion = verb === "put" ? requiredVersion(options) : undefined;
    const condition = verb === "update"
      ? { "if-match": "*" }
      : conditionOf(verb === "put" ? ifVersion : null);
    const binary = parseKey(key, keyBytesMax);
    const content = contentOf(value);
    const ttl = ttlHeader(options.ttlMs);
    const item: Record<string, unknown> = {};
    item[verb] = itemKey(key);
    if (ifVersion !== undefined) item.ifVersion = ifVersion;
    return this.#transport.run({
      item: withTtl(withContent(item, content), ttl),
      bytes: binary.length + content.bytes.byteLength,
      lane: laneOf(binary),
      writes: true,
      settings: writeOf(options),
      fromResult: writeResult,
      request: () => ({
        method: "PUT",
        path: pathOf(binary),
        headers: { ...condition, ...typeHeader(content), ...ttl, prefer: "return=representation" },
        body: content.bytes,
        expected: [412],
      }),
      fromReply: writeReply,
    });
  }

  /** Deletes only if there is no entry. That never changes anything, so a read is enough. */
  async #deleteNothing(key: Key, options: WriteOptions): Promise<DeleteResult> {
    refuseIdempotencyKey(options, "delete", whyNotDeleteNothing);
    const { entry, position } = await this.read(key, callOf(options));
    return entry === null ? { ok: true, position, existed: false } : { ok: false, current: entry, position };
  }
}

function laneOfRange({ prefix, start }: CountOptions): string {
  return laneOf(parseBound(prefix ?? start ?? "", keyBytesMax));
}

function rangeQuery<Name extends "key" | "prefix" | "start" | "end">(
  range: { readonly [name in Name]?: Key },
  names: readonly Name[],
): URLSearchParams {
  const query = new URLSearchParams();
  for (const name of names) {
    const bound = range[name];
    if (bound === undefined) continue;
    const binary = parseBound(bound, keyBytesMax);
    if (typeof bound === "string") query.set(name, bound);
    else query.set(`${name}64`, toBase64Url(binaryBytes(binary)));
  }
  return query;
}

/** Returns the request options that all calls share. */
export function callOf(options: CallOptions): CallOptions {
  const { signal, timeoutMs, strict } = options;
  const shared: { -readonly [Name in keyof CallOptions]: CallOptions[Name] } = {};
  if (signal !== undefined) shared.signal = signal;
  if (timeoutMs !== undefined) shared.timeoutMs = timeoutMs;
  if (strict !== undefined) shared.strict = strict;
  return carrying(shared, effectsOf(options));
}

/** Adds the read options to the query. A session's position is sent in the header `Carillon-Position`. */
export function readRequest(
  path: string,
  { consistency, after, at }: KvReadOptions,
): { readonly path: string; readonly headers: Record<string, string> } {
  const query = new URLSearchParams();
  if (consistency !== undefined) query.set("consistency", consistency);
  if (at !== undefined) query.set("at", at);
  const begun = path.replace(/\?$/, "");
  return {
    path: query.size === 0 ? begun : `${begun}${begun.includes("?") ? "&" : "?"}${query}`,
    headers: after === undefined ? {} : { "carillon-position": after },
  };
}

export function positionOf(reply: FullAnswer): string {
  return reply.header("carillon-position") ?? malformed("it has no Carillon-Position");
}

export function documentIn(reply: FullAnswer): ReturnType<typeof parseDocument> {
  return parseDocument(new TextDecoder().decode(reply.bytes));
}

/** A key that is not UTF-8, or is "." or "..", cannot be a path segment, so it is sent as base64url in the query. */
function pathOf(binary: string): string {
  const text = binaryText(binary);
  const faithful = text !== "." && text !== ".." && binaryString(new TextEncoder().encode(text)) === binary;
  return faithful ? `/v1/kv/${encodeURIComponent(text)}` : `/v1/kv?key64=${toBase64Url(binaryBytes(binary))}`;
}

/** Throws `bad-position` for a malformed version, which a node would treat as a mere mismatch. */
function conditionOf(ifVersion: string | null | undefined): Record<string, string> {
  if (ifVersion === undefined) return {};
  return ifVersion === null
    ? { "if-none-match": "*" }
    : { "if-match": `"${formatPosition(parseAfter(ifVersion))}"` };
}

/** Turns an error into a rejection, without the second promise that an async function would add to the hottest calls. */
function rejecting<T>(start: () => Promise<T>): Promise<T> {
  try {
    return start();
  } catch (error) {
    return Promise.reject(error);
  }
}

/** The caller may reuse its array while the call waits. */
function itemKey(key: Key): Key {
  return typeof key === "string" ? key : new Uint8Array(key);
}

function writeResult(result: Document): WriteResult {
  if (result.ok === false) return refusedResult(result);
  const written = { ok: true, version: textOf(result, "version"), created: result.created === true } as const;
  const isPlain = result.expiresAtMs === undefined && result.replayed === undefined;
  return isPlain ? written : { ...written, ...expiryField(result), ...replayedOf(result) };
}

function writeReply(reply: FullAnswer): WriteResult {
  if (reply.status === 412) return failedCondition(reply);
  const created = reply.status === 201;
  return { ok: true, version: versionOf(reply), created, ...expiryOf(reply), ...replayedIn(reply) };
}

function expiryField(document: Document): { readonly expiresAtMs?: number } {
  const expiresAtMs = expiryIn(document);
  return expiresAtMs === undefined ? {} : { expiresAtMs };
}

function refusedResult(result: Document): Refused {
  const current = result.current === null ? null : foundEntry(asDocument(result.current));
  return { ok: false, current, position: textOf(result, "position"), ...replayedOf(result) };
}

function failedCondition(reply: FullAnswer): Refused {
  return { ...refusedResult(documentIn(reply)), ...replayedIn(reply) };
}

function versionOf(reply: FullAnswer): string {
  const tag = /^(?:W\/)?"([^"]+)"$/.exec(reply.header("etag") ?? "");
  return tag?.[1] ?? malformed("it has no ETag");
}
