/**
 * Gets a node its first stored configuration: it adopts the cluster's, or else founds the cluster by storing its own. A node that
 * began empty has only its file, which may be wrong, so its gate stays closed until then
 * (docs/design/placement.md#one-source-of-configuration).
 */
import { CarillonError } from "../../../core/errors.ts";
import type { Millis } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import { errorFrom } from "../../../core/reasons.ts";
import { groupName, metaId, type Topology } from "../../../core/topology.ts";
import type { CallOptions, Kv } from "../../../services/api.ts";
import { sleep } from "../../../services/call/activities.ts";
import type { Context } from "../../../services/call/context.ts";
import { type Gate, gateOf } from "../../../services/call/gate.ts";
import { prolongedOutage } from "../../../services/call/outages.ts";
import { askNodes } from "../../../services/call/peers/ask_nodes.ts";
import { handledCall } from "../../../services/call/peers/operations.ts";
import { joinedRoles } from "../../cluster/document/former_roles.ts";
import { withFirstGroup } from "../../cluster/document/layout.ts";
import { postpone } from "../../cluster/rules/rule.ts";
import type { ConfigStore } from "../../cluster/store/config_store.ts";
import {
  digestOf,
  type FileLayout,
  finishFences,
  objectionTo,
  readLayout,
} from "../../cluster/store/legacy/file_layout.ts";
import { failureLog } from "../../util/failure_log.ts";
import type { RunningNode } from "../start_node.ts";
import { lossBy, outdated } from "./outdated_file.ts";
import type { PeerReports } from "./peer_reports.ts";

export interface FirstConfigurationOptions {
  readonly context: Context;
  /** The store of the configuration group. */
  readonly kv: Kv;
  readonly configStore: ConfigStore;
  readonly node: Pick<RunningNode, "standing" | "membership" | "cluster" | "wholeView">;
  readonly reports: PeerReports;
  /** The topology of the file. The node runs with another if its directory has recorded that. */
  readonly file: Topology;
  /** Adopts the stored configuration, if there is one. */
  readonly catchUp: (consistency: "local" | "linearizable", options: CallOptions) => Promise<void>;
  readonly log: (message: string) => void;
}

const pollMsMin: Millis = 2;
/** While calls wait, and otherwise. */
const pollMsMax = { closed: 50, open: 1_000 };
const timeoutMs: Millis = 1_000;
/** As long as a command waits for an election. */
const leaderlessMs: Millis = 2_000;
/** How long an empty node lets the nodes that have data store their configuration first. */
const deferMs: Millis = 5_000;

/** The version of a node's configuration, or null if it may have the wrong one. 0.5.0 also takes a digest of the key ranges. */
const versionCall = handledCall<null, number | string | null>("edit.routes", null);

export class FirstConfiguration {
  readonly #options: FirstConfigurationOptions;
  readonly #gate: Gate;
  readonly #closing = new AbortController();
  readonly #startedAt: Millis;
  /** The node has neither a stored configuration nor data that was written with its file. */
  readonly #isEmpty: boolean;
  /** Why this node's file must not be stored. */
  #objection: string | null = null;
  #metaSince: Millis | null = null;
  #isAsking = false;

  /** Call before the node serves. */
  constructor(options: FirstConfigurationOptions) {
    const { context, context: { orderer: { topology } }, node } = options;
    this.#options = options;
    this.#gate = gateOf(context);
    this.#startedAt = context.mono();
    this.#isEmpty = this.#version === 0 && topology.nodes.length > 1 &&
      (node.standing !== "trusted" || node.membership?.isUnconfirmed === true);
    if (this.#isEmpty) this.#gate.close();
    context.peers.handle(versionCall, () => this.#gate.isOpen ? this.#version || digestOf(topology) : null);
  }

  /** Why the node's calls wait, or null. */
  get whyClosed(): string | null {
    if (this.#gate.isOpen) return null;
    return this.#objection ?? "this node has yet to learn its cluster's configuration";
  }

  start(): void {
    if (this.#version === 0 && this.#founds) void this.#run();
  }

  close(): void {
    this.#closing.abort();
  }

  /** Stores the configuration, unless the cluster has one, and adopts it. Throws `joining` if this node's must not be stored. */
  async found(options: CallOptions, isForOperator = false): Promise<void> {
    if (this.#version > 0 || !this.#founds) return;
    await this.#store(await readLayout(this.#options.kv, options), options, isForOperator);
    await this.#adopt("linearizable", options);
  }

  /** A standalone node with one group, or without a disk, can hide no keys. It keeps its name open until its first change. */
  get #founds(): boolean {
    const { context: { orderer: { topology } }, node } = this.#options;
    return topology.nodes.length > 1 || topology.groups.length > 1 && node.membership !== null;
  }

  get #version(): number {
    return this.#options.configStore.document?.version ?? 0;
  }

  async #run(): Promise<void> {
    const { context, log } = this.#options;
    const { signal } = this.#closing;
    const onFailure = failureLog(log, "Cannot store the cluster's configuration");
    for (let ms = pollMsMin; !signal.aborted; ms *= 1.2) {
      await this.#poll({ timeoutMs, signal }).catch((error: unknown) => {
        if (!(error instanceof CarillonError) && !signal.aborted) onFailure(error);
      });
      if (this.#gate.isOpen && this.#version > 0) return;
      this.#gate.sweep((what) => this.#refusal(what));
      ms = Math.min(ms, this.#gate.isOpen || this.#objection !== null ? pollMsMax.open : pollMsMax.closed);
      await sleep(context.after, ms, signal);
    }
  }

  async #poll(options: CallOptions): Promise<void> {
    const { context: { orderer, upgraded, mono }, kv, node } = this.#options;
    if (orderer.trustIn(metaId) === "valid" && await this.#adopt("local", options)) return;
    if (orderer.coordinatorOf(metaId) === 0) {
      if (!this.#gate.isOpen && !this.#isAsking) void this.#askPeers(options);
      return;
    }
    this.#metaSince ??= mono();
    if (await this.#adopt("linearizable", options)) return;
    const layout = await readLayout(kv, options);
    // The records of an existing cluster show only a part of what may be wrong with an empty node's file.
    const defers = this.#isEmpty &&
      (layout === null
        ? node.cluster.gate.isLatecomer && mono() < this.#metaSince + deferMs
        : !upgraded.isFinished);
    if (defers) return void (layout !== null && this.#choose(layout));
    await this.#store(layout, options, false);
    await this.#adopt("linearizable", options);
  }

  /** Opens the gate, unless there is no stored configuration. */
  async #adopt(consistency: "local" | "linearizable", options: CallOptions): Promise<boolean> {
    await this.#options.catchUp(consistency, options);
    if (this.#version > 0) this.#gate.open();
    return this.#version > 0;
  }

  /** A region must serve without the configuration group, so a peer's configuration will do. Its log reaches the local replica. */
  async #askPeers(options: CallOptions): Promise<void> {
    const { context: { orderer, peers }, catchUp } = this.#options;
    this.#isAsking = true;
    try {
      await catchUp("local", options);
      if (this.#version === 0) return;
      const replies = await askNodes(peers, versionCall, orderer.heardNodes(), null, {
        what: () => "ask for the cluster's configuration",
        options,
        onFailure: () => null,
      });
      const version = Math.max(0, ...replies.filter((reply) => typeof reply === "number"));
      if (version === 0 || this.#version < version) return;
      MARK: mark?.("empty node: a peer confirms its configuration");
      this.#gate.open();
    } catch (error) {
      if (!(error instanceof CarillonError)) orderer.report(error);
    } finally {
      this.#isAsking = false;
    }
  }

  async #store(layout: FileLayout | null, options: CallOptions, isForOperator: boolean): Promise<void> {
    const { context, configStore, node, reports } = this.#options;
    const topology = layout === null ? context.orderer.topology : this.#choose(layout);
    const loss = await lossBy(topology, {
      context,
      reports,
      hasLayout: layout !== null,
      isEmpty: this.#isEmpty,
      isForOperator,
    }, options);
    if (loss !== null) this.#postpone(loss.text, loss.advice);
    if (layout !== null) await finishFences(context, layout, options);
    const formerRoles = joinedRoles(layout?.formerRoles ?? {}, node.membership?.formerRoles ?? {});
    await configStore.found(topology, formerRoles, options);
  }

  /** Returns the topology that fits what the cluster has last run with. The node serves only if it runs with that one. */
  #choose(layout: FileLayout): Topology {
    const { context: { orderer: { topology, self } }, file } = this.#options;
    const objection = objectionTo(topology, self, layout);
    if (objection === null) {
      if (this.#version === 0) this.#gate.open();
      return withFirstGroup(topology, layout.groups);
    }
    this.#gate.close();
    // The node was down during an edit, and has been given the edited file.
    if (objectionTo(file, self, layout) === null) return withFirstGroup(file, layout.groups);
    const { text, advice } = outdated(objection);
    return this.#postpone(text, advice);
  }

  #postpone(text: string, advice: string): never {
    if (this.#objection !== `${text}. ${advice}`) {
      this.#options.log(`Cannot store the configuration: ${text}. ${advice}`);
    }
    this.#objection = `${text}. ${advice}`;
    postpone({ kind: "edited-file", text, remark: `. Nothing was changed. ${advice}` });
  }

  /** Null if the call may wait on. If none of this node's groups has a coordinator, it fails as it would behind the gate. */
  #refusal(what: () => string): CarillonError | null {
    const { context: { orderer, mono }, node } = this.#options;
    if (this.#objection !== null) {
      const parts = { kind: "edited-file", action: what(), text: this.#objection } as const;
      return errorFrom("joining", parts, { retryable: true });
    }
    if (mono() < this.#startedAt + leaderlessMs) return null;
    const { groups } = node.wholeView();
    if (groups.some(({ coordinator }) => coordinator !== 0)) return null;
    const id = groups.find(({ group }) => group !== metaId)?.group ?? metaId;
    const toStart = orderer.nodesToStart();
    return prolongedOutage(orderer, id, what()) ?? errorFrom("no-quorum", {
      kind: toStart === null ? "no-quorum" : "unconfirmed",
      action: what(),
      text: `group ${groupName(orderer.topology, id)} has no coordinator: ${
        toStart ?? "too few of its acceptors can be reached"
      }`,
    }, { retryable: true, retryAfterMs: 100 });
  }
}
