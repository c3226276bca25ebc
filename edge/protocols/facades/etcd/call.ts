/** What the methods work with: the state that all calls of a node share, and one call. */
import { CarillonError } from "../../../../core/errors.ts";
import type { GroupId, NodeId } from "../../../../core/ids.ts";
import { errorFrom } from "../../../../core/reasons.ts";
import { groupById, type Topology } from "../../../../core/topology.ts";
import type { CallOptions, Entry, IdempotentOptions, Kv, Version } from "../../../../services/api.ts";
import { type Partitions, partitionsOf } from "../../../../services/call/partitions.ts";
import { etcdKeys } from "../../../../services/machines/kv/etcd_layout.ts";
import type { UpdatingTxn } from "../../../../services/txn/steps.ts";
import type { Access } from "../../../access/access.ts";
import type { Need } from "../../../access/needs.ts";
import type { Service } from "../../../access/service.ts";
import type { Session } from "../../../access/session.ts";
import { sha256 } from "../../../security/credentials/secret.ts";
import type { Timers } from "../../../util/timer.ts";
import { countIn } from "./layout.ts";
import { LeaseReserve } from "./lease_reserve.ts";
import type { Header } from "./messages.ts";
import { Revisions } from "./revisions.ts";

export interface FacadeOptions {
  readonly access: Access;
  /** Only read, to find the group of the keys. */
  readonly topology: Topology;
  readonly self: NodeId;
  /** A root token of this node, for expiring leases and for facts that every caller may learn. */
  readonly ownToken: () => string | null;
  readonly log: (message: string) => void;
}

/** Enough for the largest Txn, and for the keys of a lease that are deleted atomically. */
const stepsMax = 16_384;
const timeoutStepMs = 250;
const reportedMax = 100;

export class Facade {
  readonly options: FacadeOptions;
  readonly clock: Timers;
  readonly revisions: Revisions = new Revisions(this);
  readonly leaseReserve: LeaseReserve;
  readonly #partitions: Partitions;
  readonly #clusterId: bigint;
  /** For each key that is being written, when the last writer in line has finished. */
  readonly #writers = new Map<string, Promise<unknown>>();
  readonly #reported = new Set<string>();
  #own: { readonly token: string | null; readonly session: Session } | null = null;
  #home: { readonly groups: Topology["groups"]; readonly group: GroupId } | null = null;

  constructor(options: FacadeOptions) {
    this.options = options;
    this.clock = options.access.clock;
    this.leaseReserve = new LeaseReserve(this.clock, () => this.own.service.kv);
    this.#partitions = partitionsOf(options.topology);
    this.#clusterId = sha256(options.topology.cluster).subarray(0, 8)
      .reduce((id, byte) => id << 8n | BigInt(byte), 0n);
  }

  /** The node's own session, which no load of clients can crowd out. */
  get own(): Session {
    const token = this.options.ownToken();
    if (this.#own?.token !== token) {
      // A root token is verified without waiting.
      const session = this.options.access.authenticate({ token, tokenField: "token" }) as Session;
      this.#own = { token, session: session.exempt() };
    }
    return this.#own.session;
  }

  /** The group that owns all of etcd's keys. Throws `config` if there is none: revisions would not be ordered. */
  home(): GroupId {
    const { topology } = this.options;
    if (this.#home?.groups === topology.groups) return this.#home.group;
    const parts = this.#partitions.within(etcdKeys.from, etcdKeys.to, false);
    const names = [...new Set(parts.map(({ group }) => groupById(topology, group).name))];
    const isCovered = parts.every(({ from }, at) => from === (parts[at - 1]?.to ?? etcdKeys.from));
    if (names.length === 1 && isCovered && parts.at(-1)!.to === etcdKeys.to) {
      return (this.#home = { groups: topology.groups, group: parts[0]!.group }).group;
    }
    throw errorFrom("config", {
      action: "serve etcd clients",
      text: `one group must own all keys from "${etcdKeys.from}" to "${etcdKeys.to}", ` +
        `but ${names.length > 1 ? `they are split over ${names.join(", ")}` : "some have no group"}`,
      remark: '; nothing was done. See "carillon keys ls", and move them into one group',
    });
  }

  get hasReplica(): boolean {
    return groupById(this.options.topology, this.home()).learners.includes(this.options.self);
  }

  /** The term is constant: clients only use it to notice a node that is behind an election. */
  header(revision: number): Header {
    return { cluster_id: this.#clusterId, member_id: this.options.self, revision, raft_term: 1 };
  }

  /** The revision in the entry of the last Compact; -1 if there was none. One beyond `now` came from a backup. */
  compactedIn(entry: Entry | null, now: number): number {
    const revision = entry === null ? -1 : countIn(entry);
    if (revision === null) this.reportInvalid(entry!, "a revision", "the next Compact replaces it");
    return revision === null || revision > now ? -1 : revision;
  }

  /** Logs each key once. */
  reportInvalid({ key }: Entry, expected: string, remedy: string): void {
    if (this.#reported.has(key) || this.#reported.size === reportedMax) return;
    this.#reported.add(key);
    this.options.log(
      `Cannot read the entry ${JSON.stringify(key)} as ${expected}: the etcd port ignores it; ${remedy}`,
    );
  }

  /** For writers that check the version of the key that they write: together, they would starve each other. */
  inTurn<T>(keys: readonly string[], write: () => Promise<T>): Promise<T> {
    const earlier = keys.flatMap((key) => this.#writers.get(key) ?? []);
    const result = earlier.length === 0 ? write() : Promise.all(earlier).then(write);
    const leave = (): void => {
      for (const key of keys) if (this.#writers.get(key) === finished) this.#writers.delete(key);
    };
    const finished: Promise<void> = result.then(leave, leave);
    for (const key of keys) this.#writers.set(key, finished);
    return result;
  }
}

export class Call {
  readonly facade: Facade;
  readonly session: Session;
  readonly service: Service;
  readonly kv: Kv;
  #deadline: number;

  /** Throws `config` while the keys are not in one group. A call without a deadline gets the default timeout. */
  constructor(facade: Facade, session: Session, timeoutMs = Infinity) {
    facade.home();
    this.facade = facade;
    this.session = session;
    this.service = session.service;
    this.kv = session.service.kv;
    this.#deadline = facade.clock.mono() +
      (timeoutMs === Infinity ? facade.options.access.limits.timeoutMs : timeoutMs);
  }

  /** The default timeout does not include the upload. */
  restartTimeout(): void {
    this.#deadline = this.facade.clock.mono() + this.facade.options.access.limits.timeoutMs;
  }

  /** Its client has left, so the current step is the last. */
  expire(): void {
    this.#deadline = -Infinity;
  }

  /** For the next step of the call. Throws `timeout` once its time is up, which also ends retries. */
  options(): CallOptions {
    const { clock, options: { access: { limits } } } = this.facade;
    const timeoutMs = Math.min(Math.ceil(this.#deadline - clock.mono()), limits.timeoutMsMax);
    // The services keep a timer for each distinct timeout.
    if (timeoutMs > 0) return { timeoutMs: Math.ceil(timeoutMs / timeoutStepMs) * timeoutStepMs };
    throw new CarillonError("timeout", "Cannot finish this call in time", { retryable: true });
  }

  /** With an idempotency key, a forwarded write can go on to the next replica if one does not respond. */
  writeOptions(): IdempotentOptions {
    const { hasReplica, options: { access } } = this.facade;
    if (hasReplica) return this.options();
    const idempotencyKey = Array.from({ length: 4 }, () => access.entropy().toString(36)).join("-");
    return { ...this.options(), idempotencyKey };
  }

  async headerAt(position: Version): Promise<Header> {
    return this.facade.header(await this.facade.revisions.at(position));
  }

  async headerAfter(position: Version): Promise<Header> {
    return this.facade.header(await this.facade.revisions.atOrAfter(position));
  }

  txn(): UpdatingTxn {
    return this.service.txn(stepsMax);
  }

  /** Checks rights ahead of the steps that need them. Throws `forbidden`. */
  authorize(needs: readonly Need[]): void {
    this.session.fresh().authorize(needs);
  }
}

/** The messages of a call that streams in both directions. */
export interface Duplex<Request, Response> {
  /** Null once the client has ended its half. */
  next(): Promise<Request | null>;
  /** Resolves when more may be sent. */
  send(response: Response): Promise<void>;
  /** Aborts when the call has ended. */
  readonly signal: AbortSignal;
  /** `whenAvailable`, as this client wants it. Each attempt needs a new `Call`. */
  patiently<T>(attempt: () => Promise<T>): Promise<T>;
}
