/**
 * Records where the replicas first hand out each record of a log. Clients cannot know that: if the response to a take is
 * lost, its records are released, and a later take gets them as if they were new.
 */
import { formatPosition } from "../../../core/position.ts";
import { QueueMachine } from "../../../services/machines/queue/machine.ts";
import { Reader } from "../../../services/memory/bytes.ts";

/** A process runs one world at a time. */
let observed: { readonly log: string; readonly first: Map<number, string> } | null = null;

const { apply } = QueueMachine.prototype;
QueueMachine.prototype.apply = function (position, reader) {
  const { bytes, at } = reader;
  const result = apply.call(this, position, reader);
  if (result.kind !== "taken" || observed === null) return result;
  // The log's name follows the op.
  const name = new Reader().reset(bytes, at + 1);
  if (name.binary(name.u8()) !== observed.log) return result;
  // Each replica applies its log in order, but a log may move, and its new group may apply a take before a slow replica does.
  const text = formatPosition(position);
  for (const { offset } of result.records) {
    if (text < (observed.first.get(offset) ?? "~")) observed.first.set(offset, text);
  }
  return result;
};

/** Returns the position of the first take of each offset. The map fills until this is called again. */
export function observeTakes(log: string): ReadonlyMap<number, string> {
  observed = { log, first: new Map() };
  return observed.first;
}
