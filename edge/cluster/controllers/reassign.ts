/**
 * Gives an empty range to another group under the merge `rr`, where keys cannot move. The owner first logs a fence, which fails if
 * it stores keys there, and otherwise stops the writes of nodes with an older configuration. An interrupted change leaves the
 * range fenced, until it is repeated or the range is given to its owner again.
 *
 * A fence is numbered after the version that it was planned with, and an unfence before any fence of the version that it has stored.
 * A group ignores lower numbers, so a delayed step cannot undo a later change.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import { covers, overlapsAny, withoutRange, withRange } from "../../../core/key_ranges.ts";
import type { KeyRange } from "../../../core/topology.ts";
import type { CallOptions } from "../../../services/api.ts";
import type { Context } from "../../../services/call/context.ts";
import { orderAt } from "../../../services/call/ordering/order_at.ts";
import { kvService } from "../../../services/machines/command.ts";
import { encodeStep, type MoveResult, opFence, opUnfence } from "../../../services/machines/kv/moves.ts";
import { checkOwner, keysCommand, rangeText } from "../changes/keys.ts";
import type { Change } from "../document/change.ts";
import type { ClusterDocument } from "../document/document.ts";
import { binaryRange } from "../document/ranges.ts";
import { refuse } from "../document/refusals.ts";

export interface Reassignment {
  readonly range: KeyRange;
  readonly target: string;
  readonly dryRun: boolean;
}

const what = "give these keys to another group";
const triesMax = 5;
/** Above the numbers with which 0.5.0 has counted the edits of files. */
const firstNumber = 2 ** 20;

/** `change`: see `ConfigStore.change`. */
export async function reassign(
  context: Context,
  change: (make: Change, dryRun: boolean) => Promise<ClusterDocument>,
  { range, target: name, dryRun }: Reassignment,
  options: CallOptions,
): Promise<ClusterDocument> {
  const step = async (op: number, group: GroupId, number: number): Promise<MoveResult> => {
    const bytes = encodeStep(op, { ...binaryRange(range), number: firstNumber + number, attempt: 0 });
    return (await orderAt<MoveResult>(context, { service: kvService, group, bytes, what }, true, options))
      .result;
  };
  const withOwner: Change = (document) => {
    const target = checkOwner(document, range, name);
    const groups = document.groups.map((group) =>
      group === target
        ? { ...group, keys: withRange(group.keys, range) }
        : overlapsAny(group.keys, range)
        ? { ...group, keys: withoutRange(group.keys, range) }
        : group
    );
    return { ...document, groups };
  };
  for (let tries = 0; tries < triesMax; tries++) {
    let before!: ClusterDocument;
    const planned = await change((document, down) => withOwner(before = document, down), true);
    const target = checkOwner(before, range, name);
    const source = before.groups.find((group) => group !== target && overlapsAny(group.keys, range));
    if (source !== undefined && !covers(source.keys, range)) {
      refuse(
        `with cluster.merge = "rr", the range must belong to one group, and ${source.name} has only a part`,
        "keys ls",
      );
    }
    if (dryRun) return planned;
    const fenced = source && await step(opFence, source.id, 2 * before.version + 1);
    if (fenced?.kind === "moving" && fenced.more) {
      refuse(
        `keys cannot move with cluster.merge = "rr", and group ${source!.name} stores some of ${
          rangeText(range)
        }; copy and delete them first`,
        "keys ls",
      );
    }
    if (fenced?.kind === "overtaken") continue;
    let isCurrent = true;
    const stored = await change((document, down) => {
      isCurrent = document.version === before.version;
      return isCurrent ? withOwner(document, down) : document;
    }, false);
    if (isCurrent && (await step(opUnfence, target.id, 2 * stored.version)).kind === "moving") return stored;
  }
  throw new CarillonError(
    "overloaded",
    `Cannot ${what}: other changes keep overtaking it, and the keys may be unavailable until you repeat: carillon ${
      keysCommand("move", name, range)
    }`,
    { retryable: true, outcome: "unknown" },
  );
}
