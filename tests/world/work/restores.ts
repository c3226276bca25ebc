/**
 * An operator who restores another simulated cluster's backup with the real code, with interruptions and restarts,
 * while retention runs. In the end every node must have the content of the backup.
 */
import { CarillonError } from "../../../core/errors.ts";
import { type BackupSection, readBackup } from "../../../edge/backups/file/content.ts";
import { Restore } from "../../../edge/backups/restore/restore.ts";
import type { Retry } from "../../../edge/backups/restore/retry.ts";
import { writeSingly } from "../../../edge/backups/restore/write_entries.ts";
import { unixMillis } from "../../../edge/runtime.ts";
import { policies, retry } from "../../../services/call/retry.ts";
import type { Services } from "../../../services/services.ts";
import { demand } from "../../sim/oracle/violation.ts";
import { Client } from "../client.ts";
import type { Incarnation } from "../machine.ts";
import { sightLedger } from "./backups.ts";
import type { Kit, Users } from "./kit.ts";
import { type BackupFile, chunksOf, read, save, type Saved, textOf } from "./saved.ts";

/** The keys and logs of backups.ts, and the accounts. The others would collide with this cluster's own clients. */
const restored = /saved|money/;
/** An operator waits for the command to end. */
const timeoutMs = 600_000;
/** A TTL counts from a node's clock, and from the moment at which the write is ordered. */
const slackMs = 60_000;

export class Restores implements Users {
  readonly counts = { restoresBegun: 0, trimmedAfterRestore: 0 };
  readonly #kit: Kit;
  readonly #file: BackupFile;

  constructor(kit: Kit) {
    this.#kit = kit;
    this.#file = kit.world.plan.work.restore!;
  }

  begin(): Promise<void>[] {
    return [this.#restore(), this.#applyRetention()];
  }

  async finish(client: Client): Promise<void> {
    await sightLedger(this.#kit, client, "restore");
    for (;;) {
      const reply = await client.askEmbedded(({ components: { services } }) =>
        save(services, { timeoutMs: client.timeoutMs })
      );
      if (reply.ok) return this.#compare(await read(this.#file), await read(reply.value));
      await client.pause(20);
    }
  }

  check(): void {}

  async #restore(): Promise<void> {
    const { world, prng } = this.#kit;
    const client = new Client(world, "restorer", prng.split("restorer"), timeoutMs);
    for (let interruptions = client.prng.between(0, 6);; await client.pause(100)) {
      const stopAfter = interruptions-- > 0 ? client.prng.between(1, 6) : Infinity;
      const reply = await client.askEmbedded(
        ({ components: { services } }) => this.#run(client, services, stopAfter),
        [({ details }) => details["isInterrupted"] === true],
      );
      if (reply.ok) return demand(reply.value.length === 0, "restore", () => reply.value.join("; "));
    }
  }

  /** Resolves to the problems. `stopAfter`: it is interrupted after this many parts. */
  async #run(client: Client, services: Services, stopAfter: number): Promise<readonly string[]> {
    this.counts.restoresBegun++;
    const incarnation: Incarnation = client.incarnation()!;
    // The command ends with the node's process.
    const after = (ms: number, callback: () => void): () => void => {
      incarnation.after(ms, callback);
      return () => {};
    };
    // At a node that stays cut off or has been removed, it would retry for a minute.
    const checkReachable = (): void => {
      if (!this.#kit.world.reachable().includes(incarnation.machine.id)) throw interrupted();
    };
    const pause = (ms: number): Promise<void> =>
      new Promise<void>((resolve) => after(ms, resolve)).then(checkReachable);
    const wait: Retry = (work) => {
      const until = client.now + 60_000;
      let tries = 0;
      return retry({ clock: { after }, entropy: () => 2 ** 32 - 1 }, policies.command, () => {
        if (tries++ > 0) checkReachable();
        return work();
      }, { givesUp: () => client.now > until });
    };
    const wallMs = (): number => unixMillis(incarnation.machine.clock.now(client.now).wall);
    const options = { keep: true, timeoutMs: 1_000 };
    const restore = new Restore(services, {
      ...options,
      groups: this.#kit.world.plan.topology.groups.map(({ name }) => name),
      writeEntries: (entries) => wait(() => writeSingly(services, entries, options, wallMs)),
      withRetries: wait,
      async onProgress() {
        await pause(client.prng.range(0, 300));
        if (--stopAfter <= 0) throw interrupted();
      },
    });
    await restore.run(partsOf(this.#file));
    return [...restore.problems.values()];
  }

  /** Far more often than nodes do, and at any of them. */
  async #applyRetention(): Promise<void> {
    const client = this.#kit.client("retention");
    while (!client.closing) {
      await client.pause(30);
      client.moveOn();
      const { node, now } = client;
      const { wall } = this.#kit.world.machines.get(node)!.clock.now(now);
      await client.askEmbedded(({ components: { services } }) => services.applyRetention(wall, () => node));
    }
  }

  #compare(source: Saved, target: Saved): void {
    const same = (what: string, expected: unknown, found: unknown): void => {
      const [a, b] = [JSON.stringify(expected), JSON.stringify(found)];
      demand(a === b, "restore", () => `${what} should be ${a?.slice(0, 300)}, but is ${b?.slice(0, 300)}`);
    };
    const namesOf = (all: ReadonlyMap<string, unknown>) =>
      [...all.keys()].filter((name) => restored.test(name)).sort();
    same("the list of keys", namesOf(source.entries), namesOf(target.entries));
    for (const key of namesOf(source.entries)) {
      const [a, b] = [source.entries.get(key)!, target.entries.get(key)!];
      const isAlike = Math.abs((a.expiresAtMs ?? 0) - (b.expiresAtMs ?? 0)) < slackMs;
      same(key, [a.type, textOf(a.bytes), a.expiresAtMs], [
        b.type,
        textOf(b.bytes),
        (isAlike ? a : b).expiresAtMs,
      ]);
    }
    same("the list of logs", namesOf(source.logs), namesOf(target.logs));
    for (const name of namesOf(source.logs)) {
      const [a, b] = [source.logs.get(name)!, target.logs.get(name)!];
      // A backup lists consumers in no particular order.
      const [before, after] = [a, b].map(({ consumers }) =>
        consumers.toSorted((x, y) => x.name < y.name ? -1 : 1)
      );
      same(name, [a.next, a.retention, before], [b.next, b.retention, after]);
      // Retention may have deleted what no consumer needs.
      const needed = Math.min(...a.consumers.flatMap(({ next, unfinished }) => [next, ...unfinished]));
      demand(
        b.first <= Math.max(a.first, needed),
        "restore",
        () => `${name} begins at ${b.first}, and ${needed} is needed`,
      );
      const [expected, found] = [a, b].map(({ records }) =>
        records.filter(({ offset }) => offset >= b.first)
          .map(({ offset, type, bytes, appendedAtMs }) => [offset, type, textOf(bytes), appendedAtMs])
      );
      same(`the records of ${name}`, expected, found);
      this.counts.trimmedAfterRestore = b.first - a.first;
    }
  }
}

function interrupted(): CarillonError {
  return new CarillonError("cancelled", "Cannot continue: the operator has interrupted it", {
    facts: { isInterrupted: true },
  });
}

/** Those of the file that concern `restored`, with its records in several parts. */
async function* partsOf(file: BackupFile): AsyncGenerator<BackupSection> {
  const keys = [...(await read(file)).entries.keys()].filter((key) => restored.test(key)).length;
  let isWanted = false;
  for await (const part of readBackup(chunksOf(file), "the backup")) {
    if (part.kind === "log") isWanted = restored.test(part.content.name);
    if (part.kind === "head") yield { ...part, content: { ...part.content, keys } };
    else if (part.kind === "keys") {
      yield {
        ...part,
        content: part.content.filter(({ key }) => restored.test(textOf(key))),
      };
    } else if (part.kind === "records" && isWanted) {
      const size = Math.ceil(part.content.length / 3);
      for (let at = 0; at < part.content.length; at += size) {
        yield { ...part, content: part.content.slice(at, at + size) };
      }
    } else if (part.kind === "end" || isWanted) yield part;
  }
}
