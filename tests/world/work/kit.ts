/** Helpers shared by all kinds of simulated clients. */
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import type { Prng } from "../../sim/prng.ts";
import type { Destination } from "../check/residency.ts";
import type { Client, Source } from "../client.ts";
import type { Api } from "../fronts.ts";
import type { Incarnation } from "../machine.ts";
import type { World } from "../world.ts";
import type { Keys } from "./keys.ts";

/** Clients of one kind, and the checks of their responses. */
export interface Users {
  /** Whether `finish` also runs after acknowledged writes may have been lost. */
  readonly outlastsLoss?: boolean;
  /** Starts a loop for each client. The loops end when the clients are closing. */
  begin(): Promise<void>[];
  /** After healing, runs the requests that every node must be able to serve, and reads the final state. */
  finish(client: Client): Promise<void>;
  check(): void;
}

export interface Kit {
  readonly world: World;
  readonly prng: Prng;
  readonly keys: Keys;
  client(name: string): Client;
}

/** A unique value of the planned length. */
export function newValue(world: World, destination: Destination): string {
  const value = world.acknowledged.newMark().padEnd(world.plan.work.valueBytes, ".");
  world.residency?.destine(value, destination);
  return value;
}

/** The group that orders a key. The plan's topologies split keys by their first letter. */
export function groupOfKey(world: World, key: string): GroupId {
  const { groups } = world.plan.topology;
  const group = groups.find(({ keys }) =>
    keys.some(({ from, to }) => key >= from && (to === null || key < to))
  );
  return group!.id;
}

/**
 * Opens a stream at a node. Returns null if the node is stopping, or lacks the replicas for it in a plan where that can
 * happen. The reader then retries, possibly at another node.
 */
export function openAt<T>(
  world: World,
  { api, incarnation }: Source,
  open: (api: Api) => AsyncIterable<T>,
): AsyncIterable<T> | null {
  try {
    return open(api);
  } catch (error) {
    const isClosed = error instanceof CarillonError && error.code === "closed" && incarnation?.leaving;
    if (isClosed || mayHaveLeft(world, error)) return null;
    throw error;
  }
}

/** Whether a node has ended a stream because it lacks a group and reaches no replica, or withholds one after a loss. */
export function mayHaveLeft({ plan: { learnerChanges = [] }, faults }: World, error: unknown): boolean {
  if (!(error instanceof CarillonError)) return false;
  return learnerChanges.length > 0 && ["unreachable", "no-quorum"].includes(error.code) ||
    faults.dataLoss.mayLoseWrites && error.code === "joining";
}

/**
 * Passes the items of a node's stream to `take`, until the stream fails, the process ends or `take` returns
 * false. Resolves to the error if the stream failed. The real client has no `incarnation`.
 */
export function follow<T>(
  incarnation: Incarnation | null,
  stream: AsyncIterable<T>,
  take: (item: T) => Promise<boolean> | boolean,
): Promise<CarillonError | null> {
  const iterator = stream[Symbol.asyncIterator]();
  return new Promise((resolve, reject) => {
    const forget = incarnation?.onEnd(() => resolve(null));
    const listen = async (): Promise<void> => {
      for (;;) {
        const result = await iterator.next();
        if (result.done === true) return;
        if (await take(result.value) && incarnation?.alive !== false) continue;
        await iterator.return?.();
        return;
      }
    };
    listen().then(
      () => resolve(null),
      (error) => error instanceof CarillonError ? resolve(error) : reject(error),
    ).finally(forget);
  });
}
