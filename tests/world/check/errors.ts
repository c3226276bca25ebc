/**
 * Every error needs an explanation: the caller has asked for it, or a cause that fits its code has reached the call's
 * nodes or groups, during the call or shortly before. All failed calls and ended streams of clients, adapters and operators come here.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId, Millis, NodeId } from "../../../core/ids.ts";
import type { ErrorKind } from "../../../core/reason_kinds.ts";
import { groupName } from "../../../core/topology.ts";
import type { ExcuseName } from "../../search/excuses.ts";
import { excused } from "../../search/excusing.ts";
import { Violation } from "../../sim/oracle/violation.ts";
import type { World } from "../world.ts";
import type { Scope } from "./availability.ts";
import { BackOffs } from "./back_offs.ts";
import { type Cause, Causes } from "./causes.ts";
import { settleMs } from "./disturbances.ts";
import { type Code, type Expected, type Facts, factsOf, type Failure, isExpected } from "./facts.ts";
import { reportsLoweredLimit } from "./limits.ts";
import { LostRegion } from "./lost_region.ts";

export { type Code, type Expected, isExpected };

export interface Attempt extends Scope {
  readonly who: string;
  /** The client, whichever node it calls. */
  readonly caller?: string;
  /** Known only for operations of `kv`. */
  readonly idempotencyKey?: string | undefined;
  /** Default `call`. */
  readonly kind?: keyof typeof explanations;
  /** The node in whose process the caller runs. */
  readonly embeddedIn?: NodeId | undefined;
  readonly expects?: Expected | undefined;
}

/**
 * `no quorum` and `a fail-over`: see availability.ts. `an outage`: no quorum for some time.
 * `haste`: the caller has waited for less than a call may take.
 * `a lost region`: it has waited no longer than lost_region.ts allows.
 * `a recovery`: one of its groups has lost writes, and the cluster has not settled since.
 * `an earlier change`: at any time, since the first attempt of a resend may be of any age.
 * `a lowered limit`: see limits.ts.
 * `a forwarded attempt`: a process has ended during an earlier attempt of the call, which it may have passed to another node.
 */
type Explanation =
  | Exclude<Cause, "a disturbance">
  | "no quorum"
  | "an outage"
  | "a fail-over"
  | "haste"
  | "a lost region"
  | "lost writes"
  | "a recovery"
  | "an earlier change"
  | "a forwarded attempt"
  | "a lowered limit";
type Table = Partial<Record<Code, readonly Explanation[]>>;

const excuseOf: Readonly<Record<Explanation, ExcuseName>> = {
  "no quorum": "quorum-disturbed",
  "an outage": "no-quorum",
  "a fail-over": "fail-over",
  "haste": "short-timeout",
  "a lost region": "lost-region-pause",
  "lost writes": "lost-history",
  "a recovery": "recovery-in-progress",
  "a restart": "node-down",
  "a cut to the clients": "client-cut",
  "a wrong clock": "wrong-clock",
  "a handover": "leadership-transfer",
  "a full disk": "full-disk",
  "a late report": "full-disk",
  "a damaged file": "damaged-file",
  "a change": "change-in-progress",
  "a lowered limit": "lowered-limit",
  "an erasure": "moved-history",
  "the older protocol": "unvoted-retry",
  "a short lease": "short-lease",
  "a short log": "skipped-result",
  "an earlier change": "resend-after-move",
  "an abandoned call": "abandoned-call",
  "a forwarded attempt": "abandoned-call",
};

/** What can keep a group from deciding for a moment, or a replica from following it. */
const pause: readonly Explanation[] = [
  "no quorum",
  "a recovery",
  "a fail-over",
  "a change",
  "a handover",
  "a short lease",
];
const slowness: readonly Explanation[] = [...pause, "a wrong clock", "a damaged file"];
const delay: readonly Explanation[] = [...slowness, "a cut to the clients", "haste", "a short log"];
/** None of these explains the failure of a call that the loss of a region must spare. */
const ofOutages: readonly Explanation[] = ["no quorum", "an outage", "a fail-over", "a change"];
const lostHistory: readonly Explanation[] = [
  "a lowered limit",
  "an erasure",
  "a full disk",
  "a damaged file",
  "lost writes",
];
const ofCalls = {
  "timeout": delay,
  "patience": delay,
  "behind": delay,
  "in-progress": [...pause, "a cut to the clients", "an abandoned call"],
  "no-quorum": ["an outage", "a recovery"],
  "unreachable": [...pause, "a cut to the clients"],
  "joining": pause,
  "overloaded": [...pause, "a wrong clock"],
  "unavailable": [...slowness, "a short log"],
  "disk-full": ["a full disk", "a late report"],
  "closed": ["a restart"],
  "draining": ["a restart"],
  "refused": ["a restart"],
  "reset": ["a restart"],
  "compacted": lostHistory,
  "not-found": ["lost writes"],
  "past-tail": ["lost writes"],
} as const satisfies Table;

/** No fault explains a code that is missing here, such as `bad-position`, `bad-request`, `corrupt` or `internal`. */
const explanations = {
  "call": ofCalls,
  /** Its caller has gone on, and may have deleted or replaced what the call names. */
  "abandoned call": {
    ...ofCalls,
    "not-found": ["an abandoned call"],
    "exists-differently": ["an abandoned call"],
  },
  /** A node's stream that knows its position waits through outages, unless the node loses or withholds its replica. */
  "established stream": {
    "closed": ["a restart"],
    "unreachable": ["a change"],
    "no-quorum": ["a change"],
    "joining": ["lost writes"],
    "compacted": lostHistory,
    "not-found": ["lost writes"],
  },
  /** After all replicas have converged, nothing is slow or behind. */
  "final read": {
    "unreachable": ofCalls["unreachable"],
    "no-quorum": ofCalls["no-quorum"],
    "disk-full": ofCalls["disk-full"],
  },
} as const satisfies Record<string, Table>;

/** `records-evicted` has the code `compacted`, but does not depend on the history of keys. */
const lostRecords: readonly Explanation[] = ["a lowered limit", "an earlier change", "lost writes"];

/** Further explanations for errors whose reason says more than their code, also through an adapter. */
const byReason: Partial<Record<ErrorKind, readonly Explanation[]>> = {
  "too-many-parked": ["a lowered limit"],
  "checkpoint-due": ["a lowered limit"],
  "client-busy": ["a lowered limit"],
  "damaged-file": ["a damaged file"],
  // A replica that a full disk has left behind refuses the read immediately.
  "unknown-token": ["a full disk"],
  // A backup names a missing quorum as soon as its own timeout ends, or no replica accepts its call.
  "unsaved-group": ["no quorum"],
  // These are timeouts that name what they waited for.
  "backup-waits": delay,
  "not-passed": delay,
  // One group has lost its record of the idempotency key. Or it has none yet, since a retry without votes cannot be
  // parked behind the first attempt. No supported node sends such a retry.
  "outcome-forgotten": ["lost writes", "the older protocol"],
};

const blocked: Facts = factsOf({ code: "no-quorum", message: "", facts: { because: { kind: "blocked" } } });
/** Nodes refuse calls after 1.6 s of silence, counted from a heartbeat that may be 250 ms old, by a clock that may be fast. */
const outageMsMin: Millis = 1_000;
/** A node reports a full disk for 3 s, and checks it once a second. */
const lingerMs: Millis = settleMs + 1_000;

export class Errors {
  readonly causes: Causes;
  readonly lostRegion: LostRegion;
  readonly #world: World;
  readonly #backOffs = new BackOffs(() => this.#world.loop.queue.now);
  /** When an attempt of each call was last reset. */
  readonly #resetAt = new Map<string, Millis>();

  constructor(world: World) {
    this.#world = world;
    this.causes = new Causes(world);
    this.lostRegion = new LostRegion(world, this.causes);
  }

  /** Fails the run unless something explains the failure. */
  judge(attempt: Attempt, failure: Failure): void {
    const isExplained = isExpected(attempt.expects ?? [], failure) || this.#explain(attempt, failure);
    if (["timeout", "patience", "cancelled"].includes(failure.code)) this.causes.abandoned();
    if (failure.code === "reset") this.#resetAt.set(callOf(attempt), this.#world.loop.queue.now);
    if (isExplained) return;
    const { loop } = this.#world;
    const { who, calledAt, kind = "call" } = attempt;
    const what = `the ${kind} of ${who} from ${Math.round(calledAt)} to ${Math.round(loop.queue.now)} ms`;
    const faults = this.causes.availability.disturbances.describe(calledAt);
    const sentence = `nothing explains ${failure.code} for ${what} (${faults}): ${failure.message}`;
    loop.fail(new Violation("errors", sentence));
  }

  /** A client's call has ended. This counts how much the oracle has demanded, and judges a late success like a timeout. */
  ended(attempt: Attempt, hasSucceeded: boolean, beganInFaults: boolean): void {
    const { coverage } = this.#world;
    if (beganInFaults) {
      const isExcusable = this.#fitting(attempt, blocked)
        .some((one) => this.#applies(one, attempt));
      coverage.add(
        `calls before healing: ${isExcusable ? "no-quorum is excusable" : "no-quorum is a violation"}`,
      );
    }
    if (hasSucceeded && this.#isLate(attempt)) {
      if (attempt.embeddedIn === undefined && this.#hasBackedOff(attempt)) return;
      this.judge(attempt, { code: "timeout", message: "it has succeeded, but too late" });
    }
  }

  /** Judges what a `catch` has caught, and returns it. Rethrows anything but an error for users. */
  caught(attempt: Attempt, error: unknown): CarillonError {
    if (!(error instanceof CarillonError)) throw error;
    this.judge(attempt, error);
    return error;
  }

  /** A node logs the stack of an exception that it survives. The caller may see only a timeout. */
  started(node: NodeId, orderer: { report(error: unknown, what?: string): void }): void {
    const report = orderer.report.bind(orderer);
    orderer.report = (error, what) => {
      report(error, what);
      const message = error instanceof Error ? error.stack ?? error.message : String(error);
      const facts = error instanceof CarillonError && error.code === "internal" ? error.facts : {};
      const attempt = { who: `a client of n${node}`, calledAt: this.#world.loop.queue.now };
      this.judge(attempt, { code: "internal", message, facts });
    };
  }

  #isLate(attempt: Attempt): boolean {
    if (this.#world.loop.queue.now - attempt.calledAt < this.lostRegion.usualMs) return false;
    if (this.lostRegion.spares(scopeOf(attempt))) return true;
    return this.causes.availability.isLocal(attempt) && !this.#applies("haste", attempt);
  }

  /** Whether the call is fast enough without its waits after explained refusals. Each of them allows another attempt. */
  #hasBackedOff(attempt: Attempt): boolean {
    const { calledAt } = attempt;
    const { calmCallMs } = this.causes;
    return this.#backOffs.ofSuccess(calledAt).some((backOffs) => {
      const allowedMs = backOffs.filter(({ refusal }) => this.#explain(attempt, refusal))
        .reduce((sum, { waitMs }) => sum + waitMs + calmCallMs, calmCallMs);
      return this.#world.loop.queue.now - calledAt < allowedMs;
    });
  }

  #explain(attempt: Attempt, failure: Failure): boolean {
    const facts = factsOf(failure);
    const fitting = this.#fitting(attempt, facts)
      .filter((one) => one !== "a lowered limit" || reportsLoweredLimit(this.#world.plan, facts));
    const find = (): boolean => fitting.some((one) => this.#applies(one, attempt) && excused(excuseOf[one]));
    if (find()) return true;
    this.causes.observe(true);
    return find();
  }

  #fitting(attempt: Attempt, facts: Facts): readonly Explanation[] {
    const all = this.#listed(attempt, facts);
    if (!this.lostRegion.spares(scopeOf(attempt))) return all;
    return all.filter((one) => !ofOutages.includes(one)).map((one) =>
      one === "haste" ? "a lost region" : one
    );
  }

  #listed(attempt: Attempt, facts: Facts): readonly Explanation[] {
    const { kind = "call" } = attempt;
    const table: Table = explanations[kind];
    const usual = table[facts.code] ?? [];
    // A node that has just started may not know a group that was added later. It cannot open a stream of that group either.
    if (facts.kind === "group-not-known-yet" && kind !== "final read") {
      return [...usual, "a restart"];
    }
    if (!kind.endsWith("call")) return usual;
    return facts.kind === "records-evicted" ? lostRecords : [...usual, ...this.#further(attempt, facts)];
  }

  #further(attempt: Attempt, { code, kind, details }: Facts): readonly Explanation[] {
    if (code === "in-progress" && details["idempotencyKey"] !== undefined) return ["a forwarded attempt"];
    // A replica has lost its vote, or an etcd call looks up its revision while a loss is announced.
    if (code === "internal" && kind === "history-lost") return ["lost writes"];
    // It has the code `no-quorum` once a multi-group command has been undecided for 1.25 s (3.5 s with an arbiter), whatever has delayed it.
    if (kind === "blocked") return this.#mayBeBlocked(attempt, details["groups"]) ? slowness : [];
    return (kind && byReason[kind]) ?? [];
  }

  /** The time since the first multi-group command; -Infinity before it. */
  get #multiGroupMs(): Millis {
    const { coverage, loop } = this.#world;
    return loop.queue.now - Math.min(...coverage.firstMultiGroupAt.values());
  }

  #mayBeBlocked(attempt: Attempt, awaited: unknown): boolean {
    // Without a coordinator, a replica also takes a command's age from timestamps, which jump with the clocks.
    const ageMs = this.#applies("a wrong clock", attempt) && pause.some((one) => this.#applies(one, attempt))
      ? 0
      : outageMsMin;
    const { availability } = this.causes;
    // A scan's read lock can cover any key. Only the key's own group is needed to release it.
    const isNamed = (id: GroupId): boolean => String(awaited) === groupName(this.#world.topology, id);
    return (!availability.isLocal(attempt) || availability.groupsOf(attempt).some(isNamed)) &&
      this.#multiGroupMs >= ageMs;
  }

  #applies(explanation: Explanation, attempt: Attempt): boolean {
    const { causes, causes: { availability } } = this;
    const { calledAt, embeddedIn } = attempt;
    const scope = scopeOf(attempt);
    const isRecent = (cause: Cause, nodes?: readonly NodeId[]): boolean =>
      calledAt <= causes.lastAt(cause, nodes) + lingerMs;
    switch (explanation) {
      case "no quorum":
        return availability.lacksQuorum(scope);
      case "an outage":
        // With one acceptor long silent, the loss of another's vote leads to refusals immediately.
        return availability.lacksQuorum(scope) && availability.meetsDisturbance(scope, outageMsMin);
      case "a fail-over":
        return availability.meetsFailOver(scope);
      case "haste":
        return this.#world.loop.queue.now - calledAt < causes.calmCallMs;
      case "a lost region":
        return this.#world.loop.queue.now - calledAt < this.lostRegion.allowedMs(scope, isRecent("a change"));
      case "lost writes": {
        const { dataLoss } = this.#world.faults;
        return dataLoss.mayLoseWrites &&
          (!availability.isLocal(scope) ||
            availability.groupsOf(scope).some((id) => dataLoss.mayHaveLost(id)));
      }
      case "a recovery":
        return this.#applies("lost writes", attempt) &&
          (isRecent("a change") || availability.meetsDisturbance(scope));
      case "a change":
        return isRecent(explanation) && availability.meetsChange(scope);
      case "a restart":
        return isRecent(explanation, scope.nodes);
      // It fits only if the plan has lowered the limit, which then lasts.
      case "a lowered limit":
        return true;
      case "a forwarded attempt":
        return calledAt <= (this.#resetAt.get(callOf(attempt)) ?? -Infinity) + lingerMs;
      case "an earlier change":
        return causes.lastAt("a change") > -Infinity;
      case "a cut to the clients":
        return embeddedIn === undefined && isRecent(explanation, scope.nodes);
      default:
        return isRecent(explanation, availability.nodesOf(scope));
    }
  }
}

function scopeOf(attempt: Attempt): Scope {
  return attempt.embeddedIn === undefined ? attempt : { ...attempt, nodes: [attempt.embeddedIn] };
}

/** What all attempts of a call have in common. */
function callOf({ caller, key, idempotencyKey }: Attempt): string {
  return JSON.stringify([caller, key, idempotencyKey]);
}
