/** The faults of a run, as a list that can be drawn, printed, replayed and shrunk. */
import type { GroupId, Millis, NodeId } from "../../core/ids.ts";
import type { Topology } from "../../core/topology.ts";
import type { Prng } from "../sim/prng.ts";

/** A node, or 0 for the current coordinator of the first group, whose failure has the greatest effect. */
export type Target = NodeId | 0;

/** In a fault at a mark or a step, this stands for the node that has reached the mark, or for the victim. */
export const marked: NodeId = -1;

export type Fault = { readonly at: Millis } & FaultSpec;

export type FaultSpec =
  /** The connections between two nodes break. */
  | { readonly kind: "break"; readonly nodes: readonly [NodeId, NodeId] }
  /** A partition. Bytes sent meanwhile arrive afterwards, unless `breaks` resets the connections. */
  | {
    readonly kind: "cut";
    readonly shape: CutShape;
    readonly target: Target;
    readonly lastsMs: Millis;
    readonly breaks: boolean;
  }
  /** The same between the target and the clients. */
  | {
    readonly kind: "client-cut";
    readonly shape: "deaf" | "mute" | "isolated";
    readonly target: Target;
    readonly lastsMs: Millis;
    readonly breaks: boolean;
  }
  | {
    readonly kind: "slow-path";
    readonly from: NodeId;
    readonly to: NodeId;
    readonly byMs: Millis;
    readonly lastsMs: Millis;
  }
  | {
    readonly kind: "crash";
    readonly how: "power" | "kill" | "stop";
    readonly target: Target;
    readonly downMs: Millis;
  }
  /** All machines lose power simultaneously. */
  | { readonly kind: "black-out"; readonly downMs: readonly Millis[] }
  | { readonly kind: "pause"; readonly target: Target; readonly lastsMs: Millis }
  | { readonly kind: "clock-step"; readonly target: Target; readonly byMs: Millis }
  | { readonly kind: "slow-disk"; readonly target: Target; readonly byMs: Millis; readonly lastsMs: Millis }
  | { readonly kind: "full-disk"; readonly target: Target; readonly lastsMs: Millis }
  /** The next sync, or write, reports an error, which ends the process. */
  | { readonly kind: "failed-sync"; readonly target: Target }
  | { readonly kind: "failed-write"; readonly target: Target }
  /** The machine loses its power, and comes back with an empty disk. */
  | { readonly kind: "wipe"; readonly target: Target; readonly downMs: Millis }
  /**
   * Bits flip in durable files: while the machine is off, or while it runs, in which case it restarts after `downMs`.
   */
  | {
    readonly kind: "flip";
    readonly target: Target;
    readonly bits: number;
    readonly running: boolean;
    readonly downMs: Millis;
  }
  /**
   * All other nodes lose power, and the target is isolated for a while. They must be able to continue without the
   * entries that only the target still has.
   */
  | { readonly kind: "outage"; readonly target: Target; readonly downMs: Millis; readonly lastsMs: Millis }
  /** The machine loses power, and also the tail of its journal, although that was synced. */
  | { readonly kind: "cut-tail"; readonly target: Target; readonly downMs: Millis }
  /**
   * A bit changes in the newest checkpoint of a replica while the machine is without power. The one before it
   * is intact.
   */
  | { readonly kind: "spoil"; readonly target: Target; readonly downMs: Millis }
  /**
   * Bits flip in data files of which another machine has a copy, while the machine is off or while it keeps running.
   */
  | {
    readonly kind: "rot";
    readonly target: Target;
    readonly bits: number;
    readonly running: boolean;
    readonly downMs: Millis;
  }
  /** One replica applies nothing. `choice` selects among the groups that exist then, and target 0 is that group's coordinator. */
  | {
    readonly kind: "slow-replica";
    readonly target: Target;
    readonly choice: number;
    readonly lastsMs: Millis;
  }
  /** Another fault, when a node reaches a rare mark within this time. `salt` selects the mark; see mark_triggers.ts. */
  | { readonly kind: "at-mark"; readonly withinMs: Millis; readonly salt: number; readonly fault: FaultSpec }
  /** Another fault, `afterMs` after the region has taken a step; see shard_steps.ts. `until` ends it early. */
  | { readonly kind: "at-step"; readonly victim: Victim; readonly until?: Moment; readonly fault: FaultSpec }
    & Moment
  | { readonly kind: "handover"; readonly group: GroupId; readonly to: NodeId | 0 };

/**
 * What a region with shards does by itself. `before`: the commit is about to be sent. `fill` and `unload`: a move into a shard
 * or out of one begins. `switch`: a further shard gets or loses keys. A change of roles is a `placement` unless it is a `repair`.
 */
export const steps = [
  ...["before create", "create", "before fill", "fill", "switch"] as const,
  ...["before empty", "empty", "unload", "before close", "close", "remove"] as const,
  ...["before repair", "repair copy", "repair vote", "repair drop"] as const,
  ...["placement copy", "placement vote", "placement drop"] as const,
] as const;

export type Step = (typeof steps)[number];

/** `skips`: how many such steps pass first. */
export interface Moment {
  readonly step: Step;
  readonly skips: number;
  readonly afterMs: Millis;
}

/**
 * The node that an `at-step` marks: the one that takes the step, one that gets a role by it, the coordinator of its shard or of the
 * configuration group, or a replica of any shard.
 */
export type Victim = "actor" | "newcomer" | "coordinator" | "configuration" | "replica";

/**
 * The shape of a partition. `deaf`: the target receives nothing. `mute`: its messages are not delivered. `isolated`:
 * both. `half`: these nodes are separated from all others, regardless of the target, or `only` one of the first two. `path`: this node receives nothing
 * from the target. `between`: two sets of nodes are separated, while the others reach both.
 */
export type CutShape = "deaf" | "mute" | "isolated" | {
  readonly half: readonly NodeId[];
  readonly only?: "deaf" | "mute";
} | {
  readonly path: NodeId;
} | { readonly between: readonly [readonly NodeId[], readonly NodeId[]] };

export type FaultKind = FaultSpec["kind"];

const localAtMarks = ["crash", "crash", "pause", "slow-disk", "slow-replica", "slow-replica"] as const;
const clusterAtMarks = ["cut", "slow-path"] as const;

/** The kinds that strike at a drawn time. */
export type TimedKind = Exclude<FaultKind, "at-step">;

/** Several faults a second, of one kind. */
export function drawFaults(prng: Prng, topology: Topology, untilMs: Millis, kind: TimedKind): Fault[] {
  const draw = drawsFor(topology)[kind];
  const faults: Fault[] = [];
  const meanMs = prng.range(100, 500);
  for (let at = prng.range(0, meanMs); at < untilMs; at += prng.range(0, 2 * meanMs)) {
    faults.push({ at, ...draw(prng) });
  }
  return faults;
}

export function drawAtStep(prng: Prng, topology: Topology, step: Step): Fault {
  const fault = drawsFor(topology)[prng.pick([...localAtMarks, ...clusterAtMarks, "crash", "cut"] as const)](
    prng,
  );
  const isCommit = step.startsWith("before");
  return {
    at: 0,
    kind: "at-step",
    step,
    skips: prng.pick([0, 0, 0, 1]),
    // A commit takes a few milliseconds, and a copy or a move some hundreds.
    afterMs: prng.range(0, prng.pick(isCommit ? [0, 3, 10] : [0, 10, 200])),
    victim: prng.pick(
      isCommit
        ? ["actor", "actor", "configuration"]
        : ["actor", "newcomer", "coordinator", "configuration", "replica"],
    ),
    fault: onMarked(prng, fault),
  };
}

function drawsFor(topology: Topology): Readonly<Record<TimedKind, (own: Prng) => FaultSpec>> {
  const nodes = topology.nodes.map(({ id }) => id);
  const target = (own: Prng): Target => own.chance(0.4) ? 0 : own.pick(nodes);
  const down = (own: Prng): Millis => own.longTail(own.pick([5, 60, 400]));
  const draws: ReturnType<typeof drawsFor> = {
    "break": (own) => ({ kind: "break", nodes: own.sample(nodes, 2) as [NodeId, NodeId] }),
    "cut": (own) => ({
      kind: "cut",
      shape: drawCut(own, nodes),
      target: target(own),
      lastsMs: own.longTail(300),
      breaks: own.chance(0.5),
    }),
    "client-cut": (own) => ({
      kind: "client-cut",
      shape: own.pick(["deaf", "mute", "mute", "isolated"] as const),
      target: own.pick(nodes),
      lastsMs: own.longTail(own.pick([20, 200])),
      breaks: own.chance(0.7),
    }),
    "slow-path": (own) => {
      const [from, to] = own.sample(nodes, 2);
      return {
        kind: "slow-path",
        from: from!,
        to: to!,
        byMs: own.pick([10, 100, 400]),
        lastsMs: own.longTail(500),
      };
    },
    "crash": (own) => ({
      kind: "crash",
      how: own.pick(["power", "power", "kill", "stop"] as const),
      target: target(own),
      downMs: down(own),
    }),
    "black-out": (own) => ({ kind: "black-out", downMs: nodes.map(() => down(own)) }),
    "pause": (own) => ({
      kind: "pause",
      target: target(own),
      lastsMs: own.longTail(own.pick([50, 300, 1_500])),
    }),
    "clock-step": (own) => ({
      kind: "clock-step",
      target: target(own),
      byMs: own.range(-1, 1) * own.pick([50, 3_000, 3_600_000]),
    }),
    "slow-disk": (own) => ({
      kind: "slow-disk",
      target: target(own),
      byMs: own.pick([20, 150]),
      lastsMs: own.longTail(500),
    }),
    "full-disk": (own) => ({ kind: "full-disk", target: target(own), lastsMs: own.longTail(500) }),
    "failed-sync": (own) => ({ kind: "failed-sync", target: target(own) }),
    "failed-write": (own) => ({ kind: "failed-write", target: target(own) }),
    "wipe": (own) => ({ kind: "wipe", target: target(own), downMs: down(own) }),
    "flip": (own) => ({
      kind: "flip",
      target: target(own),
      bits: own.pick([1, 1, 10]),
      running: own.chance(0.5),
      downMs: down(own),
    }),
    "outage": (own) => ({
      kind: "outage",
      target: target(own),
      downMs: down(own),
      lastsMs: own.range(500, 2_000),
    }),
    "cut-tail": (own) => ({ kind: "cut-tail", target: target(own), downMs: down(own) }),
    "spoil": (own) => ({ kind: "spoil", target: target(own), downMs: down(own) }),
    "rot": (own) => ({
      kind: "rot",
      target: target(own),
      bits: own.pick([1, 3, 10]),
      running: own.chance(0.5),
      downMs: down(own),
    }),
    "slow-replica": (own) => ({
      kind: "slow-replica",
      target: own.chance(0.5) ? 0 : target(own),
      choice: own.int(60),
      lastsMs: own.range(200, 1_000),
    }),
    "at-mark": (own) => {
      const fault = draws[own.pick(nodes.length > 1 ? [...localAtMarks, ...clusterAtMarks] : localAtMarks)](
        own,
      );
      // A replica matters most if it stalls while another node takes the steps.
      const hitsMarked = own.chance(fault.kind === "slow-replica" ? 0.2 : 0.7);
      return {
        kind: "at-mark",
        withinMs: 1_000,
        salt: own.int(2 ** 30),
        fault: hitsMarked ? onMarked(own, fault) : fault,
      };
    },
    "handover": (own) => ({
      kind: "handover",
      group: own.pick(topology.groups).id,
      to: own.pick([0, ...nodes]),
    }),
  };
  return draws;
}

function onMarked(prng: Prng, fault: FaultSpec): FaultSpec {
  if (fault.kind === "slow-path") {
    return prng.chance(0.5) ? { ...fault, from: marked } : { ...fault, to: marked };
  }
  return "target" in fault ? { ...fault, target: marked } : fault;
}

/** The fault of an `at-mark` or `at-step`, once this node is marked. */
export function reachedBy(node: NodeId, fault: FaultSpec): FaultSpec {
  const named = (one: NodeId): NodeId => one === marked ? node : one;
  if (fault.kind === "slow-path") return { ...fault, from: named(fault.from), to: named(fault.to) };
  return "target" in fault ? { ...fault, target: named(fault.target) } : fault;
}

function drawCut(prng: Prng, nodes: readonly NodeId[]): CutShape {
  const shape = prng.pick(["deaf", "mute", "isolated", "half", "path"] as const);
  if (shape === "half") return { half: prng.sample(nodes, prng.between(1, nodes.length - 1)) };
  if (shape === "path") return { path: prng.pick(nodes) };
  return shape;
}

/** The one-way paths that a partition cuts. */
export function pathsOf(
  shape: CutShape,
  target: NodeId,
  nodes: readonly NodeId[],
): (readonly [from: NodeId, to: NodeId])[] {
  const others = nodes.filter((node) => node !== target);
  const out = others.map((node) => [target, node] as const);
  const back = others.map((node) => [node, target] as const);
  if (shape === "mute") return out;
  if (shape === "deaf") return back;
  if (shape === "isolated") return [...out, ...back];
  if ("path" in shape) return shape.path === target ? [] : [[target, shape.path]];
  const [left, right] = "between" in shape
    ? shape.between
    : [nodes.filter((node) => shape.half.includes(node)), nodes.filter((node) => !shape.half.includes(node))];
  const only = "half" in shape ? shape.only : undefined;
  return left.flatMap((a) => right.flatMap((b) => [[a, b] as const, [b, a] as const]))
    .filter(([from]) => only === undefined || left.includes(from) === (only === "mute"));
}

/** Formats a fault as one line. */
export function describeFault(fault: FaultSpec): string {
  const { kind, at: _, fault: inner, ...rest } = { at: 0, fault: undefined, ...fault };
  const parts = Object.entries(rest).map(([name, value]) =>
    `${name}=${typeof value === "number" ? Math.round(value * 100) / 100 : JSON.stringify(value)}`
  );
  const own = `${kind} ${parts.join(" ")}`;
  return inner === undefined ? own : `${own}: ${describeFault(inner).replace(`=${marked} `, "=marked ")}`;
}
