/** A node's use of the arbiter (machines/arbiter.ts). Every node has a replica of it, so it reads the records locally. */
import type { GroupId, Millis } from "../../core/ids.ts";
import { mark } from "../../core/mark.ts";
import { comparePositions } from "../../core/position.ts";
import { metaId } from "../../core/topology.ts";
import { type Arbitrated, encodeLogged, encodeProposals } from "../machines/arbiter.ts";
import { arbiterService, stamp } from "../machines/command.ts";
import { nameOf } from "../machines/parking/parked.ts";
import type { MultiGroupId } from "../machines/parking/parking.ts";
import type { Ending } from "../machines/parking/stage.ts";
import type { Orderer } from "../replica/orderer.ts";
import type { Replicas } from "../replica/replicas.ts";
import { itemsMax } from "./exchange.ts";
import type { LocalVotes } from "./local_votes.ts";
import { blockedMs } from "./stalls.ts";

const sweepMs: Millis = 2_000;

export interface ArbitrationOptions {
  readonly orderer: Orderer;
  readonly after: (ms: number, callback: () => void) => () => void;
  readonly replicas: Pick<Replicas, "arbiter">;
  /** Whether all nodes know the commands of the arbiter. */
  readonly isUpgraded: () => boolean;
}

export class Arbitration {
  readonly #options: ArbitrationOptions;
  readonly #local: LocalVotes;
  #cancel: (() => void) | null = null;

  constructor(options: ArbitrationOptions, local: LocalVotes, onRecord: (record: Arbitrated) => void) {
    this.#options = options;
    this.#local = local;
    if (options.replicas.arbiter === null) return;
    options.replicas.arbiter.machine.onRecord = (record) => {
      this.#cancel ??= options.after(sweepMs, this.#sweep);
      onRecord(record);
    };
  }

  /** Also during an election that the reachable acceptors can win. */
  get isAvailable(): boolean {
    const { orderer, replicas, isUpgraded } = this.#options;
    return replicas.arbiter !== null && isUpgraded() && (orderer.outage(metaId)?.forMs ?? 0) < blockedMs;
  }

  mayDecide(command: MultiGroupId): boolean {
    return this.isAvailable && this.#options.replicas.arbiter!.machine.accepts(command);
  }

  endingOf({ name }: MultiGroupId): Ending | undefined {
    const { arbiter } = this.#options.replicas;
    return arbiter?.replica.trust === "invalid" ? undefined : arbiter?.machine.records.get(name)?.ending;
  }

  propose(proposals: readonly Arbitrated[], refused: () => void): void {
    MARK: mark?.("commit: an outcome is proposed to the arbiter", proposals.length > 0);
    this.#order(proposals, encodeProposals, refused);
  }

  close(): void {
    this.#cancel?.();
    this.#cancel = () => {};
  }

  /** Tells the arbiter which outcomes the groups have logged. */
  readonly #sweep = (): void => {
    const { orderer, after, replicas } = this.#options;
    const { records } = replicas.arbiter!.machine;
    this.#cancel = records.size === 0 ? null : after(sweepMs, this.#sweep);
    if (orderer.coordinatorOf(metaId) === 0) return;
    const all = [...records.values()];
    for (const group of new Set(all.flatMap(({ participants }) => participants))) {
      const isRemoved = this.#local.isRemoved(group);
      if (isRemoved ? orderer.coordinatorOf(metaId) !== orderer.self : !this.#local.speaksFor(group)) {
        continue;
      }
      const logged = all.filter((record) =>
        record.participants.includes(group) && (isRemoved || this.#hasLogged(group, record))
      );
      MARK: mark?.("commit: the arbiter is told of logged outcomes", logged.length > 0, group);
      this.#order(logged, (some) => encodeLogged(group, some), () => {});
    }
  };

  #hasLogged(group: GroupId, record: Arbitrated): boolean {
    const replica = this.#local.healthy(group, record.service);
    if (replica === undefined) return false;
    if (comparePositions(this.#local.passed(replica), record.position) >= 0) {
      return replica.parking.find(nameOf(record))?.outcome !== null;
    }
    this.#local.pass(replica, record.position);
    return false;
  }

  #order(
    all: readonly Arbitrated[],
    encode: (some: readonly Arbitrated[]) => Uint8Array,
    refused: () => void,
  ): void {
    for (let from = 0; from < all.length; from += itemsMax) {
      const bytes = stamp(encode(all.slice(from, from + itemsMax)), arbiterService, 0);
      this.#options.orderer.propose(metaId, bytes, refused, sweepMs);
    }
  }
}
