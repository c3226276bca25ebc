/** Finds keys that this node's replicas store outside their groups' ranges, where no call finds them (docs/design/placement.md#one-source-of-configuration). */
import type { GroupId } from "../../../core/ids.ts";
import type { KeyRange } from "../../../core/topology.ts";
import type { NodeView } from "../../../core/view.ts";
import type { Context } from "../../../services/call/context.ts";
import { rangeText } from "../../cluster/changes/keys.ts";
import { repairCommand } from "../../cluster/check/report.ts";
import { type ClusterDocument, isMoving } from "../../cluster/document/document.ts";
import { binaryRange } from "../../cluster/document/ranges.ts";
import type { UnmetReason } from "../../cluster/document/unmet.ts";
import { ownerOf } from "../../../core/key_ranges.ts";
import { binaryText } from "../../../services/memory/text.ts";
import { currentGroups } from "./partitions.ts";

export class HiddenKeys {
  readonly #context: Context;
  /** Found clean under a stored configuration. No edit can hide their keys any more. */
  readonly #cleared = new Set<GroupId>();

  constructor(context: Context) {
    this.#context = context;
  }

  /** Visits at most one key between each two ranges of a group. */
  goals(document: ClusterDocument | null, view: NodeView): UnmetReason[] {
    const { orderer: { topology }, replicas } = this.#context;
    const current = currentGroups(this.#context, view);
    return topology.groups.flatMap(({ id, name, keys }): UnmetReason[] => {
      const machine = replicas.kvs.get(id)?.machine;
      if (machine === undefined || this.#cleared.has(id) || !current.has(id)) return [];
      if (document !== null && isMoving(document, id)) return [];
      const hidden = gapsOf(keys).flatMap((gap) => {
        const key = machine.sizes(binaryRange(gap), 1)[0]?.[0];
        return key === undefined || machine.moves.isForeign(key) ? [] : [{ gap, key }];
      })[0];
      if (hidden === undefined) {
        if (document !== null) this.#cleared.add(id);
        return [];
      }
      const canMove = topology.order.merge === "ts" &&
        ownerOf(topology.groups, binaryText(hidden.key)) !== undefined;
      return [{
        kind: "keys-hidden",
        subject: name,
        text: `group ${name} stores keys that no call finds, because it does not own ${
          rangeText(hidden.gap)
        }`,
        outlook: canMove
          ? "a repair gives them to their owner, and keeps the newer value of a key that both groups have"
          : "they return when a move gives the group that range again",
        needsOperator: true,
        next: canMove ? repairCommand : "carillon keys ls",
      }];
    });
  }
}

function gapsOf(keys: readonly KeyRange[]): KeyRange[] {
  return ["", ...keys.map(({ to }) => to)].flatMap((from, at) => {
    const to = keys[at]?.from ?? null;
    return from === null || from === to ? [] : [{ from, to }];
  });
}
