/**
 * Every error needs an explanation: the caller has asked for it, or a cause that fits its code was in force during the call
 * or shortly before. All failed calls and ended streams of clients, adapters and operators come here.
 */
import { CarillonError, type ErrorCode } from "../../../core/errors.ts";
import type { Millis, NodeId } from "../../../core/ids.ts";
import { Violation } from "../../sim/oracle/violation.ts";
import type { World } from "../world.ts";
import { type Cause, Causes } from "./causes.ts";

/**
 * An embedded client also finds its process down (`refused`), sees it end (`reset`), or stops waiting (`patience`).
 * `unavailable` is an adapter's error that stands for several codes. `ended`: an endless stream has ended without an error.
 */
export type Code = ErrorCode | "refused" | "reset" | "patience" | "unavailable" | "ended";

/** The errors that a caller asks for, by code or by message. */
export type Expected = readonly (Code | RegExp)[];

export interface Attempt {
  readonly who: string;
  readonly calledAt: Millis;
  /** Default `call`. */
  readonly kind?: keyof typeof explanations;
  /** The node in whose process the caller runs. */
  readonly embeddedIn?: NodeId | undefined;
  readonly expects?: Expected | undefined;
}

export interface Failure {
  readonly code: Code;
  readonly message: string;
}

/** `haste`: the caller has waited for less than a call may take. `its restart`: that of the caller's node, if it has one. */
type Explanation = Cause | "haste" | "its restart";
type Table = Partial<Record<Code, readonly Explanation[]>>;

/** What can keep a group from deciding, or a replica from following it. */
const outage: readonly Cause[] = [
  "a restart",
  "a partition",
  "a stall",
  "a bad network",
  "a full disk",
  "a change",
  "a short lease",
];
const delay: readonly Explanation[] = [
  ...outage,
  "a cut to the clients",
  "a handover",
  "a wrong clock",
  "a damaged file",
  "lost writes",
  "haste",
  "a short log",
];
const lostHistory: readonly Cause[] = [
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
  "in-progress": [...outage, "a cut to the clients", "an abandoned call"],
  "no-quorum": [...outage, "a handover", "a wrong clock", "lost writes"],
  "unreachable": [...outage, "a cut to the clients"],
  "joining": [...outage, "lost writes"],
  "overloaded": [...outage, "a handover", "a wrong clock"],
  "unavailable": [
    ...outage,
    "a short log",
    "a handover",
    "a wrong clock",
    "a damaged file",
    "lost writes",
  ],
  "disk-full": ["a full disk"],
  "closed": ["its restart"],
  "draining": ["its restart"],
  "refused": ["its restart"],
  "reset": ["its restart"],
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
    "closed": ["its restart"],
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

/** Further explanations for errors that say more than their code, also through an adapter. */
const byMessage: readonly (readonly [RegExp, readonly Explanation[]])[] = [
  [/others are waiting for the votes of other groups/, ["few parked commands"]],
  [/yet: the upgrade is held at command level|need all nodes to run 0\.3\.0/, ["an upgrade"]],
  [/^Cannot change the cluster yet: .* cannot be reached/, ["the founding"]],
  [/a checkpoint has to be written first/, ["frequent checkpoints"]],
  // These are timeouts that name what they waited for.
  [
    /not every group has passed its position in time|^Cannot make a whole backup: (a command waits|the conf)/,
    delay,
  ],
  // The real client throttles itself after nodes have refused its calls as overloaded.
  [/calls of this client are waiting for the cluster/, ["frequent checkpoints", "few parked commands"]],
  // Votes are late while a group waits for its clock.
  [/an earlier command on the same data waits for/, ["a wrong clock", "a damaged file"]],
  [/this group has lost writes that it depends on/, ["lost writes"]],
  // One group has lost its record of the idempotency key. Or it has none yet, since a retry without votes cannot be
  // parked behind the first attempt. No supported node sends such a retry.
  [/not all groups remember the/, ["lost writes", "the older protocol"]],
  // Like `compacted`, for an etcd call that looks up its revision while a loss is announced.
  [/revision has been compacted.*(lost when the group was given up|lost in a recovery)/, ["lost writes"]],
];

/**
 * How long after its end a cause explains errors of new calls. A link gives up a silent connection or attempt within 5 s
 * (http2/lane.ts), and dials again within 1 s (backoff.ts). Only then can elections and catch-up begin.
 */
const reconnectMs: Millis = 5_000 + 1_000;
/** A read lease runs out in 1.5 s, an election takes a lease of 1.3 s, and a full disk is reported for 3 s. */
const settleMs: Millis = 4_000;
const breaksLinks: readonly Cause[] = ["a restart", "a partition", "a bad network"];

export function isExpected(expects: Expected, { code, message }: Failure): boolean {
  return expects.some((one) => typeof one === "string" ? one === code : one.test(message));
}

export class Errors {
  readonly causes: Causes;
  readonly #world: World;

  constructor(world: World) {
    this.#world = world;
    this.causes = new Causes(world);
  }

  /** Fails the run unless something explains the failure. */
  judge(attempt: Attempt, failure: Failure): void {
    const { loop, coverage } = this.#world;
    const explanation = this.#explain(attempt, failure);
    if (["timeout", "patience", "cancelled"].includes(failure.code)) this.causes.abandoned();
    if (explanation !== undefined) return coverage.add(`errors explained by: ${explanation}`);
    const { who, calledAt, kind = "call" } = attempt;
    const what = `the ${kind} of ${who} from ${Math.round(calledAt)} to ${Math.round(loop.queue.now)} ms`;
    loop.fail(new Violation("errors", `nothing explains ${failure.code} for ${what}: ${failure.message}`));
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

  #explain(attempt: Attempt, failure: Failure): string | undefined {
    const { code, message } = failure;
    const { expects = [], kind = "call" } = attempt;
    if (isExpected(expects, failure)) return "the caller";
    const table: Table = explanations[kind];
    const special = kind.endsWith("call") ? byMessage.find(([pattern]) => pattern.test(message))?.[1] : [];
    const fitting = [...table[code] ?? [], ...special ?? []];
    const find = (): Explanation | undefined => fitting.find((one) => this.#applies(one, attempt));
    if (find() === undefined) this.causes.observe(true);
    return find();
  }

  #applies(explanation: Explanation, { calledAt, embeddedIn }: Attempt): boolean {
    const { causes } = this;
    if (explanation === "haste") return this.#world.loop.queue.now - calledAt < causes.calmCallMs;
    if (explanation === "its restart") {
      return (embeddedIn === undefined ? causes.lastAt("a restart") : causes.downAt(embeddedIn)) >=
        calledAt - settleMs;
    }
    if (explanation === "a cut to the clients" && embeddedIn !== undefined) return false;
    const lastAt = causes.lastAt(explanation);
    return calledAt <= lastAt + settleMs + (breaksLinks.includes(explanation) ? reconnectMs : 0);
  }
}
