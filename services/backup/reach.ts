/** Waits for a replica, but gives up early if one of its groups has no quorum. */
import { CarillonError } from "../../core/errors.ts";
import { groupById } from "../../core/topology.ts";
import type { CallOptions } from "../api.ts";
import type { Context } from "../call/context.ts";
import type { Replica } from "../replica/replica.ts";

/** Long enough for a quick restart. */
const defaultGraceMs = 1_500;
const pollMs = 100;

/** Why a replica is missing from a backup. */
export interface Absence {
  /** The names of the unavailable groups. */
  readonly groups: readonly string[];
  /** They are known to have no quorum. Otherwise the replica did not catch up in time. */
  readonly isDown: boolean;
  readonly cause?: CarillonError;
}

/** Returns null if `wait` resolves. `wait` must end when the signal in its options aborts. */
export async function reach(
  context: Context,
  replica: Replica,
  options: (CallOptions & { readonly scheduled?: { readonly graceMs: number } | undefined }) | undefined,
  wait: (options: CallOptions) => Promise<void>,
): Promise<Absence | null> {
  const { orderer } = context;
  const groups = replica.groups.map((id) => groupById(orderer.topology, id));
  const names = groups.map(({ name }) => name);
  // A replica that merges a spanning group may also wait for the other groups which that spans.
  const spanned = groups.length === 1 ? [] : groups.flatMap(({ spans }) => spans);
  const needed = [...names, ...spanned.map((id) => groupById(orderer.topology, id).name)];
  const leaderless = (): readonly string[] => orderer.leaderless().filter((name) => needed.includes(name));
  // A group may have its quorum, and merely be electing a coordinator.
  const withoutQuorum = (): readonly string[] =>
    leaderless().filter((name) =>
      orderer.topology.groups.some((group) => group.name === name && orderer.outage(group.id) !== null)
    );
  const stop = new AbortController();
  let down: readonly string[] = [];
  const graceMs = options?.scheduled?.graceMs ?? defaultGraceMs;
  // An election may begin at any time during the wait for a position.
  let leaderlessMs = 0;
  const poll = (): void => {
    const now = leaderless();
    leaderlessMs = now.length === 0 ? 0 : leaderlessMs + pollMs;
    // The grace of a schedule is long, and its other groups must be stored before the next backup.
    if (leaderlessMs >= graceMs) down = options?.scheduled ? now : withoutQuorum();
    if (down.length > 0) stop.abort();
    else cancel = context.after(pollMs, poll);
  };
  let cancel = context.after(pollMs, poll);
  const abort = (): void => stop.abort();
  if (options?.signal?.aborted) abort();
  options?.signal?.addEventListener("abort", abort);
  try {
    await wait({ ...options, signal: stop.signal });
    return null;
  } catch (error) {
    if (down.length > 0) return { groups: down, isDown: true };
    if (!(error instanceof CarillonError) || error.code !== "timeout" && error.code !== "no-quorum") {
      throw error;
    }
    down = withoutQuorum();
    if (down.length > 0) return { groups: down, isDown: true };
    return { groups: names, isDown: error.code !== "timeout", cause: error };
  } finally {
    cancel();
    options?.signal?.removeEventListener("abort", abort);
  }
}
