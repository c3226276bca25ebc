/** `erasure` at the node in this process, and the ids that moves return for it. */
import { CarillonError } from "../../core/errors.ts";
import type { Erasing, ErasureStatus } from "../../services/api.ts";
import { formatErasureId, type MoveId } from "../../services/erasure/id.ts";
import { type KeyRange, prefixEnd } from "../../services/machines/keys.ts";
import { textBinary } from "../../services/memory/text.ts";
import type { ClusterControl } from "../cluster/control.ts";
import { binaryRange } from "../cluster/document/ranges.ts";
import type { LogSelection } from "../../services/log/selection.ts";

export async function localErasure(
  cluster: ClusterControl | undefined,
  ...args: Parameters<Erasing["erasure"]>
): Promise<ErasureStatus> {
  if (cluster?.erasures !== undefined) return await cluster.erasures.erasure(...args);
  throw new CarillonError("config", "Cannot check an erasure: this node has no configuration group");
}

/** What a move was asked to take. The names are text. */
type Moved = { readonly prefix: string } | { readonly keys: KeyRange } | {
  readonly logs: LogSelection;
  readonly source: string | undefined;
};

/** Adds the field `erasure` to the result of a move, unless that was a dry run. */
export function withErasure<Result extends object>(
  result: Result,
  moved: Moved,
  target: string,
  isDry = false,
): Result {
  return isDry ? result : Object.assign(result, { erasure: formatErasureId({ ...idOf(moved), target }) });
}

function idOf(moved: Moved): Omit<MoveId, "target"> {
  if ("keys" in moved) return { kind: "keys", ...binaryRange(moved.keys) };
  if ("prefix" in moved) return { kind: "prefix", ...rangeOf(moved.prefix) };
  const { logs, source } = moved;
  return "name" in logs
    ? { kind: "log", ...binaryRange({ from: logs.name, to: `${logs.name}\0` }), source }
    : { kind: "logs", ...rangeOf(logs.prefix), source };
}

function rangeOf(prefix: string): KeyRange {
  const from = textBinary(prefix);
  return { from, to: prefixEnd(from) };
}
