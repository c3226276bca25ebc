/** The ways in which clients fill a node's memory. */
import { CarillonError } from "../../core/errors.ts";
import { reasonOf } from "../../core/reasons.ts";
import { withRetries } from "../../edge/backups/restore/retry.ts";
import { open } from "../../edge/open.ts";
import type { Carillon, Placement } from "../../services/api.ts";
import { defaultServiceLimits } from "../../services/limits.ts";
import type { ClusterOptions, RealCluster } from "../../tests/harness/real_cluster.ts";
import { callAll } from "../load/callers.ts";

export interface Filled {
  /** How many of its items were accepted. */
  readonly count: number;
  /** Null if the state stayed bounded without one. */
  readonly refusal: CarillonError | null;
}

type Fill = (client: Carillon & Placement, cluster: RealCluster, keyBytes: number) => Promise<Filled>;

export const patient = { timeoutMs: 120_000 } as const;
const dayMs = 86_400_000;
const retryWithinMs = 300_000;
const farMs = 400;
const batch = 250;
const value = "v".repeat(100);
const records = Array<string>(1_000).fill("job");

/** 40 bytes. */
const randomName = (): string => `key/${crypto.randomUUID()}`;

export const fills = {
  keys: (client, _, keyBytes) => fillKeys(client, keyBytes, {}),
  sessions: (client, _, keyBytes) => fillKeys(client, keyBytes, { ttlMs: dayMs }),
  /** A full table of idempotency records, and then keys. */
  async records(client, _, keyBytes) {
    const put = (n: number) =>
      client.kv.put(`same/${n % 100}`, "", { ...patient, idempotencyKey: randomName() });
    await callAll(defaultServiceLimits.idempotencyKeys, (n) => withRetries(() => put(n)), 256);
    return await fillKeys(client, keyBytes, {});
  },
  /** Large idempotency records, whose names total half of the least budget. A deletion has the record of a put, and costs less. */
  transactions(client) {
    const keys = Array.from({ length: 1_000 }, (_, n) => `${n}/`.padEnd(250, "t"));
    return untilRefused(1, 2, () => {
      const txn = client.txn().put(keys[0]!, "");
      for (const key of keys.slice(1)) txn.delete(key);
      return txn.commit({ ...patient, idempotencyKey: randomName() });
    }, 540);
  },
  counters: (client) =>
    untilRefused(batch, 4, () => {
      const txn = client.txn();
      for (let n = 0; n < batch; n++) txn.increment(randomName().padEnd(500, "c"));
      return txn.commit(patient);
    }),
  logs: (client) =>
    untilRefused(1, 128, async () => {
      const log = client.log(randomName().padEnd(128, "l"));
      await log.create(patient);
      await log.append(value, patient);
    }),
  /** More than a group keeps. */
  tombstones: (client) =>
    untilRefused(1, 128, async () => {
      const log = client.log(randomName().padEnd(128, "t"));
      await log.create(patient);
      await log.delete(patient);
    }, 30_000),
  consumers: (client) =>
    untilRefused(64, 64, (n) => {
      const consumers = Array.from({ length: 64 }, () => crypto.randomUUID());
      return client.log(`queue-${n}`).create({ ...patient, consumers });
    }),
  async jobs(client) {
    const log = client.log("jobs");
    await log.create(patient);
    for (let n = 0; n < 10; n++) await log.appendAll(records, patient);
    // Only consumers that exist can fill the reserve too.
    const consumers = Math.ceil((await client.status()).memory!.keyBytesMax / 500_000);
    await callAll(consumers, (n) => log.consumer(`c${n}`).seek(0, patient));
    const taking = { ...patient, limit: records.length, leaseMs: dayMs };
    return await untilRefused(records.length, 4, (n) => log.consumer(`c${Math.floor(n / 10)}`).take(taking));
  },
  delays: (client) =>
    untilRefused(records.length, 4, async (n) => {
      const log = client.log(`delayed-${Math.floor(n / 40)}`);
      await log.create(patient);
      await log.appendAll(records, { ...patient, delayMs: dayMs });
    }),
  ranges: (client) =>
    untilRefused(1, 64, () => client.place(`${randomName().padEnd(500, "r")}/`, "second", patient)),
  /** The second group is far away. The transactions have many keys, since admission would bound large bodies first. */
  async parked(client, { nodes: [first] }) {
    // By default, a client would retry the refusal.
    await using impatient = await open(first!.url, { backOff: false });
    const callers = Math.ceil((await client.status()).memory!.budgetBytes / (2 << 20));
    return await untilRefused(1, callers, async (n) => {
      // Otherwise all are admitted before the first is parked.
      await new Promise((resolve) => setTimeout(resolve, Math.random() * farMs));
      const txn = impatient.txn().put(`~/${n}`, "");
      for (let key = 0; key < 900; key++) txn.delete(`${n}/${key}`);
      await txn.commit(patient);
    }, 5 * callers);
  },
} satisfies Record<string, Fill>;

export type Kind = keyof typeof fills;

/** Eviction and sweeps bound these, so nothing is refused. */
export const selfLimiting: readonly Kind[] = ["transactions", "tombstones"];

export function layoutFor(kind: Kind): ClusterOptions {
  const distant = { regions: ["near", "far", "near"], delays: new Map([["near-far", farMs]]) };
  return { groups: groupsFor(kind), ...kind === "parked" && distant };
}

function groupsFor(kind: Kind): string[] {
  if (kind !== "ranges" && kind !== "parked") return ['[groups.main]\nkeys = { from = "" }'];
  const roles = (voter: string): string =>
    kind === "parked" ? `\nacceptors = ["${voter}"]\nlearners = ["n1", "n2", "n3"]` : "";
  return [
    `[groups.main]\nkeys = { from = "", to = "~" }${roles("n1")}`,
    `[groups.second]\nkeys = { from = "~" }${roles("n2")}`,
  ];
}

function fillKeys(client: Carillon, keyBytes: number, options: { readonly ttlMs?: number }): Promise<Filled> {
  return untilRefused(batch, 4, () => {
    const txn = client.txn();
    for (let n = 0; n < batch; n++) txn.put(randomName().padEnd(keyBytes, "k"), value, options);
    return txn.commit(patient);
  });
}

/** Each call of `grow` adds `items`. */
async function untilRefused(
  items: number,
  callers: number,
  grow: (n: number) => Promise<unknown>,
  callsMax = Infinity,
): Promise<Filled> {
  const filled = { count: 0, refusal: null as CarillonError | null };
  let next = 0;
  await Promise.all(Array.from({ length: callers }, async () => {
    while (filled.refusal === null && next < callsMax) {
      const n = next++;
      await withRetries(
        async () =>
          filled.refusal ?? await grow(n).then(() => filled.count += items, (error) => {
            if (!isFull(error)) throw error;
            filled.refusal ??= error;
          }),
        retryWithinMs,
      );
    }
  }));
  return filled;
}

function isFull(error: unknown): error is CarillonError {
  return error instanceof CarillonError &&
    ("fullNode" in error.facts || reasonOf(error)?.kind === "configuration-size");
}
