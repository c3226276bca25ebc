/** The key-value store over HTTP. Most calls are one request. */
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
import { takeLock } from "../../services/kv/lock.ts";
import { binaryText, toBase64Url } from "../../services/memory/text.ts";
import {
  refuseIdempotencyKey,
  whyIdempotent,
  whyNotDeleteNothing,
  whyNotDeleteRange,
} from "../../services/call/idempotency.ts";
import { defaultServiceLimits } from "../../services/limits.ts";
import { later } from "../timer.ts";
import { parseOperand } from "../../services/machines/txn/numbers.ts";
import { foundEntry, replayedIn, writeOf } from "./idempotency.ts";
import { expiryOf, ttlHeader } from "./ttl.ts";
import { remoteWatch } from "./watch.ts";
import {
  asDocument,
  contentOf,
  countedIn,
  documentsOf,
  entryOf,
  entryOfDocument,
  expiryIn,
  keyIn,
  malformed,
  numberOf,
  parseDocument,
  textOf,
} from "./items.ts";
import { newIdempotencyKey } from "./platform.ts";
import type { FullAnswer, Transport } from "./transport.ts";

const { keyBytesMax } = defaultServiceLimits;

export class RemoteKv implements Kv {
  readonly #transport: Transport;

  constructor(transport: Transport) {
    this.#transport = transport;
  }

  async get(key: Key, options: KvReadOptions = {}): Promise<Entry | null> {
    return (await this.read(key, options)).entry;
  }

  async read(
    key: Key,
    options: KvReadOptions = {},
  ): Promise<{ readonly entry: Entry | null; readonly position: string }> {
    const binary = parseKey(key, keyBytesMax);
    const { path, headers } = readRequest(pathOf(binary), options);
    const reply = await this.#transport.call({
      method: "GET",
      path,
      headers,
      ...callOf(options),
      expected: [404],
    });
    const position = positionOf(reply);
    if (reply.status === 404) {
      // A missing key is reported with a position. A 404 without one means an unknown route.
      if (documentIn(reply).position === undefined) malformed("there is no such route");
      return { entry: null, position };
    }
    const content = { type: typeOf(reply), bytes: reply.bytes };
    const { expiresAtMs } = expiryOf(reply);
    const version = versionOf(reply);
    return {
      entry: entryOf(binaryText(binary), binaryBytes(binary), version, content, expiresAtMs),
      position,
    };
  }

  async put(key: Key, value: Value, options: WriteOptions & LastingOptions = {}): Promise<WriteResult> {
    return await this.#put(key, value, conditionOf(requiredVersion(options)), options);
  }

  insert(key: Key, value: Value, options: LastingOptions = {}): Promise<WriteResult> {
    return this.#put(key, value, { "if-none-match": "*" }, options);
  }

  update(key: Key, value: Value, options: LastingOptions = {}): Promise<WriteResult> {
    return this.#put(key, value, { "if-match": "*" }, options);
  }

  async add(prefix: Key, value: Value, options: LastingOptions = {}): Promise<Added> {
    const { type, bytes } = contentOf(value);
    const reply = await this.#transport.call({
      method: "POST",
      path: `/v1/add?${rangeQuery({ prefix }, ["prefix"])}`,
      headers: { ...(type === "" ? {} : { "content-type": type }), ...ttlHeader(options.ttlMs) },
      body: bytes,
      ...writeOf(options),
    });
    const document = documentIn(reply);
    const expiresAtMs = expiryIn(document);
    return {
      ...keyIn(document),
      version: textOf(document, "version"),
      ...(expiresAtMs === undefined ? {} : { expiresAtMs }),
      ...replayedIn(reply),
    };
  }

  async increment(key: Key, by: number | bigint = 1, options: LastingOptions = {}): Promise<Incremented> {
    parseKey(key, keyBytesMax);
    const query = rangeQuery({ key }, ["key"]);
    query.set("by", String(parseOperand(by)));
    const reply = await this.#transport.call({
      method: "POST",
      path: `/v1/increment?${query}`,
      headers: ttlHeader(options.ttlMs),
      ...writeOf(options),
    });
    const document = documentIn(reply);
    return { ...countedIn(document), version: textOf(document, "version"), ...replayedIn(reply) };
  }

  async renew(key: Key, version: Version, ttlMs: number, options: CallOptions = {}): Promise<RenewResult> {
    refuseIdempotencyKey(options, "renew", whyIdempotent);
    parseKey(key, keyBytesMax);
    // Without this, an undefined version would renew whatever entry the key has.
    parseAfter(version);
    const reply = await this.#transport.call({
      method: "POST",
      path: `/v1/renew?${rangeQuery({ key }, ["key"])}`,
      headers: { ...conditionOf(version), ...ttlHeader(ttlMs), prefer: "return=representation" },
      ...callOf(options),
      expected: [412],
    });
    if (reply.status === 412) return failedCondition(reply);
    const document = documentIn(reply);
    const expiresAtMs = expiryIn(document);
    return {
      ok: true,
      // Earlier releases do not send `renewed`.
      renewed: expiresAtMs !== undefined,
      position: textOf(document, "position"),
      ...(expiresAtMs === undefined ? {} : { expiresAtMs }),
    };
  }

  async deleteRange(range: DeletedRange, options: CallOptions = {}): Promise<RangeDeleted> {
    refuseIdempotencyKey(options, "delete a range of keys", whyNotDeleteRange);
    const { from, to } = parseErased(range, { keyBytesMax });
    const query = new URLSearchParams();
    if (from !== "") query.set("start64", toBase64Url(binaryBytes(from)));
    if (to !== null) query.set("end64", toBase64Url(binaryBytes(to)));
    if (query.size === 0) query.set("everything", "1");
    const path = `/v1/kv?${query}`;
    const document = documentIn(await this.#transport.call({ method: "DELETE", path, ...callOf(options) }));
    return { deleted: numberOf(document, "deleted"), position: textOf(document, "position") };
  }

  async lock(name: string, options?: LockOptions): Promise<Lock> {
    return await takeLock(this, later, name, options, newIdempotencyKey, this.#transport.activities);
  }

  async delete(key: Key, options: WriteOptions = {}): Promise<DeleteResult> {
    const version = requiredVersion(options);
    if (version === null) return await this.#deleteNothing(key, options);
    // With "If-Match: *", the node returns 412 if there was no entry, which determines `existed`.
    const headers = version === undefined ? { "if-match": "*" } : conditionOf(version);
    const path = pathOf(parseKey(key, keyBytesMax));
    const reply = await this.#transport.call({
      method: "DELETE",
      path,
      headers: { ...headers, prefer: "return=representation" },
      ...writeOf(options),
      expected: [412],
    });
    if (reply.status !== 412) {
      return { ok: true, position: positionOf(reply), existed: true, ...replayedIn(reply) };
    }
    const refused = failedCondition(reply);
    if (refused.current !== null || version !== undefined) return refused;
    return { ok: true, position: refused.position, existed: false, ...replayedIn(reply) };
  }

  async scan(options: ScanOptions = {}): Promise<Page> {
    const query = rangeQuery(options, ["prefix", "start", "end"]);
    if (options.limit !== undefined) query.set("limit", String(options.limit));
    if (options.cursor !== undefined) query.set("cursor", options.cursor);
    if (options.reverse) query.set("reverse", "1");
    if (options.keysOnly) query.set("keys-only", "1");
    const { path, headers } = readRequest(`/v1/kv?${query}`, options);
    const document = documentIn(
      await this.#transport.call({ method: "GET", path, headers, ...callOf(options) }),
    );
    return {
      entries: documentsOf(document, "entries").map(entryOfDocument),
      cursor: document.cursor === null ? null : textOf(document, "cursor"),
      position: textOf(document, "position"),
    };
  }

  async *list(options: ScanOptions = {}): AsyncIterable<Entry> {
    let cursor = options.cursor ?? null;
    do {
      const page: Page = await this.scan(cursor === null ? options : { ...options, cursor });
      yield* page.entries;
      cursor = page.cursor;
    } while (cursor !== null);
  }

  async count(options: CountOptions = {}): Promise<Counted> {
    const { path, headers } = readRequest(
      `/v1/count?${rangeQuery(options, ["prefix", "start", "end"])}`,
      options,
    );
    const document = documentIn(
      await this.#transport.call({ method: "GET", path, headers, ...callOf(options) }),
    );
    return { count: numberOf(document, "count"), position: textOf(document, "position") };
  }

  watch(range: WatchRange, options: WatchOptions = {}): Watch {
    return remoteWatch(this.#transport, () => {
      parseRange(range, { keyBytesMax });
      return rangeQuery(range, ["key", "prefix", "start", "end"]);
    }, options);
  }

  async #put(
    key: Key,
    value: Value,
    condition: Record<string, string>,
    options: LastingOptions,
  ): Promise<WriteResult> {
    const path = pathOf(parseKey(key, keyBytesMax));
    const { type, bytes } = contentOf(value);
    const headers = {
      ...condition,
      ...(type === "" ? {} : { "content-type": type }),
      ...ttlHeader(options.ttlMs),
      prefer: "return=representation",
    };
    const reply = await this.#transport.call({
      method: "PUT",
      path,
      headers,
      body: bytes,
      ...writeOf(options),
      expected: [412],
    });
    if (reply.status !== 412) {
      return {
        ok: true,
        version: versionOf(reply),
        created: reply.status === 201,
        ...expiryOf(reply),
        ...replayedIn(reply),
      };
    }
    return failedCondition(reply);
  }

  /** Deletes only if there is no entry. That never changes anything, so a read is enough. */
  async #deleteNothing(key: Key, options: WriteOptions): Promise<DeleteResult> {
    refuseIdempotencyKey(options, "delete", whyNotDeleteNothing);
    const { entry, position } = await this.read(key, callOf(options));
    return entry === null ? { ok: true, position, existed: false } : { ok: false, current: entry, position };
  }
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
  return {
    ...carrying({}, effectsOf(options)),
    ...(options.signal === undefined ? {} : { signal: options.signal }),
    ...(options.timeoutMs === undefined ? {} : { timeoutMs: options.timeoutMs }),
    ...(options.strict === undefined ? {} : { strict: options.strict }),
  };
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

function failedCondition(reply: FullAnswer): Refused {
  const document = documentIn(reply);
  const current = document.current === null ? null : foundEntry(asDocument(document.current));
  return { ok: false, current, position: textOf(document, "position"), ...replayedIn(reply) };
}

function versionOf(reply: FullAnswer): string {
  const tag = /^(?:W\/)?"([^"]+)"$/.exec(reply.header("etag") ?? "");
  return tag?.[1] ?? malformed("it has no ETag");
}

/** "" for the type that a node sends when the value has none. */
function typeOf(reply: FullAnswer): string {
  const type = reply.header("content-type") ?? "";
  return type === "application/octet-stream" ? "" : type;
}
