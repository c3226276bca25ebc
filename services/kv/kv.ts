/** The operations on one key, at this node's replica: validates arguments, orders writes, and waits before reads. */
import { CarillonError } from "../../core/errors.ts";
import { metaId } from "../../core/topology.ts";
import { comparePositions, formatPosition, type Position } from "../../core/position.ts";
import type {
  Added,
  CallOptions,
  DeleteResult,
  Entry,
  IdempotentOptions,
  Key,
  Kv,
  KvReadOptions,
  LastingOptions,
  ReadOptions,
  Refused,
  RenewResult,
  ReplacingOptions,
  Value,
  Version,
  WriteOptions,
  WriteResult,
} from "../api.ts";
import type { Context } from "../call/context.ts";
import { refuseIdempotencyKey, replayed, whyNotDeleteNothing } from "../call/idempotency/idempotency.ts";
import { binaryBytes } from "../memory/bytes.ts";
import { binaryText } from "../memory/text.ts";
import { gatedBytes } from "../call/pacing/read_gate.ts";
import { order } from "../call/order.ts";
import { readable } from "../call/reads/blocked.ts";
import { keyClaim } from "../machines/parking/claims.ts";
import { parseAfter } from "../call/arguments/parse.ts";
import type { Partitions } from "../call/partitions.ts";
import { ready, within } from "../call/ready.ts";
import { kvService } from "../machines/command.ts";
import type { Hosted } from "../replica/replicas.ts";
import { passedByAll } from "../call/ordering/strict.ts";
import { parseValue } from "../call/arguments/values.ts";
import { positionDigits } from "../machines/txn/ranges.ts";
import { earlierAttempt, routeAdd } from "./added.ts";
import { arrived } from "./arrived.ts";
import { parseAt, waitingFor } from "./at.ts";
import { readAcrossMoves } from "./before_move.ts";
import {
  type Condition,
  encodeAdd,
  encodeDelete,
  encodePut,
  encodePutFor,
  encodeRenew,
} from "../machines/kv/command.ts";
import { requiredVersion } from "./condition.ts";
import { KvEntry } from "./entry.ts";
import { deadlineOf, keepingPut, lacksTtl, wasTriedElsewhere } from "./kept_ttl.ts";
import type { TxnResult } from "../machines/txn/machine.ts";
import type { Content } from "../memory/content.ts";
import { OverwrittenEntry } from "./overwritten.ts";
import { contains, parseKey } from "../machines/keys.ts";
import type { KvMachine } from "../machines/kv/machine.ts";
import type { MoveResult } from "../machines/kv/moves.ts";
import { remapped } from "./remapped.ts";
import type { KvResult, Stored } from "../machines/kv/outcome.ts";
import { checkTtl } from "./ttl.ts";
import type { Reply } from "../machines/machine.ts";
import { checkTimed, unixMs } from "../call/time.ts";
import type { GroupId, Micros } from "../../core/ids.ts";
import { deadlineAfter } from "../machines/kv/deadlines.ts";

/** The others span groups or consist of other calls: see dispatch/objects.ts and dispatch/txn/increment.ts. */
type OnOneKey = Omit<
  Kv,
  "getMany" | "increment" | "deleteRange" | "revert" | "lock" | "scan" | "list" | "count" | "watch"
>;

export class KvStore implements OnOneKey {
  readonly #context: Context;
  readonly #partitions: Partitions;

  constructor(context: Context, partitions: Partitions) {
    this.#context = context;
    this.#partitions = partitions;
  }

  async get(key: Key, options?: KvReadOptions): Promise<Entry | null> {
    if (options?.strict === true) return (await this.read(key, options)).entry;
    const binary = this.#key(key);
    const at = parseAt(options);
    const hosted = await this.#ready(binary, waitingFor(options, at));
    const stored = this.#within(binary, options, readAcrossMoves(this.#context, hosted, at, binary, options));
    return this.#entry(stored instanceof Promise ? await stored : stored);
  }

  async read(
    key: Key,
    options?: KvReadOptions,
  ): Promise<{ readonly entry: Entry | null; readonly position: string }> {
    const binary = this.#key(key);
    const at = parseAt(options);
    const hosted = await this.#ready(binary, waitingFor(options, at));
    const position = at ?? hosted.replica.parking.executedUpTo(hosted.replica.applied, keyClaim(binary));
    const entry = this.#entry(
      await this.#within(binary, options, readAcrossMoves(this.#context, hosted, at, binary, options)),
    );
    await passedByAll(this.#context, position, "none", () => `read ${quoted(binary)}`, options);
    return { entry, position: formatPosition(position) };
  }

  put(key: Key, value: Value, options?: WriteOptions & ReplacingOptions): Promise<WriteResult> {
    return this.#put("put", key, value, options);
  }

  insert(key: Key, value: Value, options?: LastingOptions): Promise<WriteResult> {
    return this.#put("insert", key, value, options);
  }

  update(key: Key, value: Value, options?: ReplacingOptions): Promise<WriteResult> {
    return this.#put("update", key, value, options);
  }

  async add(prefix: Key, value: Value, options?: LastingOptions): Promise<Added> {
    const context = this.#context;
    const { limits, cbor } = context;
    const binary = parseKey(prefix, limits.keyBytesMax - positionDigits);
    const { type, bytes } = parseValue(value, cbor, limits);
    const what = (): string => `add to ${quoted(binary)}`;
    const ttl = parseTtl(context, options?.ttlMs);
    const identity = encodeAdd(binary, type, bytes, ttl);
    const earlier = earlierAttempt(context, this.#partitions, { key: binary }, options);
    for (let position = earlier === null ? undefined : await earlier;;) {
      const { group, bounds } = routeAdd(context, this.#partitions, { key: binary }, position);
      context.replicas.kv(group);
      const command = bounds === undefined ? identity : encodeAdd(binary, type, bytes, ttl, bounds);
      const reply = await order<KvResult>(context, {
        service: kvService,
        group,
        bytes: command,
        identity,
        what,
        options,
      });
      ({ position } = reply);
      const version = formatPosition(position);
      const key = binary + version;
      if (reply.result.kind !== "moved") {
        return {
          key: binaryText(key),
          keyBytes: binaryBytes(key),
          version,
          ...expiryOf(context, position, ttl),
          ...replayed(reply),
        };
      }
      if (bounds === undefined || contains(bounds, key)) {
        await remapped(context, this.#partitions, { key, group, what, options });
      }
    }
  }

  async renew(key: Key, version: Version, ttlMs: number, options?: CallOptions): Promise<RenewResult> {
    const binary = this.#key(key);
    const at = parseAfter(version);
    const ttl = parseTtl(this.#context, ttlMs);
    const reply = await this.#order(binary, "renew", encodeRenew(binary, at, ttl!), options);
    const { result } = reply;
    if (result.kind !== "renewed") return await this.#refused(binary, reply, result as RefusedResult);
    return {
      ok: true,
      renewed: result.deadline !== null,
      position: formatPosition(reply.position),
      ...(result.deadline === null ? {} : { expiresAtMs: unixMs(result.deadline, this.#context.times()) }),
    };
  }

  async delete(key: Key, options?: WriteOptions): Promise<DeleteResult> {
    const binary = this.#key(key);
    const wanted = condition(options);
    if (wanted === "absent") refuseIdempotencyKey(options, "delete", whyNotDeleteNothing);
    const reply = await this.#order(binary, "delete", encodeDelete(binary, wanted), options);
    const { result, position } = reply;
    if (result.kind === "refused" || result.kind === "lost") {
      return await this.#refused(binary, reply, result);
    }
    return {
      ok: true,
      position: formatPosition(position),
      existed: result.kind === "deleted" && result.existed,
      ...replayed(reply),
    };
  }

  async #put(
    verb: "put" | "insert" | "update",
    key: Key,
    value: Value,
    options: WriteOptions & ReplacingOptions | undefined,
  ): Promise<WriteResult> {
    const wanted = verb === "put" ? condition(options) : verb === "insert" ? "absent" : "present";
    const binary = this.#key(key);
    const { type, bytes } = parseValue(value, this.#context.cbor, this.#context.limits);
    const ttl = parseTtl(this.#context, options?.ttlMs);
    if (options?.keepTtl) {
      throw new CarillonError(
        "bad-request",
        "Cannot use keepTtl true: an update or a compare-and-set keeps the TTL anyway, and other puts only in a transaction",
      );
    }
    const group = this.#partitions.groupOf(binary);
    if (ttl === null && wanted !== "always" && wanted !== "absent" && options?.keepTtl !== false) {
      const isPlain = options?.idempotencyKey === undefined &&
        lacksTtl(this.#context.replicas.kv(group).machine, binary, wanted);
      if (!isPlain) return await this.#replace(verb, binary, { type, bytes }, wanted, options);
    }
    const command = ttl === null
      ? encodePut(binary, type, bytes, wanted)
      : encodePutFor(binary, type, bytes, wanted, ttl);
    // As in `#order`, whose promise a put can do without.
    const first = await this.#orderIn(group, binary, verb, command, options);
    const reply = isOwned(first) ? first : await this.#order(binary, verb, command, options, group);
    const { result, position } = reply;
    if (result.kind === "refused" || result.kind === "lost") {
      return await this.#refused(binary, reply, result);
    }
    const created = result.kind === "written" && result.created;
    const written = { ok: true, version: formatPosition(position), created } as const;
    // Even empty spreads are a measurable part of a plain put.
    if (ttl === null && !reply.replayed) return written;
    return { ...written, ...expiryOf(this.#context, position, ttl), ...replayed(reply) };
  }

  /** A conditional write that keeps the entry's TTL. */
  async #replace(
    verb: string,
    key: string,
    content: Content,
    wanted: Position | "present",
    options: IdempotentOptions | undefined,
  ): Promise<WriteResult> {
    const context = this.#context;
    const { replicas, orderer } = context;
    const what = (): string => `${verb} ${quoted(key)}`;
    const group = this.#partitions.groupOf(key);
    const { machine } = replicas.kv(group);
    const attempt = (isPlain: boolean): Promise<Reply<KvResult | TxnResult>> =>
      isPlain
        ? this.#orderIn(group, key, verb, encodePut(key, content.type, content.bytes, wanted), options)
        : order<TxnResult>(context, { ...keepingPut(group, key, content, wanted, options), what });
    const isPossible = group !== metaId && orderer.topology.order.merge === "ts";
    const isPlain = !isPossible || lacksTtl(machine, key, wanted);
    // An earlier attempt with this idempotency key may have had the other form.
    const isOtherForm = (error: unknown): boolean =>
      isPossible && error instanceof CarillonError && error.code === "key-reused";
    let reply = await attempt(isPlain).catch((error) =>
      isOtherForm(error) ? attempt(!isPlain) : Promise.reject(error)
    );
    // After a move, its record causes no `key-reused`, and the repeat fails because of that attempt's own write.
    if (
      isPossible && wanted !== "present" &&
      (reply.result.kind === "refused" || reply.result.kind === "lost") &&
      wasTriedElsewhere(machine, reply.position, options)
    ) {
      reply = await attempt(!isPlain).catch((error) => isOtherForm(error) ? reply : Promise.reject(error));
    }
    const { result, position } = reply;
    if (result.kind === "moved") {
      await remapped(context, this.#partitions, { key, group, what, options });
      return await this.#replace(verb, key, content, wanted, options);
    }
    if ("failed" in result) {
      const found = await this.#conflicting(key, result.failed[0]!.version);
      // A later entry fails the condition too, and has its value.
      const isLater = found instanceof OverwrittenEntry && !reply.replayed;
      const current = isLater ? this.#entry(await machine.read(key)) : found;
      return { ok: false, current, position: formatPosition(position), ...replayed(reply) };
    }
    if (result.kind === "refused" || result.kind === "lost") return await this.#refused(key, reply, result);
    const deadline = result.kind === "written" ? null : deadlineOf(machine, key, position);
    const expiry = deadline === null ? {} : { expiresAtMs: unixMs(deadline, context.times()) };
    return { ok: true, version: formatPosition(position), created: false, ...expiry, ...replayed(reply) };
  }

  #key(key: Key): string {
    return parseKey(key, this.#context.limits.keyBytesMax);
  }

  async #ready(key: string, options: ReadOptions | undefined): Promise<Hosted<KvMachine>> {
    const what = (): string => `read ${quoted(key)}`;
    for (;;) {
      const group = this.#partitions.groupOf(key);
      const hosted = this.#context.replicas.kv(group);
      await ready(this.#context, hosted.replica, options, what, () => [keyClaim(key)]);
      if (hosted.machine.largestBytes >= gatedBytes) {
        const turn = this.#context.readGate.pass(hosted.machine.sizeOf(key));
        if (turn !== null) await turn;
      }
      const arrival = arrived(this.#context, hosted, { from: key, to: `${key}\0` }, options, what);
      if (arrival !== null) await arrival;
      const { replica } = hosted;
      const writes = readable(this.#context, replica, keyClaim(key), options, what);
      if (writes !== null) await writes;
      if (!hosted.machine.moves.hasLeft(key)) return hosted;
      await remapped(this.#context, this.#partitions, { key, group, what, options });
    }
  }

  #within<T>(key: string, options: ReadOptions | undefined, value: T | Promise<T>): T | Promise<T> {
    if (!(value instanceof Promise)) return value;
    return within(this.#context, () => `read ${quoted(key)}`, options, value);
  }

  /** `left`: a group that has refused the command, because the key has moved. */
  async #order(
    key: string,
    verb: string,
    bytes: Uint8Array,
    options: IdempotentOptions | undefined,
    left?: GroupId,
  ): Promise<Reply<OrderedResult>> {
    if (left !== undefined) {
      const what = (): string => `${verb} ${quoted(key)}`;
      await remapped(this.#context, this.#partitions, { key, group: left, what, options });
    }
    const group = this.#partitions.groupOf(key);
    const reply = await this.#orderIn(group, key, verb, bytes, options);
    return isOwned(reply) ? reply : await this.#order(key, verb, bytes, options, group);
  }

  #orderIn(
    group: GroupId,
    key: string,
    verb: string,
    bytes: Uint8Array,
    options: IdempotentOptions | undefined,
  ): Promise<Reply<KvResult>> {
    // Throws if this node has no replica of the group, which it needs to learn the result.
    this.#context.replicas.kv(group);
    const what = (): string => `${verb} ${quoted(key)}`;
    return order<KvResult>(this.#context, { service: kvService, group, bytes, what, options });
  }

  async #refused(key: string, reply: Reply<unknown>, result: RefusedResult): Promise<Refused> {
    const current = result.kind === "refused"
      ? this.#entry(await (result.current?.stored ?? null))
      : await this.#conflicting(key, result.version);
    return { ok: false, current, position: formatPosition(reply.position), ...replayed(reply) };
  }

  /**
   * The entry that the condition found when the command was first applied. Its value is available only if it
   * has not been overwritten since.
   */
  async #conflicting(key: string, version: Position | null): Promise<Entry | null> {
    if (version === null) return null;
    const now = await this.#context.replicas.kv(this.#partitions.groupOf(key)).machine.read(key);
    return now !== null && comparePositions(now.version, version) === 0
      ? this.#entry(now)
      : new OverwrittenEntry(binaryText(key), binaryBytes(key), formatPosition(version));
  }

  #entry(stored: Stored | null): Entry | null {
    return stored === null ? null : new KvEntry(stored, this.#context);
  }
}

type OrderedResult = Exclude<KvResult, { kind: "bad-request" | "moved" | MoveResult["kind"] }>;
type RefusedResult = Extract<KvResult, { kind: "refused" | "lost" }>;

/** Whether the group owned the key. If not, it wrote nothing. */
function isOwned(reply: Reply<{ readonly kind: KvResult["kind"] }>): reply is Reply<OrderedResult> {
  return reply.result.kind !== "moved";
}

function condition(options: WriteOptions | undefined): Condition {
  const version = requiredVersion(options);
  return version === undefined ? "always" : version === null ? "absent" : parseAfter(version);
}

export function quoted(key: string): string {
  return JSON.stringify(binaryText(key));
}

/** Returns null without a TTL. Throws `bad-request`. */
function parseTtl(context: Context, ttlMs: number | undefined): Micros | null {
  if (ttlMs === undefined) return null;
  const micros = checkTtl(ttlMs);
  checkTimed(context, "set a TTL");
  return micros;
}

/** The `expiresAtMs` field of a result, for an entry written at this position. */
function expiryOf(
  { times }: Context,
  position: Position,
  micros: Micros | null,
): { readonly expiresAtMs?: number } {
  return micros === null ? {} : { expiresAtMs: unixMs(deadlineAfter(position, micros), times()) };
}
