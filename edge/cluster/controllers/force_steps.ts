/**
 * What a survivor does around the force of a group (docs/design/recovery.md). The group has no quorum until then, so it serves
 * nothing while the others log their decisions, and an interruption leaves nothing to clean up.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId, Millis, NodeId } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import type { Position } from "../../../core/position.ts";
import { errorFrom, partsOf } from "../../../core/reasons.ts";
import { groupName, hasGroup, metaId } from "../../../core/topology.ts";
import { everyGroup, lostIn, type NodeView } from "../../../core/view.ts";
import type { CallOptions } from "../../../services/api.ts";
import type { Context } from "../../../services/call/context.ts";
import { askNodes } from "../../../services/call/peers/ask_nodes.ts";
import { handledCall } from "../../../services/call/peers/operations.ts";
import { fenceOf } from "../../../services/commit/fence.ts";
import { parkingService, stamp } from "../../../services/machines/command.ts";
import { encodeRecovered } from "../../../services/machines/parking/command.ts";
import {
  groupsToSettle,
  type Report,
  reportOn,
  type Round,
  Settlement,
} from "../../../services/losses/settle.ts";
import { newerDocument } from "../check/configuration.ts";
import { type ClusterDocument, initialDocument } from "../document/document.ts";
import {
  commandsOf,
  complete,
  type Departure,
  departuresAfter,
  type HandOver,
  handOversOf,
  type Sources,
} from "../recovery/hand_overs.ts";
import { announcementOf } from "../recovery/losses.ts";
import { groupsAtSurvivors } from "../recovery/recovery.ts";
import type { ConfigStore } from "../store/config_store.ts";
import { adoptedCall } from "./restore_steps.ts";

/** Short enough that a client with the default timeout learns what the recovery waits for. */
const waitMs: Millis = 4_000;
/** A round waits this long for a replica, and twice as long after each failure. Another replica may report sooner. */
const firstRoundMs: Millis = 500;
const pollMs: Millis = 100;
const what = (): string => "prepare the recovery";

export interface ForceOptions {
  readonly context: Context;
  readonly configStore: ConfigStore | null;
  readonly view: () => NodeView;
  /** Forces an epoch, with these commands in its journal record. */
  readonly force: (group: GroupId, commands: readonly Uint8Array[]) => void;
  readonly log: (sentence: string) => void;
}

/** What each group needs as the source of moves. */
export type Prepared = ReadonlyMap<GroupId, readonly HandOver[]>;

export interface ForceRequest {
  readonly groups: readonly GroupId[];
  /** The nodes that the operator has named. */
  readonly lost: readonly string[];
  /** These have not joined, and may never respond. */
  readonly invited: readonly NodeId[];
  /** The command that repeats the request. */
  readonly command: string;
  readonly signal?: AbortSignal | undefined;
}

export class ForceSteps {
  readonly #options: ForceOptions;
  /** Some node knows that the upgrade is finished, although this node's copy of the configuration may lag. */
  #isUpgraded = false;

  constructor(options: ForceOptions) {
    this.#options = options;
    options.context.peers.handle(settleCall, (question, call) => answer(options, question, call));
  }

  /** Throws a retryable `timeout`, whose fact `awaited` says what has not responded. */
  async prepare(request: ForceRequest): Promise<Prepared> {
    const { context, context: { orderer: { topology } } } = this.#options;
    const groups = topology.groups.filter(({ id, spans }) =>
      request.groups.includes(id) && spans.length === 0
    )
      .map(({ id }) => id);
    if (groups.length === 0 || topology.groups.length === 1) return new Map();
    const departures = topology.order.merge === "ts" ? await this.#settle(request) : [];
    try {
      const sources = { ...await this.#sources(request), departures };
      return new Map(
        await Promise.all(groups.map(async (id) => [id, await handOversOf(context, id, sources)] as const)),
      );
    } catch (error) {
      if (!(error instanceof CarillonError) || ["cancelled", "closed"].includes(error.code)) throw error;
      const text = `it is not known which data has moved to other groups: ${partsOf(error).text}`;
      throw waiting(request, "moves", text);
    }
  }

  async force(group: GroupId, prepared: Prepared): Promise<void> {
    const { context, view, force } = this.#options;
    const handOvers = commandsOf(prepared.get(group) ?? []);
    const announcement = await announcementOf(context, group, view);
    const recovered = this.#isUpgraded || context.upgraded.isFinished
      ? [stamp(encodeRecovered(group), parkingService, 0)]
      : [];
    // The announcement advances etcd's counter only while the group owns it.
    force(group, [...recovered, ...announcement ? [announcement] : [], ...handOvers]);
  }

  /** Call once the groups have been forced. Returns a sentence for each hand-over that has not taken effect. */
  async check(groups: readonly GroupId[], prepared: Prepared): Promise<readonly string[]> {
    const { context, log } = this.#options;
    const name = (id: GroupId): string => groupName(context.orderer.topology, id);
    const all = await Promise.all(
      groups.flatMap((group) => prepared.get(group) ?? []).map(async (handOver) => {
        const isDone = await complete(context, handOver, { timeoutMs: waitMs }).catch((error: unknown) =>
          error instanceof CarillonError ? false : Promise.reject(error)
        );
        const { source, target } = handOver.move;
        return isDone
          ? []
          : `group ${name(source)} may still accept writes to data that has moved to group ${name(target)}`;
      }),
    );
    const sentences = [...new Set(all.flat())];
    for (const sentence of sentences) log(`Recovery: ${sentence}`);
    return sentences;
  }

  /** Returns the moves that the groups have missed, as the same reports show them. */
  async #settle(request: ForceRequest): Promise<readonly Departure[]> {
    const { context, context: { orderer: { topology }, mono, after }, view } = this.#options;
    const gone = topology.nodes.filter(({ name }) => request.lost.includes(name)).map(({ id }) => id);
    // Groups that are lost together cannot wait for each other.
    const lost = everyGroup(view()).filter(({ group, missing }) =>
      request.groups.includes(group) || missing.some((node) => gone.includes(node))
    ).map(({ group }) => group);
    const settlement = new Settlement(lost);
    const end = mono() + waitMs;
    for (let timeoutMs = firstRoundMs;;) {
      const nodes = this.#survivors(request);
      const ends = everyGroup(view()).filter(({ group }) => request.groups.includes(group))
        .map(({ group, frontier }) => ({ group, frontier }));
      const question = { ...settlement.round, gone, ends, timeoutMs };
      const reports = await this.#ask(nodes, question, request.signal);
      this.#isUpgraded ||= reports.some((one) => one?.isUpgraded);
      const isLast = settlement.add(reports);
      const silent = nodes.filter((_, at) => reports[at] === null);
      const behind = groupsToSettle(context, lost, nodes)
        .filter((group) => !reports.some((one) => one?.settled.includes(group)));
      if (silent.length + behind.length === 0) {
        if (!isLast) continue;
        const departures = reports.flatMap((one) => one?.departures ?? []);
        return [...new Map(departures.map((one) => [JSON.stringify(one), one])).values()];
      }
      MARK: mark?.("recovery: waits for the decisions of another group");
      if (mono() >= end) throw this.#unsettled(request, silent, behind);
      await new Promise<void>((resolve) => after(pollMs, resolve));
      timeoutMs = Math.min(2 * timeoutMs, waitMs / 2);
    }
  }

  /** Null for a node that gives no report. */
  #ask(
    nodes: readonly NodeId[],
    question: Question,
    signal?: AbortSignal,
  ): Promise<(Answer | null)[]> {
    const { context } = this.#options;
    // The node reports what it has when the round's time is over.
    const options = { timeoutMs: 2 * question.timeoutMs, ...signal && { signal } };
    return askNodes(context.peers, settleCall, nodes, question, {
      what,
      options,
      onFailure: (error) => {
        if (!(error instanceof CarillonError) || error.code === "cancelled") throw error;
        return null;
      },
    });
  }

  #unsettled(request: ForceRequest, silent: readonly NodeId[], behind: readonly GroupId[]): CarillonError {
    const { topology } = this.#options.context.orderer;
    const names = (ids: readonly NodeId[]): string =>
      topology.nodes.filter(({ id }) => ids.includes(id)).map(({ name }) => name).join(", ");
    if (silent.length > 0) {
      const text = `${names(silent)} has not reported its decisions on transactions with the lost groups`;
      return waiting(request, names(silent), text);
    }
    const { name, acceptors } = topology.groups.find(({ id }) => id === behind[0])!;
    const text = `group ${name} has not logged its decisions on transactions with the lost groups; ` +
      `check the disks and links of ${names(acceptors)}`;
    return waiting(request, name, text);
  }

  /** The survivor's own copy of the configuration may lack the commit of a move. */
  async #sources(request: ForceRequest): Promise<Omit<Sources, "departures">> {
    const { signal } = request;
    const { context, context: { orderer: { topology } }, configStore, view } = this.#options;
    const options: CallOptions = { timeoutMs: waitMs / 2, ...signal && { signal } };
    const lost = lostIn(view());
    const own = configStore?.newest ?? initialDocument(topology, {});
    const isLost = configStore === null || lost.includes(metaId);
    const document = isLost ? own : (await configStore.read(options)).document;
    if (!isLost) await this.#untilAdopted(request, document, options);
    const mayLackCommits = isLost || groupsAtSurvivors(topology, view()).some(({ id }) => id === metaId);
    // A node may have saved a version that the group's survivor lacks.
    const newer = mayLackCommits
      ? await newerDocument({ document, context, configStore, options, view })
      : null;
    return { document: newer ?? document, lost, mayLackCommits, options };
  }

  /** With an older configuration, a replica would serve keys whose move has ended, and which it has never handed over. */
  async #untilAdopted(
    request: ForceRequest,
    { version, groups }: ClusterDocument,
    options: CallOptions,
  ): Promise<void> {
    const { context } = this.#options;
    const learners = groups.flatMap(({ id, learners }) => request.groups.includes(id) ? learners : []);
    const nodes = this.#survivors(request).filter((node) => learners.includes(node));
    await askNodes(context.peers, adoptedCall, nodes, version, {
      what,
      options,
      onFailure: (error) => Promise.reject(error),
    });
  }

  #survivors({ lost, invited }: ForceRequest): readonly NodeId[] {
    const { orderer: { topology, self }, peers } = this.#options.context;
    return topology.nodes.filter(({ id, name }) =>
      id === self || peers.isReady && !lost.includes(name) && !invited.includes(id)
    ).map(({ id }) => id);
  }
}

function waiting({ command }: ForceRequest, awaited: string, text: string): CarillonError {
  return errorFrom("timeout", {
    action: "recover yet",
    text,
    remark: ". Nothing was changed. If a node stays stuck, restart it, or stop it and add it to --lose",
    next: command,
  }, { retryable: true, facts: { awaited } });
}

interface Question extends Round {
  /** The nodes that the operator has named. */
  readonly gone: readonly NodeId[];
  /** Where the logs end from which the survivor will continue. */
  readonly ends: readonly { readonly group: GroupId; readonly frontier: Position }[];
  readonly timeoutMs: Millis;
}

interface Answer extends Report {
  readonly departures: readonly Departure[];
  readonly isUpgraded?: boolean;
}

const settleCall = handledCall<Question, Answer>("recovery.settle");

async function answer(
  { context, view }: ForceOptions,
  { gone, ends, timeoutMs, ...round }: Question,
  options: CallOptions,
): Promise<Answer> {
  const { orderer } = context;
  const away = new Set(gone);
  fenceOf(orderer).raise(round.lost, (node, group) => {
    // The node has returned, or the recovery has kept it with an empty disk.
    const isBack = away.has(node) && hasGroup(orderer.topology, group) &&
      orderer.coordinatorOf(group) !== 0 &&
      view().peers.some((peer) => peer.node === node && !peer.suspected);
    if (isBack) away.delete(node);
    return away.has(node);
  });
  // A command of 0.1.1 stops a replica until all its groups have ordered it.
  const isStalled = (group: GroupId): boolean =>
    view().subscriptions.some(({ groups, blockedOn }) =>
      `${groups}` === `${group}` && round.lost.includes(blockedOn)
    );
  const report = await reportOn(context, round, isStalled, { ...options, timeoutMs });
  const departures = ends.flatMap(({ group, frontier }) => departuresAfter(context, group, frontier));
  return { ...report, departures, isUpgraded: context.upgraded.isFinished };
}
