/** Reads the records of a state machine's log of commands (docs/reference/state-machine-logs.md). Any client may append to it, so nothing is assumed. */
import type { Log } from "../../../services/api.ts";

export interface SharedCommand {
  readonly kind: "command";
  readonly offset: number;
  /** The name by which its values refer to it. */
  readonly of: string;
  readonly partitions: readonly string[];
}

export interface Value {
  readonly kind: "value";
  readonly of: string;
  readonly round: number;
  readonly from: string;
  /** The whole record. Null if it has no value, which its receiver gets as `undefined`. */
  readonly text: string | null;
}

/** The commands of several partitions and their values, from `from` or the oldest record up to `end`. */
export async function* exchangesIn(
  log: Log,
  { from, end, signal }: { from: number; readonly end: number; readonly signal: AbortSignal },
): AsyncGenerator<SharedCommand | Value> {
  while (from < end) {
    const page = await log.read({ from, clamp: true, rawTimes: true, signal });
    for (const record of page.records) {
      const { offset, appendedAtMs = 0 } = record;
      const text = new TextDecoder().decode(record.bytes());
      const { kind = "command", id, partitions, of, round, from, value } = fieldsOf(text);
      if (kind === "command" && Array.isArray(partitions)) {
        yield { kind, offset, of: `${id}@${appendedAtMs}`, partitions: partitions.filter(isPartitionName) };
      } else if (kind === "value" && typeof of === "string" && typeof round === "number") {
        if (isPartitionName(from)) yield { kind, of, round, from, text: value === undefined ? null : text };
      }
    }
    from = page.records.length === 0 ? end : page.next;
  }
}

function fieldsOf(text: string): Readonly<Record<string, unknown>> {
  try {
    const { id, ...fields } = JSON.parse(text);
    return { ...fields, id: typeof id === "string" ? id : "" };
  } catch {
    return {};
  }
}

function isPartitionName(name: unknown): name is string {
  return typeof name === "string" && /^(?=.{1,118}$)[\w.-]+(\/[\w.-]+)*$/.test(name);
}
