/** What groups and nodes have to do when data is closed for a restore or opened, besides the change of the configuration. */
import type { GroupId } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import { formatPosition } from "../../../core/position.ts";
import { type GroupSpec, metaId, type Topology } from "../../../core/topology.ts";
import type { NodeView } from "../../../core/view.ts";
import type { Context } from "../../../services/call/context.ts";
import { askNodes } from "../../../services/call/peers/ask_nodes.ts";
import { peerCall } from "../../../services/call/peers/operations.ts";
import { polled } from "../../../services/call/pacing/polled.ts";
import { ready } from "../../../services/call/ready.ts";
import { closedSuccessor } from "../../../services/call/restore/restoring.ts";
import { announceLoss } from "../../../services/losses/announce.ts";
import type { Services } from "../../../services/services.ts";
import { lossesCall } from "../check/rising.ts";
import type { ClusterConfig } from "../document/config_view.ts";
import type { ClusterDocument } from "../document/document.ts";
import { silentIn } from "../document/placement.ts";
import { awaitsFirstRestore } from "../changes/restoring.ts";
import { syncedWrite } from "../../../services/call/ordering/synced.ts";

const adoptionMs = 2_000;
const what = (): string => "open the restored data";

export class RestoreSteps {
  readonly #services: Pick<Services, "context" | "logMover">;
  readonly #view: () => NodeView;

  constructor(services: Pick<Services, "context" | "logMover">, view: () => NodeView) {
    this.#services = services;
    this.#view = view;
  }

  /** Returns the position at which each of the groups has all that was restored. Safe to repeat. */
  async beforeOpening(
    document: ClusterDocument,
    closed: readonly GroupSpec[],
  ): Promise<ReadonlyMap<GroupId, string>> {
    const { context, logMover } = this.#services;
    const ends = await Promise.all(
      closed.filter(({ spans }) => spans.length === 0).map(async (group) => {
        // A read of the time when the group was empty would deny the restored keys, and a revert would delete them.
        if (document.order.merge === "ts" && await beganEmpty(context, document, group)) {
          await announceLoss(context, group, { cause: "restore", epoch: 0 });
        }
        const end = (): Promise<string> =>
          context.peers.call(endCall, [group.id], group.id, { what, avoidsLag: true });
        return [group.id, await syncedWrite(context, [group.id], undefined, end)] as const;
      }),
    );
    // The restore has replaced those that the backup has.
    for (const { id } of document.lostGroups ?? []) {
      if (closed.includes(closedSuccessor(document, id)!)) await logMover.forget(id);
    }
    MARK: mark?.("restore: about to open", closed.length > 0);
    return new Map(ends);
  }

  /** Gives the reachable nodes a moment to adopt the change, so that the operator's next call sees it at any of them. */
  async untilAdopted({ nodes, version }: ClusterConfig): Promise<void> {
    const silent = silentIn(this.#view());
    const asked = nodes.filter(({ id, state }) => state !== "invited" && !silent.includes(id));
    await askNodes(this.#services.context.peers, adoptedCall, asked.map(({ id }) => id), version, {
      what,
      options: { timeoutMs: adoptionMs },
    });
  }
}

async function beganEmpty(
  context: Context,
  document: ClusterDocument,
  { id, name }: GroupSpec,
): Promise<boolean> {
  if (id === metaId) return false;
  if (document.lostGroups?.some((lost) => lost.name === name && !lost.isRestored)) return true;
  if (!awaitsFirstRestore(document)) return false;
  // The setting may have been added to a running cluster by mistake. Without a restore, its history is true.
  const { losses } = await context.peers.call(lossesCall, [id], { group: id, args: null }, {
    what,
    avoidsLag: true,
  });
  return losses.some(({ cause }) => cause === "restore");
}

const endCall = peerCall("restore.end", async (context, group: GroupId, options) => {
  const { replica } = context.replicas.kv(group);
  await ready(context, replica, options, what);
  return formatPosition(replica.applied);
});

export const adoptedCall = peerCall("restore.adopted", async (context, version: number, options) => {
  const adopted: Topology & { readonly version?: number } = context.orderer.topology;
  await polled(context, what, options, () => (adopted.version ?? 0) >= version);
  return null;
});
