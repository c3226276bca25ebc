/**
 * A caller's horizon is the moment since which its credential has existed. Without the right `history`, it gets no value
 * that was gone by then (docs/design/security.md#the-horizon).
 *
 * An earlier position is not refused as such, because the current position of a quiet group may be years old. What is read
 * there is compared with the state at the horizon instead.
 */
import type { CarillonError } from "../../core/errors.ts";
import { formatPosition, parsePosition } from "../../core/position.ts";
import { errorFrom } from "../../core/reasons.ts";
import type * as api from "../../services/api.ts";
import type { Entry, Moment, Version } from "../../services/api.ts";
import { isPosition } from "../../services/call/arguments/moment.ts";
import type { Context } from "../../services/call/context.ts";
import { limitsOf } from "../../services/dispatch/gather/linearizable.ts";
import { positionAt } from "../../services/kv/as_of.ts";
import { list } from "../../services/kv/list.ts";
import type { Horizon } from "../../services/kv/withholding.ts";
import { binaryBytes, binaryString } from "../../services/memory/bytes.ts";
import { InvokedKv, kvOperations } from "../../services/operations/kv.ts";
import { callOn, type Operation } from "../../services/operations/operation.ts";
import type { CredentialStore } from "../security/credentials/store.ts";
import type { Caller } from "./caller.ts";
import { needsOf } from "./intents.ts";
import { Recent } from "./jwt/recent.ts";
import type { Need } from "./needs.ts";
import type { Policy } from "./policy.ts";

/** The horizon under the merge `rr`, whose positions have no times. It stands for the current state. */
const present: Version = "f".repeat(20);
const continuationsMax = 4_096;
/** The longest pause between two pages that a renewed JWT bridges. */
const continuationMs = 60_000;

export interface HorizonsOptions {
  readonly context: Context | undefined;
  readonly credentials: CredentialStore;
  readonly policy: Policy;
  /** Unix milliseconds. */
  readonly nowMs: () => number;
}

export class Horizons {
  readonly #options: HorizonsOptions;
  readonly #positions = new WeakMap<Caller, readonly [usual: Version, ofLaterPages: Version]>();
  readonly #continuations = new Recent<number>(continuationsMax);

  constructor(options: HorizonsOptions) {
    this.#options = options;
  }

  /**
   * Null if the caller may read all history of the keys that it needs. For a later page of a listing, a JWT counts from its
   * `iat` itself, because the first page may have been read within that second at another node.
   */
  of(caller: Caller, needs: readonly Need[], isLaterPage: boolean = false): Version | null {
    const { context, credentials, policy, nowMs } = this.#options;
    const isFree = (need: Need): boolean =>
      need.resource !== "keys" || policy.allows(caller, { ...need, right: "history" });
    if (caller.credential === null || needs.every(isFree)) return null;
    if (context?.orderer.topology.order.merge !== "ts") return present;
    if (!this.#positions.has(caller)) {
      const { credential, claims } = caller;
      const created = credentials.createdAt(credential) ??
        positionAgo(context, credentials.firstLoads.msAgo(credential.hash));
      const since = (ms: number): Version => {
        const issued = positionAgo(context, Math.max(0, nowMs() - ms));
        return issued > created ? issued : created;
      };
      this.#positions.set(
        caller,
        claims === null
          ? [created, created]
          : [since(claims.existedAtMs), since(Math.min(claims.issuedAtMs, claims.existedAtMs))],
      );
    }
    return this.#positions.get(caller)![isLaterPage ? 1 : 0];
  }

  /** Moves a horizon from `of` back, if a token of the configuration file has existed before this process. */
  async settle({ credential }: Caller, horizon: Version): Promise<Version> {
    if (horizon === present) return horizon;
    const { credentials } = this.#options;
    const recorded = await credentials.firstLoads.recorded(credential?.hash, () => credentials.catchUp());
    return recorded !== undefined && recorded < horizon ? recorded : horizon;
  }

  positionAt(moment: Moment): Version {
    const { context } = this.#options;
    return context === undefined ? moment as Version : positionAt(context, moment);
  }

  /** Lets the same token, or any JWT of the same subject, continue what it was allowed to begin. */
  expect(caller: Caller, step: string): void {
    this.#continuations.set(stepOf(caller, step), this.#options.nowMs());
  }

  expects(caller: Caller, step: string): boolean {
    const expectedAtMs = this.#continuations.get(stepOf(caller, step)) ?? -Infinity;
    return this.#options.nowMs() < expectedAtMs + continuationMs;
  }
}

/** Overrides every method that takes a position or a time, except `getMany`, which the guard has split into reads. */
export class KvWithinHorizon extends InvokedKv {
  readonly #kv: api.PurgingKv;
  readonly #horizons: Horizons;
  readonly #caller: Caller;

  constructor(kv: api.PurgingKv, horizons: Horizons, caller: Caller) {
    super({ invoke: (operation, args) => callOn(kv, operation, args) });
    this.#kv = kv;
    this.#horizons = horizons;
    this.#caller = caller;
  }

  override get(key: api.Key, options?: api.KvReadOptions): Promise<Entry | null> {
    return options?.at === undefined
      ? this.#kv.get(key, options)
      : this.read(key, options).then(({ entry }) => entry);
  }

  override read(key: api.Key, options?: api.KvReadOptions): ReturnType<api.Kv["read"]> {
    const reading = this.#kv.read(key, options);
    return options?.at === undefined ? reading : reading.then(async (read) => {
      const horizon = read.entry && await this.#after(read.position, kvOperations.read, key);
      if (horizon !== null && await this.#isGone(read.entry!, horizon, options)) throw this.#refusal(horizon);
      return read;
    });
  }

  override async scan(options: api.ScanOptions = {}): Promise<api.Page> {
    const page = await this.#kv.scan(options);
    const { position, cursor, entries } = page;
    // A cursor may hold a position too.
    const isCurrent = options.at === undefined && options.cursor === undefined;
    const horizon = isCurrent
      ? null
      : await this.#after(position, kvOperations.scan, options, options.at === undefined);
    if (
      horizon !== null && !this.#horizons.expects(this.#caller, nextPage(options, position, options.cursor))
    ) {
      // That says nothing about the next page.
      await this.#refuseGone(entries, horizon, options);
    } else if (cursor !== null) this.#horizons.expect(this.#caller, nextPage(options, position, cursor));
    return page;
  }

  override list(options?: api.ScanOptions): AsyncIterable<Entry> {
    return list(this, options);
  }

  override async count(options: api.CountOptions = {}): Promise<api.Counted> {
    const counted = await this.#kv.count(options);
    const horizon = options.at === undefined
      ? null
      : await this.#after(counted.position, kvOperations.count, options);
    if (horizon === null) return counted;
    const later = await this.#kv.count({ ...boundsOf(options), ...stateAt(horizon, options) });
    if (later.count < counted.count) throw this.#refusal(horizon);
    return counted;
  }

  override async revert(...[range, moment, options]: Parameters<api.Kv["revert"]>): Promise<api.Reverted> {
    // A step follows the two positions that begin its cursor, whatever the moment.
    const given = options?.cursor?.match(/^([0-9a-f]{20})([0-9a-f]{20})/)?.slice(1);
    const positions = given ?? [this.#horizons.positionAt(moment)];
    const [need] = needsOf(kvOperations.revert as Operation, [range]) as [
      Need & { readonly resource: "keys" },
    ];
    const bounds = { start: binaryBytes(need.from), ...need.to !== null && { end: binaryBytes(need.to) } };
    for (const at of positions) {
      const horizon = await this.#after(at, kvOperations.revert, range);
      const step = JSON.stringify([at, need.from, need.to]);
      if (horizon === null || given && this.#horizons.expects(this.#caller, step)) continue;
      const scan = { ...bounds, ...limitsOf(options), at, keysOnly: true };
      let cursor: string | null = null;
      do {
        const page: api.Page = await this.#kv.scan({ ...scan, ...cursor !== null && { cursor } });
        await this.#refuseGone(page.entries, horizon, scan);
        cursor = page.cursor;
      } while (cursor !== null);
    }
    // Some mistakes are refused only for a time, which the next call replaces with its position.
    if (!given && !isPosition(moment)) {
      await this.#kv.revert(range, moment, { ...options, dryRun: true, paged: true });
    }
    const reverted = await this.#kv.revert(range, given ? moment : positions[0]!, options);
    if (reverted.cursor === null) return reverted;
    for (const at of [reverted.to, reverted.from]) {
      this.#horizons.expect(this.#caller, JSON.stringify([at, need.from, need.to]));
    }
    return reverted;
  }

  override watch(range: api.WatchRange, options?: api.WatchOptions): api.Watch {
    if (options?.after === undefined) return this.#kv.watch(range, options);
    const after = this.#horizons.positionAt(options.after);
    const position = this.#horizons.of(this.#caller, needsOf(kvOperations.watch as Operation, [range]));
    if (position === null || position <= after) return this.#kv.watch(range, { ...options, after });
    // A reader with a position wants to become current. One with a time asks for the history itself.
    const resumes = isPosition(options.after);
    const withholds = async (entry: Entry): Promise<boolean> => {
      const settled = await this.#horizons.settle(this.#caller, position);
      const isGone = entry.version <= settled && await this.#isGone(entry, settled, options);
      if (isGone && !resumes) throw this.#refusal(settled);
      return isGone;
    };
    const horizon: Horizon = { position, withholds };
    return this.#kv.watch(range, { ...options, after, horizon } as api.WatchOptions);
  }

  /** The horizon for the keys of a call, if it is after the position. */
  async #after(
    position: Version,
    operation: Operation<never>,
    keys: unknown,
    isLaterPage: boolean = false,
  ): Promise<Version | null> {
    const horizon = this.#horizons.of(this.#caller, needsOf(operation as Operation, [keys]), isLaterPage);
    if (horizon === null || horizon <= position) return null;
    const settled = await this.#horizons.settle(this.#caller, horizon);
    return position < settled ? settled : null;
  }

  async #isGone({ keyBytes, version }: Entry, horizon: Version, options: api.CallOptions): Promise<boolean> {
    return (await this.#kv.get(keyBytes, stateAt(horizon, options)))?.version !== version;
  }

  async #refuseGone(page: readonly Entry[], horizon: Version, options: api.ScanOptions): Promise<void> {
    const entries = options.reverse ? page.toReversed() : page;
    const { prefix, end } = options;
    for (let found = 0; found < entries.length;) {
      const rest = {
        ...boundsOf({ prefix, end }),
        start: entries[found]!.keyBytes,
        limit: entries.length - found,
      };
      const later = await this.#kv.scan({ ...rest, keysOnly: true, ...stateAt(horizon, options) });
      const before = found;
      // Other keys may have been created in between.
      for (const one of later.entries) if (isSame(one, entries[found])) found++;
      if (found === before) throw this.#refusal(horizon);
    }
  }

  #refusal(horizon: Version): CarillonError {
    const { name, claims } = this.#caller;
    const since = claims === null ? `token "${name}"` : `this JWT of issuer "${name}"`;
    const gone = horizon === present ? "are gone" : `were gone before ${since} is known to have existed`;
    return errorFrom("compacted", {
      action: "go back that far",
      text: `some of the values ${gone}`,
      remark:
        `. Nothing was changed; use a later position, or a credential with the right "history" on these keys, ` +
        "as in the grant 'PREFIX*=read,history'",
    }, { facts: { right: "history", credential: name, ...horizon !== present && { oldest: horizon } } });
  }
}

/** Counts from the hybrid clock, which may have given a recent deletion a timestamp in the future. Throws `joining`. */
function positionAgo(context: Context, ms: number): Version {
  const now = parsePosition(positionAt(context, "0s ago"))!;
  const major = Math.floor(now.major + context.times().ahead - ms * 1_000);
  return formatPosition({ ...now, major: Math.max(0, major) });
}

/** A token that is created again under its name is another caller. */
function stepOf({ scope, tenant, credential }: Caller, step: string): string {
  return `${scope} ${tenant} ${credential?.hash} ${step}`;
}

function nextPage(options: api.ScanOptions, position: Version, cursor: string | undefined): string {
  return JSON.stringify([position, cursor, needsOf(kvOperations.scan as Operation, [options])]);
}

function stateAt(horizon: Version, options: api.CallOptions): api.KvReadOptions {
  return { ...limitsOf(options), ...horizon !== present && { at: horizon } };
}

function boundsOf(
  { prefix, start, end }: { readonly [Name in keyof api.KeyBounds]: api.Key | undefined },
): api.KeyBounds {
  return {
    ...prefix !== undefined && { prefix },
    ...start !== undefined && { start },
    ...end !== undefined && { end },
  };
}

function isSame(a: Entry, b: Entry | undefined): boolean {
  return a.version === b?.version && binaryString(a.keyBytes) === binaryString(b.keyBytes);
}
