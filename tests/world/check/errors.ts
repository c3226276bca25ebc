/**
 * Every error needs an explanation: the caller has asked for it, or a cause that fits its code has reached the call's
 * nodes or groups, during the call or shortly before. All failed calls and ended streams of clients, adapters and operators come here.
 */
import { CarillonError, type ErrorCode } from "../../../core/errors.ts";
import type { GroupId, Millis, NodeId } from "../../../core/ids.ts";
import { groupName } from "../../../core/topology.ts";
import type { ExcuseName } from "../../search/excuses.ts";
import { excused } from "../../search/excusing.ts";
import { Violation } from "../../sim/oracle/violation.ts";
import type { World } from "../world.ts";
import type { Scope } from "./availability.ts";
import { type Cause, Causes } from "./causes.ts";
import { settleMs } from "./disturbances.ts";

/**
 * An embedded client also finds its process down (`refused`), sees it end (`reset`), or stops waiting (`patience`).
 * `unavailable` is an adapter's error that stands for several codes. `ended`: an endless stream has ended without an error.
 */
export type Code = ErrorCode | "refused" | "reset" | "patience" | "unavailable" | "ended";

/** The errors that a caller asks for, by code or by message. */
export type Expected = readonly (Code | RegExp)[];

export interface Attempt extends Scope {
  readonly who: string;
  /** Default `call`. */
  readonly kind?: keyof typeof explanations;
  /** The node in whose process the caller runs. */
  readonly embeddedIn?: NodeId | undefined;
  readonly expects?: Expected | undefined;
}

export interface Failure {
  readonly code: Code;
  /** Only for the report. */
  readonly message: string;
  readonly facts?: CarillonError["facts"];
}

/**
 * `no quorum` and `a fail-over`: see availability.ts. `an outage`: no quorum for some time.
 * `haste`: the caller has waited for less than a call may take.
 * `a recovery`: one of its groups has lost writes, and the cluster has not settled since.
 * `an earlier change`: at any time, since the first attempt of a resend may be of any age.
 * `a forwarded attempt`: a process has ended during a call on the same key, which it may have passed to another node.
 */
type Explanation =
  | Exclude<Cause, "a disturbance">
  | "no quorum"
  | "an outage"
  | "a fail-over"
  | "haste"
  | "lost writes"
  | "a recovery"
  | "an earlier change"
  | "a forwarded attempt";
type Table = Partial<Record<Code, readonly Explanation[]>>;

const excuseOf: Readonly<Record<Explanation, ExcuseName>> = {
  "no quorum": "quorum-disturbed",
  "an outage": "no-quorum",
  "a fail-over": "fail-over",
  "haste": "short-timeout",
  "lost writes": "error-after-loss",
  "a recovery": "recovery-in-progress",
  "a restart": "node-down",
  "a cut to the clients": "client-cut",
  "a wrong clock": "wrong-clock",
  "a handover": "leadership-transfer",
  "a full disk": "full-disk",
  "a damaged file": "damaged-file",
  "a change": "change-in-progress",
  "a short history": "short-history",
  "an erasure": "error-after-erasure",
  "the older protocol": "unvoted-retry",
  "a short lease": "short-lease",
  "a short log": "skipped-result",
  "frequent checkpoints": "checkpoint-backlog",
  "few parked commands": "parking-full",
  "few idempotency keys": "late-resend",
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
const lostHistory: readonly Explanation[] = [
  "a short history",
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
  "disk-full": ["a full disk"],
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

/** A node that has just started may not know a group that was added later. It cannot open a stream of that group either. */
const unknownYet = /yet: this node is still catching up with the cluster's configuration/;

/** It has the code `compacted`, but does not depend on the history of keys. */
const refusedResend = /no longer has all idempotency records/;
const lostRecords: readonly Explanation[] = [
  "few idempotency keys",
  "an earlier change",
  "lost writes",
];

/** Further explanations for errors that say more than their code, also through an adapter. */
const byMessage: readonly (readonly [RegExp, readonly Explanation[]])[] = [
  [/others are waiting for the votes of other groups/, ["few parked commands"]],
  [unknownYet, ["a restart"]],
  [/^Cannot repair a damaged data file yet/, ["a damaged file"]],
  // A replica that a full disk has left behind refuses the read immediately.
  [/cannot ask the configuration group whether it is new/, ["a full disk"]],
  [/a checkpoint has to be written first/, ["frequent checkpoints"]],
  // A backup names a missing quorum as soon as its own timeout ends, or no replica accepts its call.
  [/^Cannot make a (whole )?backup: groups? .* no quorum/, ["no quorum"]],
  // These are timeouts that name what they waited for.
  [
    /not every group has passed its position in time|^Cannot make a whole backup: (a command waits|the conf)/,
    delay,
  ],
  // The real client throttles itself after nodes have refused its calls as overloaded.
  [/calls of this client are waiting for the cluster/, ["frequent checkpoints", "few parked commands"]],
  [/this group has lost writes that it depends on/, ["lost writes"]],
  // One group has lost its record of the idempotency key. Or it has none yet, since a retry without votes cannot be
  // parked behind the first attempt. No supported node sends such a retry.
  [/not all groups remember the/, ["lost writes", "the older protocol"]],
  // Like `compacted`, for an etcd call that looks up its revision while a loss is announced.
  [/revision has been compacted.*(lost when the group was given up|lost in a recovery)/, ["lost writes"]],
];

/** With the code `no-quorum`, after a multi-group command has been undecided for 1.25 s, whatever has delayed it. */
const blocked = "an earlier command on the same data waits for";
/** Nodes refuse calls after 1.6 s of silence, counted from a heartbeat that may be 250 ms old, by a clock that may be fast. */
const outageMsMin: Millis = 1_000;
/** A node reports a full disk for 3 s, and checks it once a second. */
const lingerMs: Millis = settleMs + 1_000;

export function isExpected(expects: Expected, { code, message }: Failure): boolean {
  return expects.some((one) => typeof one === "string" ? one === code : one.test(message));
}

export class Errors {
  readonly causes: Causes;
  readonly #world: World;
  /** When a call on each key was last reset. Calls that have no single key share one entry. */
  readonly #resetAt = new Map<string | undefined, Millis>();

  constructor(world: World) {
    this.#world = world;
    this.causes = new Causes(world);
  }

  /** Fails the run unless something explains the failure. */
  judge(attempt: Attempt, failure: Failure): void {
    const isExplained = isExpected(attempt.expects ?? [], failure) || this.#explain(attempt, failure);
    if (["timeout", "patience", "cancelled"].includes(failure.code)) this.causes.abandoned();
    if (failure.code === "reset") this.#resetAt.set(attempt.key, this.#world.loop.queue.now);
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
      const isExcusable = this.#fitting(attempt, { code: "no-quorum", message: blocked })
        .some((one) => this.#applies(one, attempt));
      coverage.add(
        `calls before healing: ${isExcusable ? "no-quorum is excusable" : "no-quorum is a violation"}`,
      );
    }
    if (hasSucceeded && this.causes.availability.isLocal(attempt) && !this.#applies("haste", attempt)) {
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
  noticed(node: NodeId, message: string): void {
    if (!/^Cannot (finish a request, which|serve [A-Z]+ \/)/.test(message)) return;
    this.judge({ who: `a client of n${node}`, calledAt: this.#world.loop.queue.now }, {
      code: "internal",
      message,
    });
  }

  #explain(attempt: Attempt, failure: Failure): boolean {
    const fitting = this.#fitting(attempt, failure);
    const find = (): boolean => fitting.some((one) => this.#applies(one, attempt) && excused(excuseOf[one]));
    if (find()) return true;
    this.causes.observe(true);
    return find();
  }

  #fitting(attempt: Attempt, { code, message, facts }: Failure): readonly Explanation[] {
    const { kind = "call" } = attempt;
    const table: Table = explanations[kind];
    if (kind === "established stream" && unknownYet.test(message)) return [...table[code] ?? [], "a restart"];
    if (!kind.endsWith("call")) return table[code] ?? [];
    if (refusedResend.test(message)) return lostRecords;
    if (code === "in-progress" && facts?.["idempotencyKey"] !== undefined) {
      return [...table[code] ?? [], "a forwarded attempt"];
    }
    const isBlocked = message.includes(blocked) && this.#mayBeBlocked(attempt, message);
    const special = isBlocked ? slowness : byMessage.find(([pattern]) => pattern.test(message))?.[1];
    return [...table[code] ?? [], ...special ?? []];
  }

  /** The time since the first multi-group command; -Infinity before it. */
  get #multiGroupMs(): Millis {
    const { coverage, loop } = this.#world;
    return loop.queue.now - Math.min(...coverage.firstMultiGroupAt.values());
  }

  #mayBeBlocked(attempt: Attempt, message: string): boolean {
    // Without a coordinator, a replica also takes a command's age from timestamps, which jump with the clocks.
    const ageMs = this.#applies("a wrong clock", attempt) && pause.some((one) => this.#applies(one, attempt))
      ? 0
      : outageMsMin;
    const { availability } = this.causes;
    // A scan's read lock can cover any key. Only the key's own group is needed to release it.
    const isNamed = (id: GroupId): boolean =>
      message.includes(`${blocked} group ${groupName(this.#world.topology, id)},`);
    return (!availability.isLocal(attempt) || availability.groupsOf(attempt).some(isNamed)) &&
      this.#multiGroupMs >= ageMs;
  }

  #applies(explanation: Explanation, attempt: Attempt): boolean {
    const { causes, causes: { availability } } = this;
    const { calledAt, embeddedIn } = attempt;
    const scope = embeddedIn === undefined ? attempt : { ...attempt, nodes: [embeddedIn] };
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
      case "a forwarded attempt":
        return calledAt <= (this.#resetAt.get(attempt.key) ?? -Infinity) + lingerMs;
      case "an earlier change":
        return causes.lastAt("a change") > -Infinity;
      case "a cut to the clients":
        return embeddedIn === undefined && isRecent(explanation, scope.nodes);
      default:
        return isRecent(explanation, availability.nodesOf(scope));
    }
  }
}
