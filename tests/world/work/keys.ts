/**
 * Idempotency keys. Each group remembers only the newest, and treats a command whose key was evicted as new. So clients
 * retry only while the key is certainly remembered, and take no new keys that could evict it while a retry is in
 * flight: a partitioned node proposes the command when it reconnects, however late. The real client retries without
 * asking, so where keys can be evicted, calls with a key are embedded.
 */
import type { NodeId } from "../../../core/ids.ts";
import { defaultServiceLimits } from "../../../services/limits.ts";
import { excused } from "../../search/excusing.ts";
import type { Client } from "../client.ts";
import type { Incarnation, Machine } from "../machine.ts";

interface Environment {
  readonly machines: ReadonlyMap<NodeId, Machine>;
  reachable(): readonly NodeId[];
}

export class Keys {
  readonly #world: Environment;
  readonly #remembered: number;
  #used = 0;
  /** Keys whose commands may still be ordered. */
  readonly #open = new Set<Key>();

  constructor(world: Environment, remembered: number) {
    this.#world = world;
    this.#remembered = remembered;
  }

  /** Returns a new key, which the client disposes of when it is done. */
  async use(client: Client): Promise<Key> {
    while (!this.#hasRoom()) await client.pause(20);
    const embeddings = this.#remembered < defaultServiceLimits.idempotencyKeys ? 1 : 0;
    client.embeddings += embeddings;
    const key = new Key(++this.#used, this.#open.size, client.underWay, () => {
      client.embeddings -= embeddings;
      return this.#busy();
    });
    this.#open.add(key);
    return key;
  }

  /** Whether the key is certainly still remembered, in any order of the commands, so that its client may retry. */
  mayRepeat(key: Key): boolean {
    const isRemembered = this.#since(key) < this.#remembered;
    if (isRemembered) key.isRepeated = true;
    return isRemembered || !excused("evicted-idempotency-keys");
  }

  #hasRoom(): boolean {
    const busy = this.#busy();
    for (const key of this.#open) if (key.isOver(busy)) this.#open.delete(key);
    return [...this.#open].every((key) => !key.isRepeated || this.#since(key) + 1 < this.#remembered);
  }

  /** At most this many other keys have come after it. */
  #since({ number, openBefore }: Key): number {
    return this.#used - number + openBefore;
  }

  /** Processes that have yet to see all their commands ordered. What a process had sent when it ended is ordered soon or never. */
  #busy(): Incarnation[] {
    return this.#world.reachable().flatMap((node) => this.#world.machines.get(node)!.incarnation ?? [])
      .filter(
        isBusy,
      );
  }
}

export class Key {
  readonly number: number;
  readonly openBefore: number;
  isRepeated = false;
  /** The processes that may still have the command once its client is done; null until then. */
  #holders: readonly Incarnation[] | null = null;
  /** The client's calls in flight, and those that were in flight when it was done with this key. */
  readonly #underWay: ReadonlySet<object>;
  #calls: readonly object[] = [];
  /** Returns the processes that are busy. */
  readonly #release: () => readonly Incarnation[];

  constructor(
    number: number,
    openBefore: number,
    underWay: ReadonlySet<object>,
    release: () => readonly Incarnation[],
  ) {
    this.number = number;
    this.openBefore = openBefore;
    this.#underWay = underWay;
    this.#release = release;
  }

  /** Whether the command cannot be ordered any more. */
  isOver(busy: readonly Incarnation[]): boolean {
    this.#calls = this.#calls.filter((call) => this.#underWay.has(call));
    // A call that a node has not finished may still become a command there.
    if (this.#calls.length > 0) this.#holders = busy;
    else this.#holders &&= this.#holders.filter((incarnation) => busy.includes(incarnation));
    return this.#calls.length === 0 && this.#holders?.length === 0;
  }

  /** The client will not retry the command. */
  [Symbol.dispose](): void {
    this.#holders = this.#release();
    this.#calls = [...this.#underWay];
  }
}

function isBusy({ node }: Incarnation): boolean {
  return node !== null && node.view().groups.some(({ pendingCommands }) => pendingCommands > 0);
}
