/** `erasure`: asks every member what it still has of one purge or move (docs/design/store.md#knowing-that-it-is-complete). */
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId, Millis } from "../../../core/ids.ts";
import { groupName, hasGroup } from "../../../core/topology.ts";
import type {
  CallOptions,
  Erasing,
  ErasureOptions,
  ErasureRemainder,
  ErasureStatus,
} from "../../../services/api.ts";
import { sleep } from "../../../services/call/activities.ts";
import type { Context } from "../../../services/call/context.ts";
import {
  type ErasureId,
  formatErasureId,
  type MoveId,
  parseErasureId,
} from "../../../services/erasure/id.ts";
import { partitionsOf } from "../../../services/call/partitions.ts";
import { askNodes } from "../../../services/call/peers/ask_nodes.ts";
import { handledCall } from "../../../services/call/peers/operations.ts";
import { ready } from "../../../services/call/ready.ts";
import { isTemporary } from "../../../services/call/retry.ts";
import { areShards, leavesRegion } from "../../../services/erasure/residency.ts";
import { clusterKv } from "../../../services/dispatch/objects.ts";
import { defaultFailures } from "../../../services/log/names.ts";
import { type LogSelection, selectionsOverlap } from "../../../services/log/selection.ts";
import { overlap } from "../../../services/machines/keys.ts";
import { type ClusterDocument, movesOf } from "../../cluster/document/document.ts";
import { type FormerRoles, mayStore } from "../../cluster/document/former_roles.ts";
import { isGlobal } from "../../cluster/document/policy.ts";
import { binaryRange } from "../../cluster/document/ranges.ts";
import { isInvited } from "../../cluster/document/refusals.ts";
import { Receipts } from "../../cluster/erase/receipts.ts";
import { readLayout } from "../../cluster/store/legacy/file_layout.ts";
import { checkErasure } from "../../library/erasure.ts";
import type { Disk } from "../../runtime.ts";
import type { ErasureQuery, ErasureReport } from "../../storage/checkpoints/erasure/report.ts";
import { isSetAside } from "../../storage/journal/quarantine.ts";
import { erasureOutlooks } from "../goals/unmet.ts";

export interface ErasuresOptions {
  readonly context: Context;
  readonly disk: Disk | null;
  /** A linearizable read. */
  readonly document: (signal: AbortSignal) => Promise<ClusterDocument>;
  /** The groups that have some of these logs. */
  readonly homesOf: (selection: LogSelection, options: CallOptions) => Promise<readonly GroupId[]>;
  readonly report: (query: ErasureQuery) => ErasureReport;
}

interface NodeReport extends ErasureReport {
  /** The names of the files and directories that were set aside. */
  readonly copies: readonly string[];
}

interface Gathered {
  readonly remaining: readonly ErasureRemainder[];
  /** Those of them that also apply to an erasure which has been complete. */
  readonly returned: readonly ErasureRemainder[];
  /** Some node is known to have the values again. */
  readonly isUndone: boolean;
  readonly copies: ErasureStatus["elsewhere"];
}

const respondMs: Millis = 3_000;
const pollMs: Millis = 3_000;
/** Each poll asks every member, so many waiting calls poll less often. */
const pollMsPerCall: Millis = 100;
const what = (): string => "check this erasure";
const backups = {
  kind: "backups",
  text: "Earlier backups and snapshots of volumes still have the values",
} as const;
const removed = {
  kind: "removed-nodes",
  text: "The directories of removed nodes may still have the values",
} as const;

const reportCall = handledCall<ErasureQuery, NodeReport>("erasure.report");

export class Erasures implements Erasing {
  readonly #options: ErasuresOptions;
  /** Ends each call in progress. */
  readonly #calls = new Set<AbortController>();
  #isClosed = false;

  constructor(options: ErasuresOptions) {
    this.#options = options;
    options.context.peers.handle(reportCall, (query, call) => this.#ownReport(query, call));
  }

  close(): void {
    this.#isClosed = true;
    for (const call of this.#calls) call.abort();
  }

  async erasure(text: string, options: ErasureOptions = {}): Promise<ErasureStatus> {
    checkErasure(text, options);
    const { signal, timeoutMs = respondMs, waitMs = 0 } = options;
    const { mono, after } = this.#options.context;
    const [id, until, call] = [parseErasureId(text), mono() + waitMs, new AbortController()];
    const abort = (): void => call.abort();
    this.#calls.add(call);
    signal?.addEventListener("abort", abort);
    try {
      while (!this.#isClosed && !signal?.aborted) {
        const terms = { signal: call.signal, timeoutMs };
        const status = await this.#status(id, terms).catch((error) => this.#recalled(id, error, terms));
        if (call.signal.aborted) break;
        if (status.complete || mono() >= until) return status;
        const pauseMs = Math.max(pollMs, this.#calls.size * pollMsPerCall);
        await sleep(after, Math.min(pauseMs, until - mono()), call.signal);
      }
    } finally {
      this.#calls.delete(call);
      signal?.removeEventListener("abort", abort);
    }
    throw this.#isClosed
      ? new CarillonError("closed", `Cannot ${what()}: this node is closed`)
      : new CarillonError("cancelled", `Cannot ${what()}: the caller cancelled the call`);
  }

  async #status(id: ErasureId, options: { signal: AbortSignal; timeoutMs: Millis }): Promise<ErasureStatus> {
    const document = await this.#options.document(options.signal);
    const query = id.kind === "purge" ? id : await this.#queryOf(id, document, options);
    if ("text" in query) {
      const elsewhere = [backups, ...document.departures?.length ? [removed] : []];
      return { complete: false, remaining: [query], elsewhere };
    }
    const receipts = this.#receipts;
    // The same move may be made again, with the same id.
    const name = formatErasureId(id) + (id.kind === "purge" ? "" : ` ${document.version}`);
    // Before the reports, which could otherwise be older than the receipt.
    const receipt = await receipts?.versionOf(name, options);
    const asked = receipt === undefined ? query : { ...query, receipt };
    const { remaining, returned, isUndone, copies } = await this.#gather(asked, document, options);
    const elsewhere = [backups, ...copies];
    if (receipt === undefined) {
      // A group that refuses writes, as on a full disk, must not keep an erasure from completing.
      if (remaining.length === 0) await receipts?.add(name, options).catch(ignoreRefusal);
      return { complete: remaining.length === 0, remaining, elsewhere };
    }
    if (isUndone) await receipts!.remove(name, options).catch(ignoreErrors);
    return { complete: returned.length === 0, remaining: returned, elsewhere };
  }

  /** The status without a quorum of the configuration group, whose outage a wait must outlast. */
  async #recalled(id: ErasureId, error: unknown, options: CallOptions): Promise<ErasureStatus> {
    if (!(error instanceof CarillonError)) throw error;
    const isComplete = id.kind === "purge" &&
      await this.#receipts?.versionOf(formatErasureId(id), { ...options, consistency: "local" }).catch(
        ignoreErrors,
      );
    if (isComplete) return { complete: true, remaining: [], elsewhere: [backups] };
    const text = `The configuration or the list of logs cannot be read now (${error.code})`;
    return { complete: false, remaining: [{ kind: "unreachable", text }], elsewhere: [backups] };
  }

  get #receipts(): Receipts | null {
    const kv = clusterKv(this.#options.context);
    return kv ? new Receipts(kv) : null;
  }

  /** Returns the obstacle instead unless the move is complete. */
  async #queryOf(
    id: MoveId,
    document: ClusterDocument,
    options: CallOptions,
  ): Promise<ErasureQuery | ErasureRemainder> {
    const { kind, from, to, source } = id;
    const { groups, regions = [], moveJobs = [], logMoves = [] } = document;
    const hasKeys = kind === "keys" || kind === "prefix";
    const logs = kind === "keys" ? null : kind === "log" ? { name: from } : { prefix: from };
    const region = regions.find(({ name }) => name === id.target)?.group;
    const target = region ?? groups.find(({ name }) => name === id.target)?.id;
    // The balancer may keep moving the data between the shards of its new region.
    const matters = (move: { readonly source?: GroupId; readonly target: GroupId }): boolean =>
      region === undefined ||
      ![move.source ?? 0, move.target].every((one) => areShards(document, one, region));
    if (
      hasKeys &&
        [...movesOf(document), ...moveJobs].filter(matters).some((move) => overlap(binaryRange(move), id)) ||
      logs !== null && logMoves.filter(matters).some(({ selection }) => selectionsOverlap(selection, logs))
    ) return { kind: "move", text: "The move has not ended yet" };
    const owners = hasKeys ? partitionsOf(document).within(from, to, false) : [];
    const homes = (logs === null ? [] : await this.#options.homesOf(logs, options))
      .filter((home) => source === undefined || groupName(document, home) === source);
    const holders = [...new Set([...owners.map(({ group }) => group), ...homes])]
      .filter((group) => group !== target && group !== regions.find(isGlobal)?.group);
    if (target === undefined || holders.some((group) => leavesRegion(document, group, target))) {
      const text =
        `Some of the data is not in ${id.target}: the move was cancelled, or another one has followed it`;
      return { kind: "superseded", text };
    }
    return {
      from,
      // A log moves with its dead-letter log.
      to: kind === "log" ? `${defaultFailures(from)}\0` : to,
      groups: groups.filter(({ id, spans }) => id !== target && spans.length === 0).map(({ id }) => [id, 0]),
      owners,
      ...logs !== null && { logsAt: target },
    };
  }

  /** All members are asked, but silence and copies count only at those that may have had the data. */
  async #gather(
    query: ErasureQuery,
    document: ClusterDocument,
    options: CallOptions,
  ): Promise<Gathered> {
    const { peers } = this.#options.context;
    const members = document.nodes.filter((node) => !isInvited(node));
    const reports = await askNodes(peers, reportCall, members.map(({ id }) => id), query, { what, options });
    // After the reports, since a node that has not recorded its part here reports that it is behind.
    const edited = await this.#editedRoles(options);
    const hasRemoved = Boolean(document.departures?.length) ||
      Object.keys(edited).some((node) => document.nodes.every(({ id }) => id !== Number(node)));
    const owed = new Map<GroupId, number>();
    for (const [group, upTo] of reports.flatMap((report) => report?.owed ?? [])) {
      owed.set(group, Math.max(upTo, owed.get(group) ?? 0));
    }
    const untouched = new Set(reports.flatMap((report) => report?.state === null ? report.untouched : []));
    const holders = query.groups.map(([group]) => group).filter((group) => !untouched.has(group));
    const unrelated: { kind: "copy"; text: string }[] = [];
    const remainders = members.map(({ id, name: node }, at): ErasureRemainder[] => {
      const report = reports[at];
      const isConcerned = mayStore(document, id, holders, edited);
      if (!report) {
        if (!isConcerned) return [];
        return [{
          kind: "unreachable",
          node,
          text: `${node} does not respond`,
        }];
      }
      const { journals, oldest, copies } = report;
      const hasRemovedGroup = [...journals, ...report.owed].some(([group]) => !hasGroup(document, group));
      const isInJournal = journals.some(([group, upTo]) => upTo < (owed.get(group) ?? 0));
      const state = report.state ?? (hasRemovedGroup ? "behind" : isInJournal ? oldest : null);
      const text = `${node} has set aside ${
        copies.join(", ")
      } in its data directory, which an operator must delete`;
      // The copy may be of an earlier cluster, or of the node that this one has replaced.
      if (copies.length > 0 && !isConcerned) unrelated.push({ kind: "copy", text });
      return [
        ...state === null ? [] : [remainderOf(node, state)],
        ...copies.length === 0 || !isConcerned ? [] : [{ kind: "copy", node, text } as const],
      ];
    });
    return {
      remaining: remainders.flat(),
      // No node knows what a copy has.
      returned: remainders.flatMap((own, at) =>
        reports[at] && reports[at].isOutdated !== false ? own : own.filter(({ kind }) => kind === "copy")
      ),
      isUndone: remainders.some((own, at) => own.length > 0 && reports[at]?.isOutdated),
      copies: [...hasRemoved ? [removed] : [], ...unrelated],
    };
  }

  async #editedRoles(options: CallOptions): Promise<FormerRoles> {
    const kv = clusterKv(this.#options.context);
    return (kv && await readLayout(kv, options))?.formerRoles ?? {};
  }

  async #ownReport(query: ErasureQuery, options: CallOptions): Promise<NodeReport> {
    const { context, context: { replicas }, disk, report } = this.#options;
    // A move has no position, so the replicas must catch up with all that their groups have ordered.
    const moved = replicas.all.filter(({ home }) =>
      query.groups.some(([group, major]) => group === home && major === 0)
    );
    const waits = await Promise.allSettled(moved.map((replica) => ready(context, replica, options, what)));
    const own = report(query);
    const copies = (await disk?.list() ?? []).filter(isSetAside)
      .sort();
    const isBehind = waits.some(({ status }) => status === "rejected");
    return { ...own, copies, ...isBehind && { state: "behind" } };
  }
}

function remainderOf(node: string, state: NonNullable<ErasureReport["state"]>): ErasureRemainder {
  if (state === "behind") return { kind: state, node, text: `${node} has yet to catch up with its groups` };
  if (state === "lost") {
    return {
      kind: state,
      node,
      text: `${node} has no record of this purge; repeat the call, and use its new id`,
    };
  }
  return {
    kind: "erasing",
    node,
    text: `${node} is still erasing, and continues when ${erasureOutlooks[state]}`,
  };
}

function ignoreErrors(error: unknown): void {
  if (!(error instanceof CarillonError)) throw error;
}

function ignoreRefusal(error: unknown): void {
  if (error instanceof CarillonError && (error.code === "disk-full" || !isTemporary(error))) return;
  throw error;
}
