/** What a rule for changes of the configuration consists of. table.ts lists the rules. */
import type { GroupId, NodeId } from "../../../core/ids.ts";
import { errorFrom, type Parts } from "../../../core/reasons.ts";
import type { GroupSpec } from "../../../core/topology.ts";
import type { NodeView } from "../../../core/view.ts";
import type { QuotaRules } from "../../../services/call/quotas/rules.ts";
import type { ClusterDocument } from "../document/document.ts";
import type { Domains } from "../document/domains.ts";
import type { Room } from "./document_size.ts";

/**
 * - `operator`: the command line, HTTP or the library.
 * - `place`: a caller that may have rights on one prefix only. A refusal names no other keys or logs.
 * - `automatic`: what nobody has asked for: balancing, the steps of shards, and the replacement of a silent member.
 * - `keeper`: gives groups the roles that their policies and the present nodes ask for.
 * - `reconciler`: records the next step of a change that has been accepted.
 * - `recovery`: removes lost nodes, and gives groups up.
 * - `repair`: brings the configuration into line with the groups after a loss of history.
 * - `restore`: closes and opens groups, and recreates the layout of a backup.
 */
export const actors = [
  "operator",
  "place",
  "automatic",
  "keeper",
  "reconciler",
  "recovery",
  "repair",
  "restore",
] as const;

export type Actor = typeof actors[number];

/** What the node knows besides the two documents. */
export interface Facts {
  readonly actor: Actor;
  /** Includes the configuration group. */
  readonly view: NodeView;
  readonly down: readonly NodeId[];
  /** The groups that an unfinished recovery has forced. In both documents, they have their acceptors back. */
  readonly forced: readonly GroupSpec[];
  /** False if etcd's keys are known to be ordinary ones. */
  readonly usesEtcd: boolean;
  /** The groups that have logs for a new job to find. */
  readonly logHomes: readonly GroupId[];
  /** The replies of the nodes that this change has asked for their hosts. Null: the node has not responded. */
  readonly hosts: ReadonlyMap<NodeId, Domains | null>;
  readonly room: Room;
  readonly quotas?: QuotaRules | undefined;
}

export interface Rule {
  readonly exempt: readonly Actor[];
  /** Throws to refuse. It judges only what has changed, so that a flaw in a stored document does not prevent its repair. */
  readonly check: (before: ClusterDocument, after: ClusterDocument, facts: Facts) => void;
}

/** Refuses a change that the same request can make later. */
export function postpone(parts: Parts): never {
  throw errorFrom(
    "joining",
    { action: "change the cluster yet", remark: ". Nothing was changed", ...parts },
    { retryable: true, retryAfterMs: 1_000 },
  );
}
