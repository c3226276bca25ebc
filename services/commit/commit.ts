/**
 * Atomic commit: assembles the roles that a node has in multi-group commands (docs/design/protocol.md).
 *
 * - The caller's node, the *entry node*, chooses the timestamp and hands out the parts (proposer.ts, contacts.ts). It
 *   responds once it has the commit votes of all groups, and all are prepared (tally.ts).
 * - If it cannot propose in all groups itself, each part goes to a replica of its group, the *delegate* (delegate.ts).
 *   Every replica then keeps the results for a while (results.ts), so the entry node can ask another if the delegate fails.
 * - The groups exchange their commit votes and stages (exchange.ts, ledger.ts). Every replica finds the next step from
 *   them (rules.ts), and the delegate or the coordinator proposes it to its group's log (resolver.ts).
 * - All of this travels in one stream for each pair of nodes (courier.ts), which a busy node paces (pacer.ts).
 * - If a group is silent, the configuration group chooses the outcome (arbitration.ts).
 *
 * The replicated state is in services/machines/parking.
 */
import { assert } from "../../core/assert.ts";
import type { GroupId, Millis } from "../../core/ids.ts";
import { keyedBit, preparesBit, stamp } from "../machines/command.ts";
import type { Parked } from "../machines/parking/parked.ts";
import { roundedMs } from "../phases.ts";
import type { Orderer } from "../replica/orderer.ts";
import type { Replicas } from "../replica/replicas.ts";
import type { Requests } from "../replica/requests.ts";
import { Courier } from "./courier.ts";
import { Delegate, type DelegateOptions, loggedIn } from "./delegate.ts";
import { Demand } from "./demand.ts";
import type { Codec, GroupState } from "./notes.ts";
import { Pacer } from "./pacer.ts";
import { type Proposal, Proposer } from "./proposer.ts";
import { Resolver, type ResolverOptions } from "./resolver.ts";
import { type Tallied, Tally } from "./tally.ts";

export interface CommitOptions extends Pick<ResolverOptions, "readSynced" | "isUpgraded"> {
  readonly orderer: Orderer;
  readonly after: (ms: number, callback: () => void) => () => void;
  readonly mono: () => Millis;
  readonly codec: Codec;
  readonly requests: Requests;
  readonly replicas: Replicas;
  /** See `ResolverOptions`. */
  readonly commitsKept: number;
  readonly refusal: DelegateOptions["refusal"];
}

export interface MultiGroupCommand extends Tallied {
  readonly service: number;
  readonly timeoutMs: number;
  /** Includes room for the header. */
  readonly bytes: Uint8Array;
  /** What a group gets instead of `bytes`, so that its log holds no data of the others. */
  readonly partOf?: ((group: GroupId) => Uint8Array) | undefined;
  readonly elsewhere?: Proposal["elsewhere"];
  /** Its groups need not agree on its outcome. */
  readonly isReadLock?: boolean | undefined;
}

export class AtomicCommit {
  readonly #tally: Tally;
  readonly #resolver: Resolver;
  readonly #pacer: Pacer;
  readonly #courier: Courier;
  readonly #delegate: Delegate;
  readonly #proposer: Proposer;
  readonly #isUpgraded: () => boolean;

  constructor(options: CommitOptions) {
    const { requests, replicas, mono } = options;
    this.#isUpgraded = options.isUpgraded;
    const tally = this.#tally = new Tally(requests);
    const underWay = (): number => Math.max(this.#proposer.underWay, this.#resolver.delegated);
    const pacer = this.#pacer = new Pacer({ ...options, underWay });
    const courier = this.#courier = new Courier({ ...options, pacer });
    const demand = new Demand({ ...options, courier });
    const resolver = this.#resolver = new Resolver({ ...options, courier, pacer, demand });
    courier.receive = (from, message) => {
      switch (message.kind) {
        case "awaited":
          return void (demand.onNote(message.group) && resolver.hurry(message.group));
        case "probe":
        case "part":
        case "query":
          return this.#delegate.receive(from, message);
        default:
          return this.#proposer.receive(from, message);
      }
    };
    const delegate = this.#delegate = new Delegate({ ...options, courier, resolver, pacer });
    const localState = (group: GroupId): GroupState => delegate.stateOf(group);
    this.#proposer = new Proposer({ ...options, courier, tally, pacer, localState });
    const onAwaited = (command: Parked): void => {
      for (const { home, parking } of replicas.ofUsers) {
        if (parking.find(command.name) === command) demand.raise(home);
      }
    };
    const conflictSince = new WeakMap<object, Millis>();
    replicas.parkingEvents = {
      onCommitVote(command, vote) {
        const sinceMs = conflictSince.get(command);
        if (sinceMs !== undefined) vote = { ...vote, conflictMs: roundedMs(mono() - sinceMs) };
        if (command.isDelegated) delegate.onCommitVote(command, vote);
        else tally.onCommitVote(command.request, vote);
      },
      onStep: (command, group) => {
        const step = loggedIn(replicas.replicaOf(group, command.service)!.parking, command.name);
        if (step === null) return;
        if (step === "prepared" && command.stage.phase === "open") resolver.onPrepared(command);
        if (!command.isDelegated) return this.#proposer.onLogged(group, command.position.major, step);
        delegate.onLogged(command, group, step, command.outcome !== null && command.decision !== null);
      },
      onAwaited,
      onConflict(command) {
        onAwaited(command);
        const { origin, participants, vote, isDelegated, request } = command;
        if (origin !== options.orderer.origin && !isDelegated) return;
        if (participants.length === 0) requests.enterPhase(request, "conflict");
        else if (vote === null) conflictSince.set(command, mono());
      },
      changed: (command) => resolver.changed(command),
    };
  }

  /** False while no replica here has a parked command. */
  get isParking(): boolean {
    return this.#resolver.isBusy;
  }

  /** Settles the command's request with one reply for each group, or fails it. Call the result when it has ended. */
  propose(command: MultiGroupCommand): () => void {
    const { request, what, service, timeoutMs, groups, bytes, partOf, elsewhere, isReadLock } = command;
    // The last group is part of the command's position.
    assert(
      groups.every((group, index) => group > (groups[index - 1] ?? 0)),
      "Cannot propose a command: its groups are not in ascending order",
    );
    // A replica of 0.5.0 would act on the votes alone.
    const prepares = groups.length > 1 && !isReadLock && this.#isUpgraded();
    const number = prepares ? request + preparesBit : request;
    const parts = new Map(groups.map((group) => [group, stamp(partOf?.(group) ?? bytes, service, number)]));
    const forget = this.#tally.expect(command, prepares);
    const cancel = this.#proposer.propose({
      request,
      what,
      service: service % keyedBit,
      timeoutMs,
      parts,
      prepares,
      elsewhere,
    });
    return () => {
      forget();
      cancel();
    };
  }

  close(): void {
    this.#pacer.close();
    this.#resolver.close();
    this.#courier.close();
    this.#proposer.close();
    this.#delegate.close();
  }
}
