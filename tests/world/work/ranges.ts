/**
 * Clients that scan a range across two groups, and add the next number on either side if the range is unchanged, at times
 * after deleting all of it. A range check that missed a write in the other group would let a number be taken twice.
 */
import { demand } from "../../sim/oracle/violation.ts";
import type { Versions } from "../check/versions.ts";
import type { Client } from "../client.ts";
import { type Kit, newValue, type Users } from "./kit.ts";

/** The plans split keys at "m". */
const sides = ["lz-", "m-"];
const range = { start: "lz-", end: "m." };
const entriesMax = 3;

interface Seen {
  readonly who: string;
  readonly position: string;
  /** Ascending. */
  readonly numbers: readonly number[];
}

interface Commit {
  readonly position: string;
  readonly deletes: boolean;
}

export class Ranges implements Users {
  readonly counts = { rangeCommits: 0, rangeConflicts: 0 };
  readonly #kit: Kit;
  readonly #versions: Versions;
  readonly #seen: Seen[] = [];
  readonly #commits = new Map<number, Commit>();

  constructor(kit: Kit) {
    this.#kit = kit;
    this.#versions = kit.versions;
  }

  begin(count: number): Promise<void>[] {
    return Array.from({ length: count }, async (_, index) => {
      const client = this.#kit.client(`ranger ${index + 1}`);
      while (!client.closing) {
        await client.pause(this.#kit.thinkMs);
        const seen = await this.#scan(client);
        if (client.prng.chance(0.5)) client.moveOn();
        if (seen !== null) await this.#add(client, seen);
      }
    });
  }

  async finish(client: Client): Promise<void> {
    while (await this.#scan(client) === null) await client.pause(20);
  }

  checkSoFar(): void {
    this.check();
  }

  check(): void {
    for (const { who, position, numbers } of this.#seen) {
      for (const [number, commit] of this.#commits) {
        const isBefore = commit.position <= position;
        demand(
          (numbers.at(-1) ?? 0) >= number === isBefore &&
            !(isBefore && commit.deletes && numbers[0]! < number),
          "ranges",
          () => `${who} saw ${numbers} at ${position}, and ${number} was added by ${JSON.stringify(commit)}`,
        );
      }
    }
  }

  async #scan(client: Client): Promise<Seen | null> {
    const options = { ...range, timeoutMs: client.timeoutMs };
    const reply = await client.ask(async ({ kv }) => {
      const { entries, cursor, position } = await kv.scan(options);
      const rest = cursor === null
        ? []
        : await Array.fromAsync(kv.list({ ...options, cursor, at: position }));
      return { position, keys: [...entries, ...rest].map(({ key }) => key) };
    });
    if (!reply.ok) return null;
    const { position, keys } = reply.value;
    const numbers = keys.map((key) => Number(key.split("-")[1])).sort((a, b) => a - b);
    const who = `${client.name} at n${reply.node}`;
    demand(
      numbers.length <= entriesMax && numbers.every((number, index) => number === numbers[0]! + index),
      "ranges",
      () => `${who} saw ${keys} at ${position}`,
    );
    this.#seen.push({ who, position, numbers });
    return this.#seen.at(-1)!;
  }

  async #add(client: Client, { position: since, numbers }: Seen): Promise<void> {
    const { world } = this.#kit;
    const number = (numbers.at(-1) ?? 0) + 1;
    const key = `${client.prng.pick(sides)}${number}`;
    const value = newValue(world, { keys: [key] });
    const deletes = numbers.length === entriesMax;
    // Watchers may miss it from now on.
    this.#versions.unknownDeletion(key, client.now);
    const reply = await client.ask((api) => {
      const txn = api.txn().checkRange(range, since);
      if (deletes) txn.deleteRange(range);
      txn.put(key, value);
      return txn.commit({ timeoutMs: client.timeoutMs });
    });
    if (!reply.ok) return;
    if (!reply.value.ok) return void this.counts.rangeConflicts++;
    const { position, results } = reply.value;
    demand(!this.#commits.has(number), "ranges", () => `${number} was added twice, lastly at ${position}`);
    const [first] = results as readonly { readonly deleted?: number }[];
    demand(
      !deletes || first!.deleted === numbers.length,
      "ranges",
      () => `${client.name} saw ${numbers} unchanged, and deleted ${first!.deleted} entries at ${position}`,
    );
    this.#commits.set(number, { position, deletes });
    this.counts.rangeCommits++;
    world.coverage.committed(sides);
  }
}
