/**
 * Atomic commit: assembles the roles that a node has in multi-group commands (docs/design/protocol.md).
 *
 * - The caller's node, the *entry node*, chooses the timestamp and hands out the parts (proposer.ts, contacts.ts). It
 *   responds once it has the commit votes of all groups (tally.ts).
 * - If it cannot propose in all groups itself, each part goes to a replica of its group, the *delegate* (delegate.ts).
 *   Every replica then keeps the results for a while (results.ts), so the entry node can ask another if the delegate fails.
 * - The groups exchange their commit votes (exchange.ts, ledger.ts). Every replica finds the decision from them, and the
 *   coordinator proposes it to its group's log (resolver.ts).
 *
 * The replicated state is in services/machines/parking.
 */
import { assert } from "../../core/assert.ts";
import type { GroupId, Millis } from "../../core/ids.ts";
import { keyedBit, stamp } from "../machines/command.ts";
import { roundedMs } from "../phases.ts";
import type { Orderer } from "../replica/orderer.ts";
import type { Replicas } from "../replica/replicas.ts";
import type { Requests } from "../replica/requests.ts";
import { Courier } from "./courier.ts";
import { Delegate, type DelegateOptions } from "./delegate.ts";
import type { Codec } from "./notes.ts";
import { type Proposal, Proposer } from "./proposer.ts";
import { Resolver, type ResolverOptions } from "./resolver.ts";
import { Tally } from "./tally.ts";

export interface CommitOptions extends Pick<ResolverOptions, "readSynced"> {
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

export interface MultiGroupCommand {
  readonly request: number;
  readonly what: () => string;
  readonly service: number;
  readonly timeoutMs: number;
  /** In ascending order. */
  readonly groups: readonly GroupId[];
  /** Includes room for the header. */
  readonly bytes: Uint8Array;
  /** What a group gets instead of `bytes`, so that its log holds no data of the others. */
  readonly partOf?: ((group: GroupId) => Uint8Array) | undefined;
  readonly elsewhere?: Proposal["elsewhere"];
}

export class AtomicCommit {
  readonly #tally: Tally;
  readonly #resolver: Resolver;
  readonly #courier: Courier;
  readonly #delegate: Delegate;
  readonly #proposer: Proposer;

  constructor(options: CommitOptions) {
    const { requests, replicas, mono } = options;
    const tally = this.#tally = new Tally(requests);
    const resolver = this.#resolver = new Resolver(options);
    const courier = this.#courier = new Courier(options, (from, message) => {
      switch (message.kind) {
        case "probe":
        case "part":
        case "query":
          return this.#delegate.receive(from, message);
        default:
          return this.#proposer.receive(from, message);
      }
    });
    const delegate = this.#delegate = new Delegate({ ...options, courier, resolver });
    this.#proposer = new Proposer({ ...options, courier, tally, localState: (id) => delegate.stateOf(id) });
    const conflictSince = new WeakMap<object, Millis>();
    replicas.parkingEvents = {
      onCommitVote(command, vote) {
        const sinceMs = conflictSince.get(command);
        if (sinceMs !== undefined) vote = { ...vote, conflictMs: roundedMs(mono() - sinceMs) };
        if (command.isDelegated) delegate.onCommitVote(command, vote);
        else tally.onCommitVote(command.request, vote);
      },
      onConflict(command) {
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
  propose(
    { request, what, service, timeoutMs, groups, bytes, partOf, elsewhere }: MultiGroupCommand,
  ): () => void {
    // The last group is part of the command's position.
    assert(
      groups.every((group, index) => group > (groups[index - 1] ?? 0)),
      "Cannot propose a command: its groups are not in ascending order",
    );
    const parts = new Map(groups.map((group) => [group, stamp(partOf?.(group) ?? bytes, service, request)]));
    const forget = this.#tally.expect(request, groups);
    const cancel = this.#proposer.propose({
      request,
      what,
      service: service % keyedBit,
      timeoutMs,
      parts,
      elsewhere,
    });
    return () => {
      forget();
      cancel();
    };
  }

  close(): void {
    this.#resolver.close();
    this.#courier.close();
    this.#proposer.close();
    this.#delegate.close();
  }
}
