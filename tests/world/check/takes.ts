/**
 * Reports where the replicas hand out the records of a log. Clients cannot know that: if the response to a take is
 * lost, its records are released, and a later take gets them as if they were new.
 */
import { formatPosition, type Position } from "../../../core/position.ts";
import { type LeasedRecord, QueueMachine } from "../../../services/machines/queue/machine.ts";
import { Reader } from "../../../services/memory/bytes.ts";

/** Each replica calls it, and again if it replays its journal. */
type Observer = (consumer: string, record: LeasedRecord, position: Position) => void;

/** By log. A process runs one world at a time. */
const observers = new Map<string, Observer>();

const { apply } = QueueMachine.prototype;
QueueMachine.prototype.apply = function (position, reader) {
  const { bytes, at } = reader;
  const result = apply.call(this, position, reader);
  if (result.kind !== "taken") return result;
  // The names of the log and the consumer follow the op.
  const names = new Reader().reset(bytes, at + 1);
  const [observer, consumer] = [observers.get(names.binary(names.u8())), names.binary(names.u8())];
  for (const record of result.records) observer?.(consumer, record, position);
  return result;
};

/** It replaces the log's previous observer. */
export function observeDeliveries(log: string, observer: Observer): void {
  observers.set(log, observer);
}

/** Returns the position of the first take of each offset. The map fills until this is called again. */
export function observeTakes(log: string): ReadonlyMap<number, string> {
  const first = new Map<number, string>();
  observeDeliveries(log, (_, { offset }, position) => {
    // Each replica applies its log in order, but a log may move, and its new group may apply a take before a slow replica does.
    const text = formatPosition(position);
    if (text < (first.get(offset) ?? "~")) first.set(offset, text);
  });
  return first;
}
