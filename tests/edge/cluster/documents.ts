/** Small stored configurations in the states that changes have to respect, and what a healthy node sees of one. */
import { allGroups, parseTopology } from "../../../core/topology.ts";
import type { NodeView } from "../../../core/view.ts";
import type { Change } from "../../../edge/cluster/document/change.ts";
import {
  type ClusterDocument,
  initialDocument,
  movesOf,
  withMeta,
} from "../../../edge/cluster/document/document.ts";
import { startMove } from "../../../edge/cluster/changes/keys.ts";
import { startLogMoves } from "../../../edge/cluster/changes/log_moves.ts";
import { addGroups } from "../../../edge/cluster/changes/spanning.ts";
import { fake } from "../../harness/fakes.ts";
import { copied, founded, withShard } from "./regional.ts";
import { forcedGroups } from "../../../edge/cluster/recovery/recovery.ts";
import type { Facts } from "../../../edge/cluster/rules/rule.ts";
import { judge } from "../../../edge/cluster/rules/table.ts";

export const allUp = new Map(Array.from({ length: 9 }, (_, at) => [at + 1, 1]));

/** Group `a` has the keys before "m", `b` those up to "x", and `c` none. */
export const plain = initialDocument(
  withMeta(parseTopology({
    nodes: [1, 2, 3].map((id) => ({ name: `n${id}`, link: `n${id}:4101`, http: `http://n${id}:4100` })),
    groups: [
      { name: "a", keys: [{ to: "m" }] },
      { name: "b", keys: [{ from: "m", to: "x" }], acceptors: ["n2"] },
      { name: "c", keys: [] },
    ],
  })),
  {},
);

/** Group 5, `all`, spans group 4, `part`. */
export const spanned = addGroups(
  [{ name: "part", acceptors: ["n1"] }, { name: "all", acceptors: ["n1"], spans: ["part"] }],
  allUp,
)(plain);

export const moving = after(plain, startMove("c", "d", "b"), startLogMoves({ prefix: "l" }, [1], "b"));
export const keyMove = movesOf(moving)[0]!;
export const logMove = moving.logMoves![0]!;

/** Region `fra` has two shards, of which the second is empty, and a spare node. */
export const sharded = copied(
  withShard(founded({ fra: 7 }, { regions: [{ name: "fra", shards: "auto" }] }))!,
);

export function after(document: ClusterDocument, ...changes: readonly Change[]): ClusterDocument {
  return changes.reduce((before, change) => change(before), document);
}

export function roundRobin(document: ClusterDocument): ClusterDocument {
  return { ...document, order: fake({ merge: "rr" }) };
}

/** Node 1 coordinates every group. `fields` overrides what it sees of a group, by id. */
export function viewOf(
  document: ClusterDocument,
  down: readonly number[] = [],
  fields: Readonly<Record<number, object>> = {},
): NodeView {
  return fake({
    incarnation: 1,
    subscriptions: [],
    groups: allGroups(document).map(({ id, acceptors, epoch }) => ({
      group: id,
      acceptors,
      epoch: epoch?.number ?? 0,
      coordinator: 1,
      coordinates: 1,
      missing: [],
      pendingCommands: 0,
      ...fields[id],
    })),
    peers: document.nodes.slice(1)
      .map(({ id }) => ({
        node: id,
        suspected: down.includes(id),
        lastSeenAt: 0,
        incarnation: 1,
        rttMs: null,
      })),
  });
}

/** The change, followed by the table of rules. By default, an operator makes it in a healthy cluster. */
export function judged(change: Change, facts: Partial<Facts> = {}): Change {
  return (before, down = []) => {
    const { view = viewOf(before, down) } = facts;
    const next = change(before, down);
    judge(before, next, {
      actor: "operator",
      view,
      down,
      forced: forcedGroups(before, view),
      usesEtcd: true,
      logHomes: [],
      hosts: new Map(next.nodes.map(({ id }) => [id, {}])),
      room: { bytesMax: 1 << 20, boundsSize: 0 },
      ...facts,
    });
    return next;
  };
}

/** Stands for the configuration store. `document` is what the node has adopted, and `newest` what changes apply to. */
export class Store {
  document: ClusterDocument;
  newest: ClusterDocument;
  /** Those that were not refused. */
  changes = 0;
  view: (() => NodeView) | undefined;
  down: readonly number[] = [];

  constructor(document: ClusterDocument) {
    this.document = this.newest = document;
  }

  current(): Promise<ClusterDocument> {
    return Promise.resolve(this.newest);
  }

  async change(change: Change, { actor }: Pick<Facts, "actor">): Promise<ClusterDocument> {
    this.newest = judged(change, { actor, ...this.view && { view: this.view() } })(
      await this.current(),
      this.down,
    );
    this.changes++;
    return this.newest;
  }
}
