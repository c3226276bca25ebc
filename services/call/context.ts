/** The state that all services of a node share. */
import type { GroupId, Micros, Millis } from "../../core/ids.ts";
import type { Times } from "../../core/timekeeper.ts";
import type { Activities } from "./activities.ts";
import type { Anywhere } from "./anywhere.ts";
import type { ServiceLimits } from "../limits.ts";
import type { Freshness } from "./reads/freshness.ts";
import type { KeySpace } from "./memory/key_space.ts";
import type { LagPoll } from "./reads/lag_poll.ts";
import type { MovePacer } from "./pacing/move_pacer.ts";
import type { Quotas } from "./quotas/quotas.ts";
import type { Room } from "./memory/move_room.ts";
import type { ReadGate } from "./pacing/read_gate.ts";
import type { RestoreGate } from "./restore/restore_gate.ts";
import type { RetryHost } from "./retry.ts";
import type { Outages } from "./outages.ts";
import type { Peers } from "./peers/peers.ts";
import type { AtomicCommit } from "../commit/commit.ts";
import type { Orderer } from "../replica/orderer.ts";
import type { Requests } from "../replica/requests.ts";
import type { Replicas } from "../replica/replicas.ts";
import type { Upgraded } from "./levels/upgraded.ts";
import type { Cbor } from "./arguments/values.ts";

export interface Context {
  readonly orderer: Orderer;
  readonly requests: Requests;
  readonly replicas: Replicas;
  readonly outages: Outages;
  readonly freshness: Freshness;
  /** Runs operations at the replicas of groups that this node lacks. */
  readonly peers: Peers;
  /** What the services of one group use instead of `peers`. */
  readonly anywhere: Anywhere;
  readonly lagPoll: LagPoll;
  /** Orders and decides multi-group commands. */
  readonly commit: AtomicCommit;
  readonly limits: ServiceLimits;
  readonly keySpace: KeySpace;
  readonly quotas: Quotas;
  /** False in the context of the node itself and of restores. */
  readonly obeysQuotas: boolean;
  readonly room: Room;
  readonly movePacer: MovePacer;
  readonly readGate: ReadGate;
  /** A node has two contexts, which differ in this, `obeysQuotas`, `peers` and `anywhere`. Only that of applications is ever refused. */
  readonly restoreGate: RestoreGate;
  readonly cbor: Cbor;
  /** The command level that all nodes support. */
  readonly upgraded: Upgraded;
  readonly after: (ms: number, callback: () => void) => () => void;
  /** For retries. */
  readonly platform: RetryHost;
  /** A monotonic clock, only for measuring waits. */
  readonly mono: () => Millis;
  /** Locks and consumer loops of the program that embeds this node. */
  readonly activities: Activities;
  /** Writes a line to the node's log. */
  readonly report: (message: string) => void;
  /** This node's steady time, which is comparable with timestamps. 0 if it has no clock. */
  readonly now: () => Micros;
  readonly times: () => Times;
  /** Open streams, so that closing can end them. */
  readonly feeds: Set<Endable>;
  /** Called when keys may have moved to another group. */
  readonly remaps: Set<() => void>;
  /** Each resolves when the topology has every change that this node's replica of the configuration group has applied, or else rejects. */
  readonly adopters: Set<() => Promise<unknown>>;
  /** Called when this node has created a log in the group that had the key of its name. */
  readonly onLogPlaced: Set<(name: string, home: GroupId) => void>;
  /** Pending writes that have an idempotency key, as "group key". */
  readonly running: Set<string>;
}

/** The part of a stream that is needed to end it when the services close. */
export interface Endable {
  fail(error: unknown): void;
}
