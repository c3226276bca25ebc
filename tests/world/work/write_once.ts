/** Keys that are written once and read in the end. Where clients overwrite their keys, the next write hides a lost one. */
import type { Millis } from "../../../core/ids.ts";
import { parsePosition } from "../../../core/position.ts";
import type { Entry } from "../../../services/api.ts";
import { excused } from "../../search/excusing.ts";
import { demand } from "../../sim/oracle/violation.ts";
import { judgeMissing, mustSurvive, ownersOf, quorumsOf, type Write } from "../check/synced.ts";
import type { Client } from "../client.ts";
import type { Kit, Users } from "./kit.ts";

export const oncePrefixes: readonly string[] = ["a-once-", "n-once-", "z-once-"];
/** A few keys are enough, and every move copies them all. */
const pauseMs: Millis = 300;

interface Put extends Write {
  readonly value: string;
  readonly version: string;
}

export class WriteOnce implements Users {
  readonly #kit: Kit;
  readonly #puts: Put[] = [];

  constructor(kit: Kit) {
    this.#kit = kit;
  }

  begin(): Promise<void>[] {
    return oncePrefixes.map((prefix) => this.#write(this.#kit.client(`writer of ${prefix}`), prefix));
  }

  async finish(client: Client): Promise<void> {
    for (const prefix of oncePrefixes) while (!await this.#audit(client, prefix)) await client.pause(20);
  }

  check(): void {}

  async #write(client: Client, prefix: string): Promise<void> {
    const { world } = this.#kit;
    // The real client may fail over to a lost node.
    if (world.plan.loss?.returns && excused("lost-nodes-acknowledge")) client.embeddings++;
    for (let number = 1; !client.closing; number++) {
      const [key, value] = [prefix + number, world.acknowledged.newMark()];
      const [before, owners] = [quorumsOf(world, key), ownersOf(world, key)];
      // With the condition, a late duplicate cannot change the version.
      const reply = await client.ask(({ kv }) =>
        kv.put(key, value, { ifVersion: null, timeoutMs: client.timeoutMs })
      );
      if (reply.ok && reply.value.ok) {
        // A group that has refused an attempt, because the key had moved, has the value in its journals too.
        const { group } = parsePosition(reply.value.version)!;
        const hasMetMove = world.losses.movesOf(key).some(({ endedAt }) => endedAt >= reply.calledAt);
        const doubtful = owners.flatMap(({ id, acceptors, learners }) =>
          id === group || !hasMetMove ? [] : [...acceptors, ...learners]
        );
        this.#puts.push({
          key,
          value,
          version: reply.value.version,
          calledAt: reply.calledAt,
          quorums: [...before, ...quorumsOf(world, key)],
          syncedAt: (node) => doubtful.includes(node) ? Infinity : world.acknowledged.syncedAt(node, value),
        });
      }
      // No operator is told of a power failure, so the keys must be there without a repair.
      if (world.losses.hasLostPower) await this.#audit(client, prefix);
      await client.pause(pauseMs);
    }
  }

  /** Resolves to whether it could read the keys. */
  async #audit(client: Client, prefix: string): Promise<boolean> {
    const reply = await client.ask(({ kv }) =>
      Array.fromAsync(kv.list({ prefix, timeoutMs: client.timeoutMs }))
    );
    if (!reply.ok) return false;
    for (const put of this.#puts.filter(({ key }) => key.startsWith(prefix))) {
      this.#judge(put, reply.value.find(({ key }) => key === put.key), client);
    }
    return true;
  }

  #judge(put: Put, entry: Entry | undefined, { name, pinned: isFinal }: Client): void {
    const { losses, coverage } = this.#kit.world;
    const { key, value, version } = put;
    const isStruck = losses.strikes(key);
    if (isFinal && losses.any && mustSurvive(losses, put)) {
      coverage.add(`checked despite a loss: synced writes of ${isStruck ? "struck" : "other"} groups`);
    }
    if (isStruck && entry === undefined) return judgeMissing(losses, put, name);
    demand(
      // A restore, a repair or a late duplicate writes a lost key again.
      entry?.text() === value && (entry.version === version || isStruck && excused("struck-data")),
      "write-once",
      () =>
        `"${key}" was written at ${version}, but ${name} finds ${
          entry ? `"${entry.text()}" at ${entry.version}` : "nothing"
        }`,
    );
  }
}
