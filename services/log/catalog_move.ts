/**
 * Moves the catalog from the first group to the configuration group, which survives the loss of a region. The
 * first group seals its catalog permanently; its entries are then copied, and the last batch activates the
 * new catalog. Every step is idempotent, so any node can finish a move that another one started.
 */
import { CarillonError } from "../../core/errors.ts";
import { mark } from "../../core/mark.ts";
import { start } from "../../core/position.ts";
import { groupById, type GroupSpec, metaId, type NodeSpec, type Topology } from "../../core/topology.ts";
import type { CallOptions } from "../api.ts";
import type { Context } from "../call/context.ts";
import { order } from "../call/order.ts";
import { ready } from "../call/ready.ts";
import { catalogService, keyedBit, withFingerprint } from "../machines/command.ts";
import type { KeyedRecord } from "../machines/idempotency/record.ts";
import {
  type CopyResult,
  encodeCopy,
  encodeRemember,
  encodeSeal,
  isOutcomeOfWhich,
} from "../machines/log/catalog.ts";
import { withOldAcceptors } from "../call/ordering/synced.ts";

/** An entry takes at most 162 bytes. */
const entriesPerCommand = 500;
const recordsAtOnce = 100;
/** Nodes start at staggered times, so that usually one does all the work. */
const turnMs = 500;
const stepMs = 2_000;

const what = (): string => "move the list of logs to the configuration group";

export class CatalogMove {
  readonly #context: Context;
  /** Null while no attempt is scheduled or running. */
  #cancel: (() => void) | null = null;
  #isClosed = false;

  constructor(context: Context) {
    this.#context = context;
  }

  /** Call when the node starts or gets a new topology. */
  start(): void {
    const { orderer: { topology, self }, replicas } = this.#context;
    if (this.#cancel !== null || !this.#isDue) return;
    this.#tryIn(turnMs * groupById(topology, replicas.firstGroup!).learners.indexOf(self));
  }

  close(): void {
    this.#isClosed = true;
    this.#cancel?.();
  }

  get #isDue(): boolean {
    const { orderer: { topology }, replicas } = this.#context;
    const [first, own] = [replicas.catalogs.get(replicas.firstGroup ?? 0), replicas.catalogs.get(metaId)];
    if (this.#isClosed || first === undefined || own === undefined) return false;
    // A move that has started is completed even if the cluster has shrunk since.
    if (first.machine.hasMoved || own.machine.hasMoved) {
      return first.machine.hasMoved !== own.machine.hasMoved;
    }
    return isWorthwhile(topology, groupById(topology, first.replica.home));
  }

  #tryIn(ms: number): void {
    this.#cancel = this.#context.after(Math.max(ms, 0), async () => {
      try {
        if (this.#isDue) await this.#move();
      } catch (error) {
        // A group has no quorum, or this node has no replica yet. The next try may succeed.
        if (!(error instanceof CarillonError)) throw error;
      }
      this.#cancel = null;
      if (this.#isDue) this.#tryIn(turnMs);
    });
  }

  async #move(): Promise<void> {
    const context = this.#context;
    const options = { timeoutMs: stepMs };
    const [first, own] = [context.replicas.firstCatalog(), context.replicas.ownCatalog()];
    // This node may merely be lagging. And no log can be created between the seal and the copy, so both
    // groups must be up.
    await Promise.all([first, own].map(({ replica }) => ready(context, replica, options, what)));
    if (!first.machine.hasMoved) await seal(context, options);
    MARK: mark?.("catalog move: the old catalog is sealed", true, first.replica.home);
    await copyCatalog(context, options);
  }
}

/**
 * With one group or one node, the catalog cannot fail independently of the logs. Nor must it move to a less
 * fault-tolerant group, such as one with two acceptors in each of two regions, unless some node has replicas
 * but not the first group: it needs the catalog to serve their logs.
 */
export function isWorthwhile({ nodes, groups, meta }: Topology, first: GroupSpec): boolean {
  if (nodes.length === 1 || groups.filter(({ spans }) => spans.length === 0).length === 1) return false;
  if (groups.some(({ learners }) => learners.some((node) => !first.learners.includes(node)))) return true;
  const survives = ({ acceptors, q1, q2 }: GroupSpec, lost: readonly NodeSpec[]): boolean =>
    acceptors.filter((id) => !lost.some((node) => node.id === id)).length >= Math.max(q1, q2);
  const losses = nodes.flatMap((node) => [[node], nodes.filter(({ region }) => region === node.region)]);
  return losses.every((lost) => survives(meta!, lost) || !survives(first, lost));
}

/** Completes the move. This node's replica of the first group must have applied the seal. */
export async function copyCatalog(context: Context, options: CallOptions): Promise<void> {
  const [first, own] = [context.replicas.firstCatalog().machine, context.replicas.ownCatalog().machine];
  // A first group that lost its seal would list logs that the copy lacks.
  const maySkipSync = withOldAcceptors(context, [context.replicas.firstGroup!]).length > 0;
  if (!own.hasMoved && maySkipSync) await seal(context, options);
  if (!own.hasMoved) await copyDeletions(context, options);
  while (!own.hasMoved) {
    // The configuration group holds a prefix of the entries in name order, whichever nodes sent them.
    const after = own.lastCopied;
    const entries = first.entries(after, entriesPerCommand);
    const bytes = encodeCopy(after, entries, entries.length < entriesPerCommand);
    await order<CopyResult>(context, { service: catalogService, group: metaId, bytes, what, options });
  }
}

async function seal(context: Context, options: CallOptions): Promise<void> {
  const group = context.replicas.firstCatalog().replica.home;
  await order(context, { service: catalogService, group, bytes: encodeSeal(), what, options });
}

/** Copies the idempotency records of deletions, so that a node without the first group recognises a retry. */
async function copyDeletions(context: Context, options: CallOptions): Promise<void> {
  const { replicas } = context;
  const copied = replicas.ownCatalog().replica.idempotency.ofHome;
  const records: KeyedRecord[] = [];
  for await (const batch of replicas.firstCatalog().replica.idempotency.ofHome.from(start)) {
    records.push(
      ...batch.filter(({ key, fingerprint, outcome }) =>
        isOutcomeOfWhich(outcome) && copied.find(key, start, fingerprint) === undefined
      ),
    );
  }
  if (records.length === 0) return;
  MARK: mark?.("catalog move: deletions can still be retried", true, metaId);
  const command = { service: catalogService + keyedBit, group: metaId, what, options };
  while (records.length > 0) {
    await Promise.all(
      records.splice(0, recordsAtOnce).map(({ key, fingerprint, outcome }) =>
        order(context, { ...command, bytes: withFingerprint(encodeRemember(outcome), key, fingerprint) })
      ),
    );
  }
}
