/** The responses of the `carillon demo` server, shared with that server. */

/** `starting`: the process is running but has not reported that it is ready. */
export type NodeState = "starting" | "running" | "killed" | "frozen";

export interface ShownNode {
  readonly name: string;
  readonly state: NodeState;
  readonly url: string;
}

export interface DemoRegion {
  readonly name: string;
  readonly cut: boolean;
  readonly nodes: readonly ShownNode[];
}

/** The response of /v1/demo. */
export interface DemoState {
  readonly regions: readonly DemoRegion[];
  /** Milliseconds, by pair of regions: `fra-iad`. */
  readonly roundTrips: Readonly<Record<string, number>>;
}

/** Write latencies in milliseconds; null if the write was blocked by an unreachable region. */
export interface Written {
  readonly region: string;
  readonly key: string;
  readonly ms: number | null;
  /** A write to a key of another region; null if there is none. */
  readonly far: { readonly region: string; readonly ms: number | null } | null;
  /** A message to all regions. */
  readonly all: { readonly ms: number | null };
}

/** Fewer voters have no quorum without their coordinator. */
export const nodesToFailOver = 3;

/** The coordinator of a region's group was killed. */
export interface FailOver {
  readonly region: string;
  readonly killed: string;
  /** Its successor, and the time from the kill until a write was acknowledged. */
  readonly coordinator: string;
  readonly ms: number;
}

/** A transaction that moves an amount between the accounts of two regions. */
export interface Transfer {
  readonly region: string;
  readonly to: string;
  readonly amount: number;
  /** Null if it was not acknowledged in time. It may still commit. */
  readonly committed: { readonly ms: number; readonly balances: readonly [from: number, to: number] } | null;
}

export function transferText({ region, to, amount, committed }: Transfer): string {
  const what = `transaction from ${region} to ${to}`;
  if (committed === null) {
    return `${what}: not acknowledged; it will be applied in both regions or in neither`;
  }
  const { ms, balances } = committed;
  return `${what}: moved ${amount} in ${Math.round(ms)} ms; the balances are ${balances.join(" and ")}`;
}

/** A line of /v1/demo/times: each region's latency for a write to its own keys. */
export interface WriteTimes {
  readonly at: string;
  readonly ms: Readonly<Record<string, number | null>>;
}

/** The response of /v1/demo/messages. */
export interface Board {
  /** The groups that a message can be sent to. */
  readonly groups: readonly string[];
  readonly listeners: readonly ShownListener[];
  /** What at least one listener has received, the newest first. */
  readonly messages: readonly ShownMessage[];
  /** What visitors have sent, the newest first. */
  readonly sent: readonly Sent[];
  /** The milliseconds that each region's latest transfers took, the newest first; null for one that failed. */
  readonly transfers: Readonly<Record<string, readonly (number | null)[]>>;
}

export interface ShownListener {
  readonly region: string;
  readonly groups: readonly string[];
  /** For each other region, how many of its messages were also sent there. */
  readonly shared: Readonly<Record<string, number>>;
  /** Where it listens; null if no node of the region is running. */
  readonly node: string | null;
  /** The group for which its stream has stalled. */
  readonly waitsFor: string | null;
}

export interface ShownMessage {
  readonly position: string;
  readonly groups: readonly string[];
  /** A long text is shortened. */
  readonly text: string;
  /** For each region whose listener has received it, its number among that listener's messages. */
  readonly received: Readonly<Record<string, number>>;
}

export interface Sent {
  readonly outcome: "sending" | "ordered" | "refused" | "unknown";
  /** Null unless it has been ordered. */
  readonly position: string | null;
  /** The outcome as a sentence. */
  readonly report: string;
}
