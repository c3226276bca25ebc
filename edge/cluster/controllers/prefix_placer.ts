/** `place` and `locate` on one node. `place` adds a job to the configuration, and waits until this node sees it end. */
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import { errorFrom, partsOf, reworded } from "../../../core/reasons.ts";
import type { Topology } from "../../../core/topology.ts";
import type { Located, LocateOptions, Placed, PlaceOptions, ReadOptions } from "../../../services/api.ts";
import { sleep } from "../../../services/call/activities.ts";
import { checkDuration } from "../../../services/call/arguments/duration.ts";
import { Effects, effectsOf } from "../../../services/call/effects.ts";
import { refuseNeighbours } from "../../../services/call/arguments/neighbours.ts";
import { defaultServiceLimits } from "../../../services/limits.ts";
import type { LogSelection } from "../../../services/log/selection.ts";
import { parseBound } from "../../../services/machines/keys.ts";
import type { ConfigStore } from "../store/config_store.ts";
import { type ClusterDocument, initialDocument } from "../document/document.ts";
import { lastJobOf, mayBePlacedSince, withLastJob } from "../changes/last_placements.ts";
import { jobFor } from "../changes/move_jobs.ts";
import {
  earlierJob,
  hasArrived,
  locationOf,
  type Obstacle,
  obstacleOf,
  planPlacement,
  withLogAtKey,
  withPlacement,
} from "../changes/prefix_homes.ts";
import { quote } from "../document/refusals.ts";

const placeTimeoutMs = 30_000;
/** The group of a new log is checked again while that fails, or other moves are in the way. */
const checkRetryMs = 1_000;
const checkRetryMsMax = 30_000;

export interface PlacerOptions {
  readonly configStore: Pick<ConfigStore, "change" | "current" | "document" | "newest">;
  readonly topology: Topology;
  /** The groups that have some of these logs. */
  readonly homesOf: (selection: LogSelection, options: ReadOptions) => Promise<readonly GroupId[]>;
  /** The groups without a quorum. */
  readonly lost: () => readonly GroupId[];
  readonly after: (ms: number, callback: () => void) => () => void;
}

/** Runs the change that starts a move, and records it. */
type Audit = (start: () => Promise<ClusterDocument>) => Promise<ClusterDocument>;

interface Call {
  readonly signal: AbortSignal;
  readonly effects: Effects;
  /** Once the move is in the configuration: what a caller needs to go on waiting for it. */
  begun: { readonly job: number } & Partial<Placed> | null;
  obstacle?: (job: number) => Obstacle | undefined;
}

interface Waiter {
  /** Of the document that has the job. */
  readonly version: number;
  readonly job: number | undefined;
  readonly resolve: () => void;
}

export class PrefixPlacer {
  readonly #options: PlacerOptions;
  readonly #waiters = new Set<Waiter>();
  /** Fails each call in progress. */
  readonly #onClose = new Set<() => void>();
  #adopted: ClusterDocument | null;
  readonly #closing = new AbortController();

  constructor(options: PlacerOptions) {
    this.#options = options;
    this.#adopted = options.configStore.document;
  }

  close(): void {
    this.#closing.abort();
    for (const fail of this.#onClose) fail();
  }

  /** Call this when the node routes by a new document. */
  onAdopted(document: ClusterDocument): void {
    this.#adopted = document;
    if (this.#waiters.size === 0) return;
    const jobs = new Set<number | undefined>(document.moveJobs?.map(({ id }) => id));
    for (const { version, job, resolve } of this.#waiters) {
      if (document.version >= version && !jobs.has(job)) resolve();
    }
  }

  async place(prefix: string, region: string, options: PlaceOptions, audit: Audit): Promise<Placed> {
    const { dryRun = false, keepHistory = false, timeoutMs = placeTimeoutMs, job: resumed, lastJob } =
      options;
    const { configStore, lost } = this.#options;
    const what = `place ${quote(prefix)} in ${quote(region)}`;
    refuseNeighbours(what, { prefix }, options);
    return await this.#bounded(what, { ...options, timeoutMs }, async (call) => {
      const { signal, effects } = call;
      call.obstacle = (job) =>
        configStore.newest ? obstacleOf(configStore.newest, prefix, job, lost()) : undefined;
      const isKnown = resumed !== undefined && resumed > 0;
      if (isKnown && !dryRun) call.begun = { job: resumed };
      const [seen, homes] = await this.#read(prefix, { signal });
      const wish = { prefix, region, keepHistory: keepHistory && !isKnown, homes };
      let { request, placed } = planPlacement(seen, wish);
      const earlier = resumed === undefined ? undefined : earlierJob(seen, request, resumed);
      const onlyWaits = isKnown || earlier !== undefined;
      const startsJob = (current: ClusterDocument, next: ClusterDocument): boolean => {
        if (next.moveJobsStarted === current.moveJobsStarted) return false;
        if (lastJob !== undefined && !dryRun && mayBePlacedSince(current, prefix, lastJob)) {
          throw placedSince(what, lastJobOf(current));
        }
        return true;
      };
      const start = (): Promise<ClusterDocument> =>
        configStore.change((current) => {
          ({ request, placed } = planPlacement(current, wish));
          const next = withPlacement(current, request);
          return startsJob(current, next) ? withLastJob(next, prefix) : next;
        }, { actor: "place", dryRun, logHomes: homes, effects, signal });
      const isNeeded = !onlyWaits && withPlacement(seen, request) !== seen;
      const document = isNeeded ? await (dryRun ? start() : audit(start)) : seen;
      if (dryRun) return lastJob === undefined ? placed : { ...placed, lastJob: lastJobOf(seen) };
      const job = (onlyWaits ? earlier : jobFor(document, request))?.id;
      if (job !== undefined) call.begun = { job, from: placed.from, endsHistory: placed.endsHistory };
      await this.#untilEnded(document.version, job, signal);
      if (!isNeeded && call.begun === null) return placed;
      const now = await this.#options.homesOf({ prefix }, { signal });
      const latest = configStore.document ?? document;
      const located = locationOf(latest, prefix, now);
      if (hasArrived(latest, located, placed)) return placed;
      // A job moves nothing outside its prefix, so the message names no other tenant.
      const failure = configStore.document?.failedMoves?.find((one) => job !== undefined && one.job === job);
      if (failure !== undefined) {
        throw new CarillonError("exists-differently", failure.message, {
          outcome: "unknown",
          facts: { prefix },
        });
      }
      throw errorFrom("exists-differently", {
        kind: "move-cancelled",
        action: what,
        text: "the move was cancelled, or another one has followed it",
        remark: `. Its keys and logs are in ${
          located.homes.map(({ group }) => `group ${group}`).join(" and ") || "the group for global data"
        }, and all are intact; repeat the call to try again`,
      }, { outcome: "unknown", facts: { prefix } });
    });
  }

  locate(prefix: string, options: LocateOptions): Promise<Located> {
    return this.#bounded(`locate ${quote(prefix)}`, options, async ({ signal }) => {
      const [document, homes] = await this.#read(prefix, {
        signal,
        ...options.local && { consistency: "local" },
      });
      return locationOf(document, prefix, homes);
    });
  }

  /**
   * Call this after creating a log in the group that had the key of its name. It covers the moves that set no fence in the
   * catalog: those of keys alone, and all during an upgrade (docs/design/placement.md#move-jobs).
   */
  async checkNewLog(name: string, home: GroupId): Promise<void> {
    const { configStore, topology, homesOf, after, lost } = this.#options;
    const { signal } = this.#closing;
    for (let tries = 1; topology.groups.length > 1 && !signal.aborted; tries++) {
      try {
        const seen = await configStore.current(signal);
        let next = withLogAtKey(seen, name, home, lost());
        // Several nodes check the same log.
        if (next !== seen && !(await homesOf({ name }, { signal })).includes(home)) return;
        if (next !== null && next !== seen) {
          await configStore.change(
            (current) => (next = withLogAtKey(current, name, home, lost())) ?? current,
            {
              actor: "reconciler",
              signal,
            },
          );
        }
        if (next !== null) return;
      } catch (error) {
        if (!(error instanceof CarillonError)) throw error;
      }
      await sleep(after, Math.min(tries * checkRetryMs, checkRetryMsMax), signal);
    }
  }

  /** The configuration, and the groups that have logs with the prefix. */
  async #read(prefix: string, options: ReadOptions): Promise<[ClusterDocument, readonly GroupId[]]> {
    const { configStore, topology, homesOf } = this.#options;
    parseBound(prefix, defaultServiceLimits.keyBytesMax);
    const [document, homes] = await Promise.all([
      options.consistency === "local" ? configStore.newest : configStore.current(options.signal),
      homesOf({ prefix }, options),
    ]);
    return [document ?? initialDocument(topology, {}), homes];
  }

  #untilEnded(version: number, job: number | undefined, signal: AbortSignal): Promise<void> {
    const adopted = this.#adopted;
    if ((adopted?.version ?? 0) >= version && !adopted?.moveJobs?.some(({ id }) => id === job)) {
      return Promise.resolve();
    }
    return new Promise((resolve, reject) => {
      signal.throwIfAborted();
      const waiter = {
        version,
        job,
        resolve: (): void => {
          this.#waiters.delete(waiter);
          resolve();
        },
      };
      this.#waiters.add(waiter);
      signal.addEventListener("abort", () => this.#waiters.delete(waiter) && reject(signal.reason));
    });
  }

  /** Rejects as soon as the time is up, the caller cancels, or the node closes, and says what became of the move. */
  #bounded<T>(what: string, options: LocateOptions, run: (call: Call) => Promise<T>): Promise<T> {
    const { signal, timeoutMs = defaultServiceLimits.timeoutMs } = options;
    const stop = new AbortController();
    const call: Call = { signal: stop.signal, effects: effectsOf(options) ?? new Effects(), begun: null };
    return new Promise<T>((resolve, reject) => {
      checkDuration(timeoutMs, "timeoutMs", { minMs: 1 });
      const fail = (code: "timeout" | "cancelled" | "closed", why: string): void => {
        const isUntouched = !call.begun && call.effects.none;
        const state = isUntouched
          ? "Nothing was changed"
          : `The move ${call.begun ? "continues" : "may have begun"}; repeat the call to wait for it`;
        const obstacle = code === "timeout" && call.begun ? call.obstacle?.(call.begun.job) : undefined;
        const remark = obstacle ? `. ${state}. ${obstacle.text}` : `. ${state}`;
        reject(
          errorFrom(code, { kind: "not-placed-yet", text: `Cannot ${what}${why}`, remark }, {
            outcome: isUntouched ? "none" : "unknown",
            retryable: code === "timeout",
            facts: call.begun
              ? { isMoving: true, ...call.begun, ...obstacle && { blockedBy: obstacle.blockedBy } }
              : {},
          }),
        );
        cleanUp();
        stop.abort();
      };
      const onAbort = (): void => fail("cancelled", ": the caller cancelled the call");
      const onClose = (): void => fail("closed", ": this node is closed");
      const cancelTimer = this.#options.after(timeoutMs, () => fail("timeout", ` within ${timeoutMs} ms`));
      const cleanUp = (): void => {
        cancelTimer();
        this.#onClose.delete(onClose);
        signal?.removeEventListener("abort", onAbort);
      };
      if (this.#closing.signal.aborted) return onClose();
      if (signal?.aborted) return onAbort();
      this.#onClose.add(onClose);
      signal?.addEventListener("abort", onAbort);
      run(call).then(resolve, (error) => reject(explained(error, what, call))).finally(cleanUp);
    });
  }
}

function placedSince(what: string, lastJob: number): CarillonError {
  MARK: mark?.("place: the prefix may have been placed since the dry run");
  return errorFrom("exists-differently", {
    action: what,
    text: "another request may have placed it since the dry run",
    remark: "; this one has changed nothing, so repeat both to place it",
  }, { facts: { lastJob } });
}

/** Errors of the configuration store would speak of another action. */
function explained(error: unknown, what: string, { effects, begun }: Call): unknown {
  if (!(error instanceof CarillonError)) return error;
  const action = partsOf(error).action && what;
  if (error.outcome !== "none" || effects.none && !begun) return reworded(error, { action });
  const remark = ". The move may be complete; repeat the call to find out";
  return reworded(error, { action, remark, next: undefined }, { outcome: "unknown" });
}
