/** What the operations on logs share: their entries in the catalog, their info at this node's replica, and their arguments. */
import { CarillonError } from "../../core/errors.ts";
import type { GroupId } from "../../core/ids.ts";
import { mark } from "../../core/mark.ts";
import { formatPosition } from "../../core/position.ts";
import { groupById, isOpen } from "../../core/topology.ts";
import type { CallOptions, LogInfo, LogSettings, ReadOptions, Retention, Value } from "../api.ts";
import type { Context } from "../call/context.ts";
import type { Content } from "../memory/content.ts";
import { readable } from "../call/reads/blocked.ts";
import { logClaim } from "../machines/parking/claims.ts";
import { createWithinQuotas } from "../call/quotas/new_log.ts";
import { ready } from "../call/ready.ts";
import type { BadRequest } from "../machines/machine.ts";
import { parseValue } from "../call/arguments/values.ts";
import {
  type CatalogResult,
  encodeCreate,
  encodeCreateBeside,
  encodeCreateRanked,
  encodeReplace,
  type Fenced,
  type Outdated,
} from "../machines/log/catalog.ts";
import { hasLeftFirstGroup, orderInCatalog, readCatalog, trustedEntry } from "./catalog_calls.ts";
import { generationOf, type Homed, plainName, storedName } from "../machines/log/command.ts";
import { type Found, hasArrived, isLost, knownLog, withoutConsistency } from "./find.ts";
import { defaultGroup, isPlacedLikeKey } from "./placement.ts";
import { retentionOf } from "./retain.ts";
import { timeOfMajor } from "../machines/log/time.ts";
import { parseRetention } from "./arguments.ts";
import { pastMs } from "../call/time.ts";
import { untilBegun } from "../call/ordering/new_groups.ts";
import { awaitsConsumer } from "./consumers.ts";
import { pastFence, rankOf, readConfiguration } from "./fences.ts";

type Listing = Exclude<CatalogResult, BadRequest>;

export class Logs {
  readonly context: Context;

  constructor(context: Context) {
    this.context = context;
  }

  /**
   * Adds a log to the catalog unless it is listed. The caller checks with its group whether it has been
   * deleted. Returns null if the log belongs at the key of its name, and that has left `home`. A dead-letter log
   * goes where its `queue` is by then.
   */
  async list(
    name: string,
    home: GroupId,
    what: () => string,
    options: (LogSettings & CallOptions) | undefined,
    queue?: string,
  ): Promise<Listing | null> {
    const { context } = this;
    const isChosen = options?.group !== undefined;
    // Programs create their logs at every start. That must not wait for the configuration group, which spans
    // regions.
    const known = trustedEntry(context, name);
    const replaces = isLost(context, known, what);
    MARK: mark?.("restore: a lost log is replaced", replaces, known?.home ?? home);
    const isUsable = known !== undefined && !replaces &&
      (!isChosen || known.home === home || known.moved?.origin === home);
    if (isUsable && hasLeftFirstGroup(context) && options?.strict !== true) {
      return { kind: "found", home: known.home, generation: generationOf(known.name), created: false };
    }
    const isAtKey = !isChosen && !replaces && queue === undefined && isPlacedLikeKey(name);
    const check = (): void => {
      context.restoreGate.check([home], what);
      if (!isOpen(context.orderer.topology, home)) context.replicas.log(home);
    };
    const beginning = untilBegun(context, [home], what, options);
    if (beginning !== null) await beginning;
    if (mayRepeatTimes(context, name)) {
      await new Promise<void>((resolve) => context.after(nextMillisecondMs, resolve));
    }
    const order = (bytes: Uint8Array, isNew: boolean): Promise<Listing | Outdated> =>
      pastFence<Listing | Outdated>(
        context,
        bytes,
        what,
        async (bytes) =>
          (await orderInCatalog<Listing | Fenced | Outdated>(context, { bytes, what, options, isNew, check }))
            .result,
      );
    const create = async (): Promise<Listing | null> => {
      // No move can fence its prefix before the upgrade is finished.
      let mustRead = isAtKey && !context.upgraded.isFinished && hasLeftFirstGroup(context);
      for (let passed = 0;; mustRead = true) {
        if (mustRead) await readConfiguration(context, what, withoutConsistency(options));
        if (isAtKey && defaultGroup(context, name) !== home) return null;
        const isRanked = isAtKey && (passed > 0 || context.replicas.catalog().machine.rankRequired(name) > 0);
        const isBeside = queue !== undefined && context.upgraded.isFinished;
        const bytes = replaces
          ? encodeReplace(name, known!.home, home, isChosen)
          : isBeside
          ? encodeCreateBeside(name, home, queue)
          : isRanked
          ? encodeCreateRanked(name, home, Math.max(passed, rankOf(context.orderer.topology)))
          : encodeCreate(name, home, isChosen, isAtKey);
        const result = await order(bytes, isRanked || isBeside);
        if (result.kind !== "stale") return result;
        MARK: mark?.("job: the catalog refuses a late log", true, home);
        // A configuration that is read after a fence is recent enough for it, even if a recovery has lost versions.
        passed = result.rank;
      }
    };
    if (!context.obeysQuotas || !context.quotas.rules.covers(name)) return await create();
    const catchUp = (waiting: CallOptions): Promise<unknown> => readCatalog(context, waiting, what);
    return await createWithinQuotas(
      context,
      { name, group: home, purpose: queue === undefined ? undefined : "completion" },
      { what, options, catchUp },
      create,
    );
  }

  /** Lists a log in the group of `queue`, which this node need not replicate, unless it is listed in any. */
  async listIn(name: string, home: GroupId, queue: string, options: CallOptions | undefined): Promise<Homed> {
    const result = (await this.list(name, home, () => `create log "${name}"`, options, queue))!;
    return knownLog(this.context, name) ?? { name: storedName(name, result.generation), home: result.home };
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
        await readable(context, hosted.replica, logClaim(log.name), options, what);
        // A log that has been handed over must not hide the others, so it is listed as it was then.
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
      ...awaitsConsumer(this.context, { name: stored, home: replica.home }) && { awaitsConsumer: true },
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

/** Timestamps may run at half speed, and a timer may be a millisecond early. */
const nextMillisecondMs = 4;

/**
 * Whether a log of this name may have been deleted in the current millisecond. A new record could then have the offset, bytes and
 * append time of an old one, and with them its job key.
 */
function mayRepeatTimes(context: Context, name: string): boolean {
  const [{ machine, replica }, now] = [context.replicas.catalog(), context.now()];
  return now > 0 && machine.wasDeleted(name) && timeOfMajor(now) <= timeOfMajor(replica.applied.major);
}
