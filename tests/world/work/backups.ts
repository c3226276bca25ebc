/**
 * Clients that take backups, while others write single keys and transactions across two groups and a log. A backup must
 * contain exactly what was ordered up to its position, which includes everything acknowledged before it started.
 */
import type { Millis } from "../../../core/ids.ts";
import type { CallOptions } from "../../../services/api.ts";
import type { MissingKeys } from "../../../services/backup/missing.ts";
import type { NamedKey } from "../../../services/memory/text.ts";
import { demand } from "../../sim/oracle/violation.ts";
import type { Facts } from "../check/facts.ts";
import { sightingOf } from "../check/job_keys.ts";
import { observeTakes } from "../check/takes.ts";
import type { Client, Reply } from "../client.ts";
import type { Api } from "../fronts.ts";
import { type Kit, mayLackGroups, newValue, type Users } from "./kit.ts";
import { askQueue } from "./queue_calls.ts";
import { read, save, type Saved, saveInParts, textOf } from "./saved.ts";
import { accounts } from "./transfers.ts";

/** Each transaction adds one to both, and appends a record. */
const tallies = ["a-saved-tally", "z-saved-tally"];
/** Transactions write them too, so that single writes are parked behind those. */
const keys = ["a-saved-1", "a-saved-2", "z-saved-1", "z-saved-2"];
const ledger = "saved-ledger";
const consumer = "reader";
/** No entry expires in a run. */
const ttlMs = 36_000_000;
const writers = 4;

interface Write {
  readonly position: string;
  readonly answeredAt: Millis;
  /** What a backup must show if it is at or after the position, and must not show before. */
  readonly what: string;
  readonly isIn: (saved: Saved) => boolean;
  /** The key or log that a partial backup may lack. */
  readonly key?: string;
  /** Set if a node may have repeated the call, so that `position` is that of its last attempt: when it was first made. */
  readonly repeatableSince?: Millis;
}

export class Backups implements Users {
  readonly counts = { backups: 0, partialBackups: 0, backupsWithUndecided: 0, backupsInParts: 0 };
  readonly #kit: Kit;
  readonly #writes: Write[] = [];
  readonly #taken: {
    readonly saved: Saved;
    readonly calledAt: Millis;
    readonly answeredAt: Millis;
    readonly who: string;
  }[] = [];
  /** Of each value that was sent: whether it has a TTL. */
  readonly #expires = new Map<string, boolean>();
  readonly #firstTakes = observeTakes(ledger);

  constructor(kit: Kit) {
    this.#kit = kit;
  }

  begin(count: number): Promise<void>[] {
    return Array.from({ length: count + writers }, async (_, index) => {
      const client = this.#kit.client(`saver ${index + 1}`);
      let saves = 0;
      const { thinkMs } = this.#kit;
      while (!client.closing && !await this.#create(client)) await client.pause(20);
      while (!client.closing) {
        await client.pause(index < writers ? 2 * thinkMs : 200 * count);
        if (index < writers) await this.#write(client);
        else await this.#save(client, client.prng.chance(0.4), ++saves % 3 === 0);
      }
    });
  }

  async finish(client: Client): Promise<void> {
    while (!await this.#save(client, false)) await client.pause(20);
    // A cluster that restores the backup must show the same keys.
    await sightLedger(this.#kit, client, "backup");
  }

  checkSoFar(): void {
    this.check();
  }

  check(): void {
    for (const { saved, calledAt, answeredAt, who } of this.#taken) {
      const { position } = saved.head;
      const say = (what: string) => () => `the backup of ${who} at ${position} ${what}`;
      const has = (key: string | undefined): boolean =>
        key === undefined ? hasLedger(saved) : hasKey(saved, key);
      for (const write of this.#writes) {
        if (!has(write.key)) continue;
        const isBefore = write.position <= position;
        demand(
          isBefore || write.answeredAt > calledAt,
          "backup",
          say(`lacks ${write.what}, acknowledged before it began`),
        );
        if (!isBefore && (write.repeatableSince ?? Infinity) < answeredAt) continue;
        demand(
          write.isIn(saved) === isBefore,
          "backup",
          say(`${isBefore ? "lacks" : "has"} ${write.what} of ${write.position}`),
        );
      }
      for (const [key, { version, bytes, expiresAtMs }] of saved.entries) {
        demand(version <= position, "backup", say(`has ${key} of ${version}`));
        if (!keys.includes(key)) continue;
        demand(
          this.#expires.get(textOf(bytes)) === (expiresAtMs !== undefined),
          "backup",
          say(`has a wrong TTL of ${key}`),
        );
      }
      const numberOf = (key: string): number =>
        Number(textOf(saved.entries.get(key)?.bytes ?? new Uint8Array()));
      const sum = accounts.reduce((total, key) => total + numberOf(key), 0);
      demand(!accounts.every(has) || sum === 0, "backup", say(`has ${sum} in all accounts`));
      const records = saved.logs.get(ledger)?.records.filter(({ bytes }) =>
        textOf(bytes).startsWith("txn")
      ) ?? [];
      const counted = [...tallies.filter(has).map(numberOf), ...hasLedger(saved) ? [records.length] : []];
      demand(new Set(counted).size <= 1, "backup", say(`has parts of transactions: ${counted}`));
    }
  }

  get #group(): string {
    return this.#kit.world.plan.topology.groups.slice(0, 2).at(-1)!.name;
  }

  /** The idle consumer needs every record, so retention may trim none, here or during a restore. */
  async #create(client: Client): Promise<boolean> {
    const settings = { group: this.#group, retention: { records: 2 }, consumers: [consumer, "idle"] };
    return (await this.#ask(
      client,
      (api, options) => api.log(ledger).create({ ...settings, ...options }),
    )).ok;
  }

  async #write(client: Client): Promise<void> {
    const chance = client.prng.unit();
    const key = client.prng.pick(keys);
    const { world } = this.#kit;
    const value = newValue(world, {
      ...chance < 0.65 && { keys: [key] },
      ...(chance < 0.35 || chance >= 0.65) && { logs: [ledger], groups: [this.#group] },
    });
    const ending = client.prng.chance(0.4) ? { ttlMs } : {};
    this.#expires.set(value, "ttlMs" in ending);
    if (chance < 0.35) {
      const reply = await this.#ask(
        client,
        (api, options) =>
          api.txn().sum(tallies[0]!, 1).sum(tallies[1]!, 1).put(key, value, ending).append(
            ledger,
            `txn ${value}`,
          )
            .commit(options),
      );
      if (!reply.ok || !reply.value.ok) return;
      world.coverage.committed(tallies);
      this.#wrote(key, reply.value.position, reply);
      this.#appended(`txn ${value}`, reply.value.position, reply);
    } else if (chance < 0.65) {
      const reply = await this.#ask(
        client,
        ({ kv }, options) => kv.put(key, value, { ...ending, ...options }),
      );
      if (reply.ok && reply.value.ok) this.#wrote(key, reply.value.version, reply);
    } else if (chance < 0.8) {
      const reply = await this.#ask(
        client,
        (api, options) => api.log(ledger).append(value, options),
      );
      if (reply.ok) this.#appended(value, reply.value.position, reply);
    } else await this.#work(client);
  }

  /** Leases never expire here, so a record is taken once, and finished at most once. */
  async #work(client: Client): Promise<void> {
    const stateIn = ({ logs }: Saved) => logs.get(ledger)?.consumers.find(({ name }) => name === consumer);
    const taken = await this.#ask(
      client,
      (api, options) => api.log(ledger).consumer(consumer).take({ limit: 1, leaseMs: ttlMs, ...options }),
    );
    const job = taken.ok ? taken.value.jobs[0] : undefined;
    if (!taken.ok || job === undefined) return;
    const { id, offset } = job;
    this.#kit.jobKeys.saw("backup", "a take", sightingOf(job, job.text()));
    const isTaken = (saved: Saved): boolean => (stateIn(saved)?.next ?? 0) > offset;
    const position = this.#firstTakes.get(offset);
    demand(
      position !== undefined && position <= taken.value.position,
      "backup",
      () => `job ${offset} was handed out at ${taken.value.position}, but first taken at ${position}`,
    );
    this.#writes.push({ ...taken, position: position!, what: `the lease of ${offset}`, isIn: isTaken });
    if (offset > 3 && client.prng.chance(0.2)) return;
    const done = await this.#ask(
      client,
      (api, options) => api.log(ledger).consumer(consumer).settle({ done: [id], ...options }),
    );
    if (!done.ok || done.value.lost.length > 0) return;
    const isIn = (saved: Saved): boolean => isTaken(saved) && !stateIn(saved)!.unfinished.includes(offset);
    this.#writes.push({
      ...done,
      position: done.value.position,
      what: `the end of job ${offset}`,
      isIn,
      // A node without the log sends a settlement to the next replica if the first does not respond.
      ...mayLackGroups(this.#kit.world) && { repeatableSince: done.calledAt },
    });
  }

  #wrote(key: string, position: string, { answeredAt }: Reply<unknown>): void {
    const isIn = ({ entries }: Saved): boolean => (entries.get(key)?.version ?? "") >= position;
    this.#writes.push({ key, position, answeredAt, what: `a write of ${key}`, isIn });
  }

  #appended(text: string, position: string, { answeredAt }: Reply<unknown>): void {
    const isIn = ({ logs }: Saved): boolean =>
      logs.get(ledger)?.records.some((one) => one.position === position) === true;
    this.#writes.push({ position, answeredAt, what: `the record ${text.slice(0, 24)}`, isIn });
  }

  async #save(client: Client, partial: boolean, inParts = false): Promise<boolean> {
    // A partial backup continues after one timeout.
    const options = { partial, timeoutMs: client.timeoutMs / 4 };
    const reply = await client.askEmbedded(
      ({ components: { services } }) => inParts ? saveInParts(services, options) : save(services, options),
      // An added group or shard may be removed after it has been listed.
      inParts ? [isOfAddedGroup] : [],
    );
    if (!reply.ok) return false;
    const saved = await read(reply.value);
    const { missing } = saved.head;
    demand(
      partial || missing === undefined,
      "backup",
      () => `${client.name} has got a partial backup: ${JSON.stringify(missing)}`,
    );
    this.#taken.push({
      saved,
      calledAt: reply.calledAt,
      answeredAt: reply.answeredAt,
      who: `${client.name} at n${reply.node}`,
    });
    this.counts.backups++;
    if (inParts) this.counts.backupsInParts++;
    if (missing === undefined) this.#kit.world.backup = reply.value;
    else this.counts.partialBackups++;
    if (missing?.undecided !== undefined) this.counts.backupsWithUndecided++;
    client.moveOn();
    return true;
  }

  #ask<T>(client: Client, call: (api: Api, options: CallOptions) => Promise<T>): Promise<Reply<T>> {
    return client.ask((api) => call(api, { timeoutMs: client.timeoutMs }));
  }
}

/** Lists the first jobs of the ledger's consumers, if it exists. Each of its records has another text. */
export async function sightLedger({ jobKeys, world }: Kit, client: Client, oracle: string): Promise<void> {
  for (;; await client.pause(20)) {
    const page = await askQueue(client, ledger, (queue, options) => queue.jobs(options), ["not-found"]);
    for (const job of page.ok ? page.value.jobs : []) {
      jobKeys.saw(oracle, `a listing for the oracle "${oracle}"`, sightingOf(job, job.text()));
      world.coverage.add(
        `job keys: listed ${oracle === "backup" ? "before" : "after"} a restore of a cluster`,
      );
    }
    if (page.ok || page.code === "not-found") return;
  }
}

/** False if the backup declares the key, or writes to it, as missing. */
function hasKey({ head: { missing } }: Saved, key: string): boolean {
  const text = (named: NamedKey): string => "key" in named ? named.key : named.key64;
  const covers = ({ start, end }: MissingKeys): boolean =>
    text(start) <= key && (end === undefined || key < text(end));
  const { keys = [], ranges = [] } = missing?.undecided ?? {};
  return ![...missing?.keys ?? [], ...ranges].some(covers) && !keys.some((named) => text(named) === key);
}

function hasLedger({ head: { missing }, logs }: Saved): boolean {
  if (missing?.unlistedLogs && !logs.has(ledger)) return false;
  return ![...missing?.logs ?? [], ...missing?.undecided?.logs ?? []].some(({ name }) => name === ledger);
}

function isOfAddedGroup({ code, kind, subject = "" }: Facts): boolean {
  return code === "bad-request" && kind === "unknown-group" && /^(spare|global|g1\.\d+)$/.test(subject);
}
