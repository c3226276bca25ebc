/** All logs of a cluster: creates and finds them in the catalog, and appends to several in one call. */
import { CarillonError, type ErrorCode } from "../../core/errors.ts";
import type { GroupId } from "../../core/ids.ts";
import { mark } from "../../core/mark.ts";
import { formatPosition, parsePosition, start } from "../../core/position.ts";
import { groupById, groupName, groupsReaching, hasGroup, isOpen } from "../../core/topology.ts";
import type {
  Appended,
  CallOptions,
  IdempotentOptions,
  LogInfo,
  LogSettings,
  LogsOptions,
  ReadOptions,
  Retention,
  Value,
} from "../api.ts";
import type { Context } from "../call/context.ts";
import { carrying, Effects } from "../call/effects.ts";
import { replayed } from "../call/idempotency.ts";
import type { Content } from "../memory/content.ts";
import { routeTo } from "../call/route.ts";
import { orderParts } from "../call/order.ts";
import { parseCount, parseGroup } from "../call/parse.ts";
import { peerCall } from "../call/peers/operations.ts";
import { checkConsumers, createConsumers } from "./consumers.ts";
import { readable } from "../call/blocked.ts";
import { logClaim } from "../machines/parking/claims.ts";
import { ready } from "../call/ready.ts";
import { closedSuccessor } from "../call/restoring.ts";
import { logService } from "../machines/command.ts";
import type { BadRequest } from "../machines/machine.ts";
import { parseValue } from "../call/values.ts";
import { beginAt } from "./begin.ts";
import { type CatalogResult, encodeCreate, encodeReplace } from "../machines/log/catalog.ts";
import { catalogPosition, hasLeftFirstGroup, orderInCatalog, readCatalog } from "./catalog_calls.ts";
import {
  asCreated,
  encodeAppend,
  encodeAppendPart,
  generationOf,
  type Homed,
  logName,
  plainName,
  storedName,
} from "../machines/log/command.ts";
import { unreachableGroup } from "../replica/replicas.ts";
import { removeFromCatalog } from "./delete.ts";
import {
  checked,
  find,
  type Found,
  hasArrived,
  isLost,
  knownLog,
  notFound,
  relocated,
  withoutConsistency,
} from "./find.ts";
import { tombstoneOffset } from "../machines/log/tombstone.ts";
import { parseLogName } from "./names.ts";
import { parseOffset } from "./offsets.ts";
import type { LogResult } from "../machines/log/outcome.ts";
import { defaultGroup } from "./placement.ts";
import { retainCreated, retentionOf } from "./retain.ts";
import { timeOfMajor } from "../machines/log/time.ts";
import { parseRetention } from "./arguments.ts";
import { groupedBy } from "../memory/grouped.ts";
import { pastMs } from "../call/time.ts";

const ofOutage: readonly ErrorCode[] = ["unreachable", "no-quorum", "timeout"];

const describeCall = peerCall(
  "logs",
  (context, { home, logs, state }: { home: GroupId; logs: Homed[]; state: ReadOptions }, options) =>
    new Logs(context).describe(home, logs, { ...options, ...state }),
);

export class Logs {
  readonly context: Context;

  constructor(context: Context) {
    this.context = context;
  }

  /** Throws `exists-differently`, with the log's group, if the caller requires a different one. */
  async create(
    name: string,
    options: (LogSettings & CallOptions) | undefined,
  ): Promise<LogInfo & { created: boolean }> {
    const { context } = this;
    const retention = options?.retention === undefined ? null : this.parseRetention(options.retention);
    const first = parseOffset(options?.first ?? 0, "first");
    if (first >= tombstoneOffset) {
      throw new CarillonError(
        "bad-request",
        `Cannot start log "${name}" at offset ${first}: the offset is too large`,
      );
    }
    const what = () => `create log "${name}"`;
    const lost = knownLog(context, name);
    // It returns to the group that has lost it, also if it was in another at the time of the backup.
    if (isLost(context, lost, what)) {
      options = { ...options, group: closedSuccessor(context.orderer.topology, lost!.home)!.name };
    }
    const home = options?.group === undefined ? defaultGroup(context, name) : this.#ordinary(options.group);
    // A log that exists is served by its own group, wherever a new one would be placed.
    const asksOwnGroup = options?.group === undefined || context.peers.isReady;
    const known = asksOwnGroup ? context.replicas.catalog().machine.home(name) : undefined;
    context.replicas.catalog();
    context.replicas.log(known !== undefined && isOpen(context.orderer.topology, known) ? known : home);
    const consumers = options?.consumers ?? [];
    checkConsumers(context, consumers);
    const result = await this.#listedElsewhere(name, home, what, options) ??
      await this.#list(name, home, what, options);
    const stored = storedName(name, result.generation);
    const now = knownLog(context, name);
    const listed = now?.name === stored && now.home === result.home
      ? now
      : { name: stored, home: result.home };
    const rest = withoutConsistency(options);
    // Only a replica knows whether the log still exists.
    if (context.peers.isReady && !context.replicas.logs.has(result.home)) context.replicas.log(result.home);
    const there = context.replicas.logs.get(result.home);
    const isNew = result.kind === "found" && result.created;
    if (!isNew && there !== undefined) {
      await ready(context, there.replica, rest, what);
      if (there.machine.isDeleted(listed.name)) {
        // Another client is deleting the log, or was interrupted while doing so.
        // The removal changes nothing that callers see, so it must not keep the call from continuing on another node.
        const uncounted = carrying({ ...rest }, new Effects());
        await removeFromCatalog(context, listed, what, uncounted);
        return await this.create(name, options);
      }
      if (there.machine.isElsewhere(listed.name)) {
        await relocated(context, listed, rest);
        return await this.create(name, options);
      }
    }
    if (result.kind === "differs") {
      const group = groupName(context.orderer.topology, result.home);
      throw new CarillonError(
        "exists-differently",
        `Cannot create log "${name}" in group "${options?.group}": it is in "${group}"`,
        { facts: { log: name, group } },
      );
    }
    const log: Found = { ...listed, ...context.replicas.log(result.home) };
    // Consumers must exist before a new retention policy applies. An existing policy is only compared.
    const hadRetention = retentionOf(context, log) !== null;
    if (!hadRetention) await createConsumers(context, log, consumers, rest);
    if (retention !== null) {
      await retainCreated(context, name, retention, log, isNew, rest).catch((error) => {
        throw isNew ? halfCreated(name, error) : error;
      });
    }
    if (hadRetention) await createConsumers(context, log, consumers, rest);
    // A log that has already reached `first` needs no command.
    if (log.machine.extent(log.name).next < first) await beginAt(context, log, first, rest);
    return { ...await this.changed(log, rest), created: isNew };
  }

  /**
   * A node that lacks the chosen group gets the call if its catalog lists the log in another. It must not create the log,
   * because the call could then no longer be redirected. Returns null in all other cases.
   */
  async #listedElsewhere(
    name: string,
    home: GroupId,
    what: () => string,
    options: (LogSettings & CallOptions) | undefined,
  ): Promise<Exclude<CatalogResult, BadRequest> | null> {
    const { context, context: { peers } } = this;
    const fits = (log: Homed | undefined): boolean => log?.home === home || log?.moved?.origin === home;
    if (options?.group === undefined || peers.has(home) || fits(knownLog(context, name))) return null;
    const log = (await readCatalog(context, withoutConsistency(options), what)).find(name);
    if (log === undefined) throw unreachableGroup(context.orderer, home);
    return fits(log) ? null : { kind: "differs", home: log.home, generation: generationOf(log.name) };
  }

  /**
   * Adds a log to the catalog unless it is listed. The caller checks with its group whether it has been
   * deleted.
   */
  async #list(
    name: string,
    home: GroupId,
    what: () => string,
    options: (LogSettings & CallOptions) | undefined,
  ): Promise<Exclude<CatalogResult, BadRequest>> {
    const { context } = this;
    const isChosen = options?.group !== undefined;
    // Programs create their logs at every start. That must not wait for the configuration group, which spans
    // regions.
    const known = context.replicas.catalog().machine.find(name);
    const replaces = isLost(context, known, what);
    MARK: mark?.("restore: a lost log is replaced", replaces);
    const isUsable = known !== undefined && !replaces &&
      (context.replicas.logs.has(known.home) || context.peers.isReady) &&
      (!isChosen || known.home === home || known.moved?.origin === home);
    if (isUsable && hasLeftFirstGroup(context) && options?.strict !== true) {
      return { kind: "found", home: known.home, generation: generationOf(known.name), created: false };
    }
    const bytes = replaces
      ? encodeReplace(name, known!.home, home, isChosen)
      : encodeCreate(name, home, isChosen);
    const check = (): void => {
      context.restoreGate.check([home], what);
      // The removal of a group waits only for the commands that were proposed before it began.
      if (!isOpen(context.orderer.topology, home)) context.replicas.log(home);
    };
    return (await orderInCatalog<CatalogResult>(context, { bytes, what, options, check })).result;
  }

  /** Lists a log in a group, which this node need not replicate, unless it is listed in any. */
  async listIn(name: string, home: GroupId, options: CallOptions | undefined): Promise<Homed> {
    const result = await this.#list(name, home, () => `create log "${name}"`, options);
    return knownLog(this.context, name) ?? { name: storedName(name, result.generation), home: result.home };
  }

  /** Returns the log's info after a catalog change, with a position at which the change is visible. */
  async changed(log: Homed, options: CallOptions | undefined): Promise<LogInfo> {
    const { context } = this;
    const hosted = context.peers.has(log.home) ? context.replicas.logs.get(log.home) : undefined;
    if (hosted !== undefined && !hosted.machine.isElsewhere(log.name) && hasArrived(context, log)) {
      const position = formatPosition(catalogPosition(context, hosted.replica.applied));
      return { ...await this.info({ ...log, ...hosted }), position };
    }
    const [info = notFound(plainName(log.name))] = await this.#describeAll([log], options);
    return { ...info, position: formatPosition(catalogPosition(context, parsePosition(info.position)!)) };
  }

  async all(options: LogsOptions | undefined): Promise<LogInfo[]> {
    const what = () => "list logs";
    const limit = parseCount(options?.limit, Infinity, Infinity, "limit");
    const cursor = options?.cursor;
    if (cursor !== undefined && !logName.test(cursor)) {
      throw new CarillonError(
        "bad-cursor",
        `Cannot continue after ${JSON.stringify(cursor)}: it is not the name of a log`,
      );
    }
    const machine = await readCatalog(this.context, options, what);
    const logs: LogInfo[] = [];
    const down = options?.consistency === "local" ? new Set<GroupId>() : undefined;
    for (let after = cursor; logs.length < limit;) {
      const listed = machine.all(after, limit - logs.length).map(({ name }) => machine.find(name)!);
      if (listed.length === 0) break;
      after = plainName(listed.at(-1)!.name);
      const described = await this.#describeAll(listed, options, down);
      for (const log of described.sort((a, b) => a.name < b.name ? -1 : 1)) logs.push(log);
    }
    return logs;
  }

  /**
   * Asks the group of each log. Omits those that have been deleted.
   * With `down`, it also omits those of the groups that do not respond, and collects these groups there.
   */
  async #describeAll(
    logs: readonly Homed[],
    options: ReadOptions | undefined,
    down?: Set<GroupId>,
  ): Promise<LogInfo[]> {
    const { context } = this;
    const what = () => "list logs";
    const { signal: _, ...state } = options ?? {};
    const described = await Promise.all(
      Array.from(groupedBy(logs, ({ home }) => home), ([home, logs]) => {
        const nothing = { infos: [], left: [] };
        context.restoreGate.check([home], what);
        const successor = closedSuccessor(context.orderer.topology, home);
        // A local list tells a restore which logs the group had. In the others, they would count as existing data.
        if (successor !== undefined) {
          return down === undefined
            ? nothing
            : { infos: logs.map((log) => asEmpty(log, successor.name)), left: [] };
        }
        const groups = groupsReaching(context.orderer.topology, home);
        const args = { home, logs, state };
        if (down === undefined) {
          return context.peers.call(describeCall, groups, args, { what, options, avoidsLag: true });
        }
        if (down.has(home)) return nothing;
        // A group that hangs must leave time to list the others.
        const timeoutMs = Math.ceil((options?.timeoutMs ?? context.limits.timeoutMs) / 3);
        return context.peers.call(describeCall, groups, args, { what, options: { ...options, timeoutMs } })
          .catch((error: unknown) => {
            if (!(error instanceof CarillonError) || !ofOutage.includes(error.code)) throw error;
            down.add(home);
            return nothing;
          });
      }),
    );
    const infos = described.flatMap(({ infos }) => infos);
    const left = described.flatMap(({ left }) => left);
    if (left.length === 0) return infos;
    const found = await Promise.all(left.map((log) => relocated(context, log, withoutConsistency(options))));
    return infos.concat(await this.#describeAll(found.filter((log) => log !== undefined), options, down));
  }

  /** Describes those of the group's logs that have not been deleted. `left`: those that it has no copy of any more. */
  async describe(
    home: GroupId,
    logs: readonly Homed[],
    options: ReadOptions,
  ): Promise<{ readonly infos: LogInfo[]; readonly left: Homed[] }> {
    const { context } = this;
    const what = () => "list logs";
    const hosted = context.replicas.log(home);
    await ready(context, hosted.replica, options, what);
    if (!logs.every((log) => hasArrived(context, log))) {
      await ready(context, hosted.replica, withoutConsistency(options), what);
    }
    const left: Homed[] = [];
    // A log is deleted in its group before it is removed from the catalog.
    const infos = await Promise.all(
      logs.filter(({ name }) => !hosted.machine.isDeleted(name)).map(async (log) => {
        await readable(context, hosted.replica, logClaim(log.name), options, what)?.catch(
          (error: CarillonError) => {
            // One blocked log must not hide the others. It is listed as it was before the undecided command.
            if (error.code !== "no-quorum") throw error;
          },
        );
        // For the same reason, one that has been handed over is listed as it was then.
        if (context.replicas.logMoves.get(home)?.machine.holding(log.name)?.data !== "none") {
          return [await this.info({ ...log, ...hosted })];
        }
        left.push(log);
        return [];
      }),
    );
    return { infos: infos.flat(), left };
  }

  /** Returns the log's info from this node's replica. */
  async info({ name: stored, replica, machine }: Found): Promise<LogInfo> {
    const name = plainName(stored);
    const group = groupById(this.context.orderer.topology, replica.home).name;
    const extent = machine.extent(stored);
    const position = formatPosition(replica.applied);
    // The log's first run of records may be corrupt. Fall back on an estimate rather than fail.
    const bytes = await Promise.resolve(machine.bytes(stored)).catch(() => machine.roughBytes(stored));
    const retention = retentionOf(this.context, { name: stored, home: replica.home });
    const begin = this.#isTimed ? machine.begin(stored) : null;
    return {
      name,
      generation: generationOf(stored),
      group,
      ...extent,
      bytes,
      ...(retention === null ? {} : { retention }),
      ...(begin === null ? {} : { firstAtMs: pastMs(timeOfMajor(begin), this.context.times()) }),
      position,
    };
  }

  /** Throws `bad-request`. */
  parseRetention(retention: Retention): Retention {
    return parseRetention(retention, this.#isTimed);
  }

  /** Whether positions contain timestamps. */
  get #isTimed(): boolean {
    return this.context.orderer.topology.order.merge === "ts";
  }

  async append(
    names: readonly string[],
    values: readonly Value[],
    options: IdempotentOptions | undefined,
  ): Promise<Appended[]> {
    const { context } = this;
    const records = this.parseBatch(values);
    checkNames(names, context.limits.logsMax);
    const rest = withoutConsistency(options);
    let logs = await Promise.all(names.map((name) => find(context, name, rest)));
    for (let isRetry = false;; isRetry = true) {
      // While one log was awaited, another may have left its group, and that group may have been removed.
      while (logs.some(({ home }) => !hasGroup(context.orderer.topology, home))) {
        logs = await Promise.all(names.map((name) => find(context, name, rest)));
      }
      const appended = await this.#appendTo(logs, records, options, isRetry);
      if (appended !== null) return appended;
      logs = await Promise.all(logs.map((log) => checked(context, log, rest)));
    }
  }

  /** Null if one of the logs may have been deleted or moved, and nothing was appended now. */
  async #appendTo(
    logs: readonly Homed[],
    records: readonly Content[],
    options: IdempotentOptions | undefined,
    isRetry: boolean,
  ): Promise<Appended[] | null> {
    const { context } = this;
    const homes = [...new Set(logs.map(({ home }) => home))];
    const created = logs.map(asCreated);
    const what = () => `append to logs ${logs.map(({ name }) => plainName(name)).join(", ")}`;
    const route = routeTo(context, homes, options, [...new Set(created.map(({ home }) => home))]);
    if (route.groups.length === 1) { for (const home of homes) context.replicas.log(home); }
    const partOf = (group: GroupId): Uint8Array => encodeAppendPart(logs, records, group);
    const command = { ...route, service: logService, bytes: encodeAppend(logs, records, null), partOf, what };
    const needsIdentity = options?.idempotencyKey !== undefined &&
      logs.some(({ moved }) => moved !== undefined);
    const identity = needsIdentity ? encodeAppend(created, records, null) : command.bytes;
    const replies = await orderParts<LogResult | { readonly kind: "repeated" }>(context, {
      ...command,
      identity,
    }, homes);
    if ([...replies.values()].some(({ result: { kind } }) => kind === "gone" || kind === "moved")) {
      return null;
    }
    const appended = new Map<Homed, Appended>();
    for (const [home, reply] of replies) {
      const { result } = reply;
      // Only other groups know the idempotency key. They may have had all the logs at that time.
      if (result.kind === "repeated") continue;
      if (result.kind !== "appended") throw unexpectedResult(what(), home, result);
      const position = formatPosition(reply.position);
      // A replayed result has the logs that the group had at that time. Those of earlier releases do not list them.
      const own = result.indices?.map((index) => logs[index]!) ??
        logs.filter((_, index) => created[index]!.home === home || logs.length === 1);
      if (own.length !== result.parts.length) continue;
      own.forEach((log, index) => {
        const part = result.parts[index]!;
        if (part.first === tombstoneOffset) throw partlyAppended(plainName(log.name), what());
        appended.set(log, { log: plainName(log.name), ...part, position, ...replayed(reply) });
      });
    }
    if (appended.size === logs.length) return logs.map((log) => appended.get(log)!);
    // With a stale catalog, a repeated request misses the group that has the other offsets.
    if (!isRetry) return null;
    throw new CarillonError(
      "key-reused",
      `Cannot ${what()}: it was applied with this idempotency key, but not all groups remember the offsets; nothing was done now`,
    );
  }

  /** Throws `bad-request` for an empty batch, `too-large` with the limit. */
  parseBatch(values: readonly Value[]): Content[] {
    const { limits, cbor } = this.context;
    if (!Array.isArray(values) || values.length === 0) {
      throw new CarillonError("bad-request", "Cannot append: there is no record");
    }
    if (values.length > limits.batchRecordsMax) {
      const limit = limits.batchRecordsMax;
      throw new CarillonError(
        "too-large",
        `Cannot append ${values.length} records at once: at most ${limit} are allowed`,
        {
          facts: { limit },
        },
      );
    }
    let bytes = 0;
    return values.map((value: Value) => {
      const content = parseValue(value, cbor, limits);
      bytes += content.bytes.byteLength;
      if (bytes > limits.batchBytesMax) {
        const limit = limits.batchBytesMax;
        throw new CarillonError("too-large", `Cannot append a batch of more than ${limit} bytes`, {
          facts: { limit },
        });
      }
      return content;
    });
  }

  #ordinary(name: string): GroupId {
    const group = parseGroup(this.context, name);
    if (group.spans.length === 0) return group.id;
    throw new CarillonError("bad-request", `Cannot create a log in group "${name}": it spans others`, {
      facts: { group: name },
    });
  }
}

function asEmpty({ name }: Homed, group: string): LogInfo {
  const extent = { first: 0, next: 0, bytes: 0 };
  return {
    name: plainName(name),
    generation: generationOf(name),
    group,
    ...extent,
    position: formatPosition(start),
  };
}

export function unexpectedResult(
  what: string,
  home: GroupId,
  result: { readonly kind: string },
): CarillonError {
  return new CarillonError("internal", `Cannot ${what}: group ${home} answered "${result.kind}"`, {
    outcome: "unknown",
  });
}

/** Throws `bad-request` or `too-large`. */
export function checkNames(names: readonly string[], max: number): void {
  if (!Array.isArray(names) || names.length === 0) {
    throw new CarillonError("bad-request", "Cannot append: no log is named");
  }
  if (names.length > max) {
    throw new CarillonError(
      "too-large",
      `Cannot append to ${names.length} logs at once: at most ${max} are allowed`,
      {
        facts: { limit: max },
      },
    );
  }
  const seen = new Set<string>();
  for (const name of names as readonly string[]) {
    if (seen.has(parseLogName(name))) {
      throw new CarillonError("bad-request", `Cannot append: log "${name}" is named twice`);
    }
    seen.add(name);
  }
}

/** The log was deleted in its group, while the other groups, unaware of that, appended their parts. */
function partlyAppended(name: string, what: string): CarillonError {
  return new CarillonError(
    "not-found",
    `Cannot ${what}: log "${name}" has been deleted or moved; the logs of other groups have the records`,
    { outcome: "applied", facts: { log: name } },
  );
}

/** The log exists, but its retention could not be set. */
function halfCreated(name: string, cause: unknown): CarillonError {
  const { code, message, retryable } = cause instanceof CarillonError
    ? cause
    : new CarillonError("internal", String(cause));
  return new CarillonError(
    code,
    `${message}. Log "${name}" exists now and keeps everything; create it again, or run: carillon log retain ${name}`,
    { outcome: "unknown", retryable, cause },
  );
}
