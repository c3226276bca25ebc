/** Appends lists of records within the limits of one request. */
import type { AppendOptions, AppendResult, Log, Value } from "../../services/api.ts";

export interface Text {
  readonly text: string;
  /** The media type. Undefined for the default type of text. */
  readonly type?: string | undefined;
}

const encoder = new TextEncoder();
const recordsMax = 1_000;
/** A character takes at most three bytes, and an append at most 1 MiB. */
const charactersMax = 300_000;

/** How many of these records go into the next append: at least one. */
export function batchLength(records: readonly Text[]): number {
  const lengthMax = Math.min(records.length, recordsMax);
  let length = 1;
  for (let characters = records[0]!.text.length; length < lengthMax; length++) {
    characters += records[length]!.text.length + (records[length]!.type?.length ?? 0);
    if (characters > charactersMax) break;
  }
  return length;
}

export function appendTexts(log: Log, batch: readonly Text[], given: AppendOptions): Promise<AppendResult> {
  // An append refuses a generation that is undefined.
  const { generation, ...rest } = given;
  const options = generation === undefined ? rest : given;
  // Over HTTP, a single record is not escaped, so even the largest fits.
  if (batch.length === 1) return log.append(valueOf(batch[0]!), options);
  return log.appendAll(batch.map(valueOf), options);
}

function valueOf({ text, type }: Text): Value {
  return type === undefined ? text : { type, bytes: encoder.encode(text) };
}
