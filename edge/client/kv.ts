/** The key-value store over HTTP. Calls on one key can share a batch; most others are one request. */
import { formatPosition } from "../../core/position.ts";
import type {
  Added,
  CallOptions,
  Counted,
  CountOptions,
  DeleteResult,
  Entry,
  Incremented,
  Key,
  Kv,
  KvReadOptions,
  LastingOptions,
  LiveReadOptions,
  Lock,
  LockOptions,
  Page,
  Purged,
  PurgingKv,
  RangeDeleted,
  Refused,
  RenewResult,
  ReplacingOptions,
  ScanOptions,
  Value,
  Version,
  Watch,
  WatchOptions,
  WatchRange,
  WriteOptions,
  WriteResult,
} from "../../services/api.ts";
import { refuseIdempotencyKey, whyNotDeleteNothing } from "../../services/call/idempotency/idempotency.ts";
import { momentText } from "../../services/call/arguments/moment.ts";
import { refuseNeighbours } from "../../services/call/arguments/neighbours.ts";
import { parseAfter } from "../../services/call/arguments/parse.ts";
import { requiredVersion } from "../../services/kv/condition.ts";
import { splitCursor } from "../../services/kv/cursor.ts";
import { getTogether } from "../../services/kv/get_many.ts";
import { list } from "../../services/kv/list.ts";
import { isLive } from "../../services/kv/live.ts";
import { OverwrittenEntry } from "../../services/kv/overwritten.ts";
import { defaultServiceLimits } from "../../services/limits.ts";
import { parseBound, parseErased, parseKey, parseRange, prefixEnd } from "../../services/machines/keys.ts";
import { parseOperand } from "../../services/machines/txn/numbers.ts";
import { binaryBytes, binaryString } from "../../services/memory/bytes.ts";
import type { Content } from "../../services/memory/content.ts";
import { binaryText, toBase64Url } from "../../services/memory/text.ts";
import { InvokedKv, kvOperations } from "../../services/operations/kv.ts";
import { Runner } from "../../services/operations/operation.ts";
import { inWorkerd } from "../requests/platform.ts";
import { randomId } from "../util/timer.ts";
import type { Subject } from "./call.ts";
import { batchItem } from "./batch_item.ts";
import { remoteDeleteRange } from "./delete_range.ts";
import {
  asDocument,
  contentOf,
  contentOfDocument,
  countedIn,
  type Document,
  documentIn,
  documentsOf,
  entryOf,
  entryOfDocument,
  expiryIn,
  headIn,
  keyIn,
  malformed,
  maybeNumber,
  numberOf,
  pageType,
  replayedOf,
  resultIn,
  textOf,
  typeHeader,
  withContent,
} from "./items.ts";
import { laneOf } from "./lanes.ts";
import { iteratorIn } from "./part.ts";
import type { Parts } from "./parts.ts";
import {
  type Body,
  callOf,
  headersOf,
  type Recorded,
  send,
  stalenessText,
  ttlText,
  withQuery,
  writeOf,
} from "./request.ts";
import type { FullAnswer, Transport } from "./transport.ts";

const { keyBytesMax } = defaultServiceLimits;
/** A failed condition then reports the value that it has found. */
const wantsCurrent = { prefer: "return=representation" };

export function clientKv(transport: Transport, parts: Parts): PurgingKv {
  return new InvokedKv(new Runner(new RemoteKv(transport, parts)));
}

class RemoteKv implements PurgingKv {
  readonly #transport: Transport;
  readonly #parts: Parts;
  /** The store that locks use. */
  #contenders: Kv | undefined;

  constructor(transport: Transport, parts: Parts) {
    this.#transport = transport;
    this.#parts = parts;
  }

  get(key: Key, options: KvReadOptions = {}): Promise<Entry | null> {
    return rejecting(() => this.#read(key, options, (entry) => entry));
  }

  getMany(keys: readonly Key[], options?: LiveReadOptions): Promise<(Entry | null)[]> {
    return this.#transport.together(() => getTogether(this, keys, options, this.#transport));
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
    const { consistency, after, at, maxStalenessMs, session } = options;
    const item: Record<string, unknown> = { get: itemKey(key) };
    if (consistency !== undefined) item.consistency = consistency;
    if (consistency === "session" && after !== undefined) item.after = after;
    if (at !== undefined) item.at = momentText(at);
    if (maxStalenessMs !== undefined) item.maxStaleness = stalenessText(maxStalenessMs);
    if (session !== undefined) item.session = session;
    const found = (version: string, { type, bytes }: Content, expiresAtMs: number | undefined): Entry => {
      // A node sends this type for a value that has none.
      const content = { type: type === "application/octet-stream" ? "" : type, bytes };
      return entryOf(binaryText(binary), binaryBytes(binary), version, content, expiresAtMs);
    };
    return this.#transport.run({
      item,
      bytes: binary.length,
      lane: laneOf(binary),
      key: binary,
      writes: false,
      settings: callOf(options),
      fromResult(result) {
        const position = textOf(result, "position");
        if (result.entry === null) return resultOf(null, position);
        const entry = asDocument(result.entry);
        return resultOf(found(textOf(entry, "version"), contentOfDocument(entry), expiryIn(entry)), position);
      },
      request: () => ({
        method: "GET",
        path: withQuery(pathOf(binary), item),
        headers: headersOf({ after: item.after, maxStalenessMs, session }),
        expected: [404],
      }),
      fromReply(reply) {
        const position = reply.header("carillon-position")!;
        if (reply.status === 404) {
          // A missing key is reported with a position. A 404 without one means an unknown route.
          if (documentIn(reply).position === undefined) malformed("there is no such route");
          return resultOf(null, position);
        }
        const content = { type: reply.header("content-type") ?? "", bytes: reply.bytes };
        return resultOf(found(versionOf(reply), content, expiryOf(reply)), position);
      },
    });
  }

  put(key: Key, value: Value, options: WriteOptions & ReplacingOptions = {}): Promise<WriteResult> {
    return rejecting(() => this.#put("put", key, value, options ?? {}));
  }

  insert(key: Key, value: Value, options: LastingOptions = {}): Promise<WriteResult> {
    return rejecting(() => this.#put("insert", key, value, options ?? {}));
  }

  update(key: Key, value: Value, options: ReplacingOptions = {}): Promise<WriteResult> {
    return rejecting(() => this.#put("update", key, value, options ?? {}));
  }

  async add(prefix: Key, value: Value, options: LastingOptions = {}): Promise<Added> {
    const content = contentOf(value);
    const path = withQuery("/v1/add", { prefix });
    const item = withTtl(withContent({ add: itemKey(prefix) }, content), options.ttlMs);
    return await send(this.#transport, kvOperations.add, options, {
      method: "POST",
      path,
      content: () => ({ headers: typeHeader(content), body: content.bytes }),
      batched: { item, bytes: path.length + content.bytes.byteLength },
      ...subjectOfRange({ prefix }),
      result: (added) => ({
        ...keyIn(added),
        version: textOf(added, "version"),
        ...maybeNumber(added, "expiresAtMs"),
        ...replayedOf(added),
      }),
    });
  }

  async increment(key: Key, by: number | bigint = 1, options: LastingOptions = {}): Promise<Incremented> {
    const binary = parseKey(key, keyBytesMax);
    const operand = parseOperand(by);
    return await send(this.#transport, kvOperations.increment, options, {
      method: "POST",
      path: withQuery("/v1/increment", { key, by: operand }),
      batched: {
        item: withTtl({ increment: itemKey(key), by: operand }, options.ttlMs),
        bytes: binary.length,
      },
      lane: laneOf(binary),
      key: binary,
      result: (result) => ({
        ...countedIn(result),
        version: textOf(result, "version"),
        ...replayedOf(result),
      }),
    });
  }

  async renew(key: Key, version: Version, ttlMs: number, options: CallOptions = {}): Promise<RenewResult> {
    const binary = parseKey(key, keyBytesMax);
    // Without this, an undefined version would renew whatever entry the key has.
    parseAfter(version);
    return await send<RenewResult>(this.#transport, kvOperations.renew, options, {
      method: "POST",
      path: withQuery("/v1/renew", { key }),
      content: () => ({ headers: { ...conditionOf(version), ...headersOf({ ttlMs }), ...wantsCurrent } }),
      expected: [412],
      batched: { item: withTtl({ renew: itemKey(key), version }, ttlMs), bytes: binary.length },
      lane: laneOf(binary),
      key: binary,
      result: (result) =>
        result.ok === false ? refusedResult(result) : {
          ok: true,
          renewed: result.expiresAtMs !== undefined,
          position: textOf(result, "position"),
          ...maybeNumber(result, "expiresAtMs"),
        },
    });
  }

  async deleteRange(...[range, options = {}]: Parameters<Kv["deleteRange"]>): Promise<RangeDeleted> {
    const keys = parseErased(range, { keyBytesMax });
    refuseNeighbours("delete these keys", range, options);
    return await remoteDeleteRange(this.#transport, keys, options);
  }

  revert(...args: Parameters<Kv["revert"]>): ReturnType<Kv["revert"]> {
    const transport = this.#transport;
    return this.#parts.management.use(
      transport,
      args[2] || {},
      (part) => part.remoteRevert(transport, ...args),
    );
  }

  purge(...args: Parameters<PurgingKv["purge"]>): Promise<Purged> {
    const transport = this.#transport;
    return this.#parts.management.use(
      transport,
      args[1] || {},
      (part) => part.remotePurge(transport, ...args),
    );
  }

  async lock(name: string, options?: LockOptions): Promise<Lock> {
    // Contenders that use one store object wait for each other's signals.
    const kv = this.#contenders ?? clientKv(this.#transport, this.#parts);
    if (!inWorkerd) this.#contenders = kv;
    const { platform, activities } = this.#transport;
    return await this.#parts.locks.use(
      this.#transport,
      { signal: options?.signal },
      ({ takeLock }) =>
        takeLock(kv, platform.clock.after, name, options, () => randomId(platform), activities),
    );
  }

  async delete(key: Key, options: WriteOptions = {}): Promise<DeleteResult> {
    const version = requiredVersion(options);
    if (version === null) return await this.#deleteNothing(key, options);
    // With "If-Match: *", the node returns 412 if there was no entry, which determines `existed`.
    const headers = version === undefined ? { "if-match": "*" } : conditionOf(version);
    const binary = parseKey(key, keyBytesMax);
    const fromResult = (result: Document): DeleteResult =>
      result.ok === false ? refusedResult(result) : {
        ok: true,
        position: textOf(result, "position"),
        existed: result.existed === true,
        ...replayedOf(result),
      };
    return await this.#transport.run({
      item: { delete: itemKey(key), ...version !== undefined && { ifVersion: version } },
      bytes: binary.length,
      lane: laneOf(binary),
      key: binary,
      writes: true,
      settings: writeOf(options),
      fromResult,
      request: () => ({
        method: "DELETE",
        path: pathOf(binary),
        headers: { ...headers, ...wantsCurrent },
        expected: [412],
      }),
      fromReply(reply) {
        if (reply.status !== 412) return fromResult({ ...headIn(reply), existed: true });
        const refused = resultIn(reply);
        return fromResult({ ...refused, ok: refused.current === null && version === undefined });
      },
    });
  }

  async scan(options: ScanOptions = {}): Promise<Page> {
    if (options.live !== undefined) {
      // A cursor without a position continues live, so no parameter is sent, which a node of 0.5.0 would refuse.
      const { live: _, ...rest } = options;
      const [cursor] = isLive(options) ? splitCursor(options.cursor) : [options.cursor];
      options = cursor === undefined ? rest : { ...rest, cursor };
    }
    return await this.#readRange(kvOperations.scan, "/v1/kv", pageType(options), options, (page) => ({
      entries: documentsOf(page, "entries").map(entryOfDocument),
      cursor: page.cursor === null ? null : textOf(page, "cursor"),
      position: textOf(page, "position"),
    }));
  }

  list(options: ScanOptions = {}): AsyncIterable<Entry> {
    return this.#transport.owned(list(this, options, this.#transport));
  }

  async count(options: CountOptions = {}): Promise<Counted> {
    return await this.#readRange(kvOperations.count, "/v1/count", "application/json", options, (counted) => ({
      count: numberOf(counted, "count"),
      position: textOf(counted, "position"),
    }));
  }

  #readRange<T>(
    operation: Recorded,
    path: string,
    accept: string,
    options: CountOptions,
    result: (document: Document) => T,
  ): Promise<T> {
    if (options.at !== undefined) options = { ...options, at: momentText(options.at) };
    const subject = subjectOfRange(options);
    const batched = batchItem(operation, itemKey(options.prefix ?? ""), options);
    if (options.consistency !== "session") delete batched.item?.after;
    const content = (): Body => ({ headers: { accept } });
    return send(this.#transport, operation, options, {
      method: "GET",
      path,
      content,
      batched,
      ...subject,
      result,
    });
  }

  watch(range: WatchRange, options: WatchOptions = {}): Watch {
    const [transport, { streams }] = [this.#transport, this.#parts];
    const query = (): URLSearchParams => {
      parseRange(range, { keyBytesMax });
      const { key, prefix, start, end } = range;
      return new URLSearchParams(withQuery("", { key, prefix, start, end }));
    };
    if (streams.loaded !== undefined) return streams.loaded.remoteWatch(transport, query, options);
    // The first `caught-up` answers the requests for progress that precede the download.
    let watch: Watch | undefined;
    const changes = iteratorIn(
      streams,
      transport,
      options.signal,
      ({ remoteWatch }) => (watch = remoteWatch(transport, query, options))[Symbol.asyncIterator](),
    );
    return Object.assign(changes, { requestProgress: () => watch?.requestProgress() });
  }

  #put(
    verb: "put" | "insert" | "update",
    key: Key,
    value: Value,
    options: WriteOptions & ReplacingOptions,
  ): Promise<WriteResult> {
    const ifVersion = verb === "put" ? requiredVersion(options) : undefined;
    const condition = verb === "update"
      ? { "if-match": "*" }
      : conditionOf(verb === "put" ? ifVersion : null);
    const binary = parseKey(key, keyBytesMax);
    const content = contentOf(value);
    const { ttlMs } = options;
    const removesTtl = options.keepTtl === false;
    const item: Record<string, unknown> = {};
    item[verb] = itemKey(key);
    if (ifVersion !== undefined) item.ifVersion = ifVersion;
    return this.#transport.run({
      // A node of 0.5.0 would refuse the field. It ignores the header, and removes the TTL too.
      item: removesTtl ? null : withTtl(withContent(item, content), ttlMs),
      bytes: binary.length + content.bytes.byteLength,
      lane: laneOf(binary),
      key: binary,
      writes: true,
      settings: writeOf(options),
      fromResult: writeResult,
      request: () => ({
        method: "PUT",
        path: pathOf(binary),
        headers: Object.assign(
          {},
          condition,
          typeHeader(content),
          ttlMs === undefined ? null : headersOf({ ttlMs }),
          removesTtl ? { "carillon-remove-ttl": "1" } : null,
          wantsCurrent,
        ),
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

function subjectOfRange({ prefix, start, end }: CountOptions): Subject & { readonly lane: string } {
  const key = parseBound(prefix ?? start ?? "", keyBytesMax);
  const to = prefix !== undefined ? prefixEnd(key) : parseBound(end ?? "", Infinity) || null;
  return { lane: laneOf(key), key, end: to };
}

/** A key that is not UTF-8, or is "." or "..", cannot be a path segment, so it is sent as base64url in the query. */
function pathOf(binary: string): string {
  const text = binaryText(binary);
  const faithful = text !== "." && text !== ".." &&
    (text === binary || binaryString(new TextEncoder().encode(text)) === binary);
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
  return isPlain ? written : { ...written, ...maybeNumber(result, "expiresAtMs"), ...replayedOf(result) };
}

function writeReply(reply: FullAnswer): WriteResult {
  if (reply.status === 412) return refusedResult(resultIn(reply));
  return writeResult({ version: versionOf(reply), expiresAtMs: expiryOf(reply), ...headIn(reply) });
}

function refusedResult(result: Document): Refused {
  const current = result.current === null ? null : foundEntry(asDocument(result.current));
  return { ok: false, current, position: textOf(result, "position"), ...replayedOf(result) };
}

function versionOf(reply: FullAnswer): string {
  const tag = /^(?:W\/)?"([^"]+)"$/.exec(reply.header("etag") ?? "");
  return tag?.[1] ?? malformed("it has no ETag");
}

/** Returns the entry that a failed condition found. A replayed result may have only its version, not its value. */
function foundEntry(document: Document): Entry {
  const entry = entryOfDocument(document);
  return document.type === undefined ? new OverwrittenEntry(entry.key, entry.keyBytes, entry.version) : entry;
}

/** Returns when the entry expires, if it has a TTL. */
function expiryOf(reply: FullAnswer): number | undefined {
  const text = reply.header("carillon-expires-at");
  if (text === null) return undefined;
  const expiresAtMs = Date.parse(text);
  return Number.isNaN(expiresAtMs) ? malformed("its Carillon-Expires-At is not a timestamp") : expiresAtMs;
}

function withTtl(item: Record<string, unknown>, ttlMs: number | undefined): Record<string, unknown> {
  if (ttlMs !== undefined) item.ttl = ttlText(ttlMs);
  return item;
}
