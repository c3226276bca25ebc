/** Helpers shared by all kinds of simulated clients. */
import type { CarillonError } from "../../../core/errors.ts";
import type { GroupId, Millis } from "../../../core/ids.ts";
import type { Prng } from "../../sim/prng.ts";
import type { Attempt, Expected } from "../check/errors.ts";
import type { JobKeys } from "../check/job_keys.ts";
import type { Destination } from "../check/residency.ts";
import type { Versions } from "../check/versions.ts";
import type { Client, Source } from "../client.ts";
import type { Api } from "../fronts.ts";
import type { World } from "../world.ts";
import type { Incarnation } from "../machine.ts";

/** Clients of one kind, and the checks of their responses. */
export interface Users {
  /** Whether `finish` also runs before the nodes must converge, so that the other kinds see its last writes. */
  readonly finishesFirst?: boolean;
  readonly counts?: Readonly<Record<string, number>>;
  /** Starts a loop for each of about `count` clients. The loops end when the clients are closing. */
  begin(count: number): Promise<void>[];
  /** A process is up. */
  started?(incarnation: Incarnation): void;
  /** After healing, runs the requests that every node must be able to serve, and reads the final state. */
  finish(client: Client): Promise<void>;
  check(): void;
  /** Runs repeatedly up to the first loss, with calls in flight: the part of `check` that needs no final reads. */
  checkSoFar?(): void;
  /** Runs last, and has a deadline of its own, since files may take longer than all other work. */
  checkDisks?(): Promise<void>;
}

export interface Kit {
  readonly world: World;
  readonly prng: Prng;
  readonly versions: Versions;
  readonly jobKeys: JobKeys;
  /** Mean pause between two calls of one client. */
  readonly thinkMs: Millis;
  client(name: string): Client;
}

/** A unique value of the planned length. */
export function newValue(world: World, destination: Destination): string {
  const value = world.acknowledged.newMark().padEnd(world.plan.work.valueBytes, ".");
  world.residency.destine(value, destination);
  return value;
}

/** Whether a node may be without a replica of some group at some time. */
export function mayLackGroups(
  { plan: { topology: { groups, nodes }, orders, founding, wipe, sharding } }: World,
): boolean {
  return groups.some(({ learners }) => learners.length < nodes.length) ||
    (founding ?? wipe ?? sharding) !== undefined ||
    orders.some(({ kind }) => kind === "learners" || kind === "policy");
}

/** The group that orders a key. The plan's topologies split keys by their first letter. */
export function groupOfKey(world: World, key: string): GroupId {
  const { groups } = world.plan.topology;
  const group = groups.find(({ keys }) =>
    keys.some(({ from, to }) => key >= from && (to === null || key < to))
  );
  return group!.id;
}

export interface Stream<T> {
  readonly who: string;
  readonly open: (api: Api) => AsyncIterable<T>;
  /** The options that `open` uses. Without `after`, a stream begins with a read, which can fail like any call. */
  readonly options?: { readonly after?: string; readonly signal?: AbortSignal };
  readonly expects?: Expected;
}

/**
 * Opens a stream and passes its items to `take`, until the stream fails, the process ends or `take` returns false.
 * Resolves to the error if the stream failed.
 */
export function follow<T>(
  { errors, loop, recorder }: World,
  { api, incarnation }: Source,
  { who, open, options = {}, expects = [] }: Stream<T>,
  take: (item: T) => Promise<boolean> | boolean,
): Promise<CarillonError | null> {
  let calledAt = loop.queue.now;
  // Opening waits for nothing, so no outage explains an error of `open` either. Only a restart can.
  let isEstablished = true;
  const attempt = (): Attempt => ({
    who,
    calledAt,
    kind: incarnation !== null && isEstablished ? "established stream" : "call",
    embeddedIn: incarnation?.machine.id,
    expects: options.signal?.aborted ? [...expects, "cancelled"] : expects,
  });
  const listen = async (): Promise<null> => {
    const stream = open(
      recorder?.calls.observed(api, { name: who, where: `in n${incarnation?.machine.id}` }) ?? api,
    );
    isEstablished = options.after !== undefined;
    for await (const item of stream) {
      // What the stream has survived does not explain its end.
      calledAt = loop.queue.now;
      isEstablished ||= (item as { readonly kind?: string }).kind === "caught-up";
      if (!await take(item) || incarnation?.alive === false) return null;
    }
    errors.judge(attempt(), { code: "ended", message: "the stream has ended without an error" });
    return null;
  };
  return new Promise((resolve, reject) => {
    const forget = incarnation?.onEnd(() => resolve(null));
    listen().catch((error) => errors.caught(attempt(), error)).then(resolve, reject).finally(forget);
  });
}
