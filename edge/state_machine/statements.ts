/** Lets the replicas of a partition agree on a statement: each may append its own, and the first in the log applies. */
import { appendTexts, batchLength } from "./batches.ts";
import type { CommandReader } from "./commands.ts";
import { type Context, persistently } from "./context.ts";
import { explainLoss } from "./failures.ts";
import { noteRecord, type Statement } from "./notes.ts";

/** Resolves when `reader.firstOf` knows all of them. `deferMs`: how long to leave the append to another replica. */
export async function agree(
  context: Context,
  reader: CommandReader,
  own: readonly Statement[],
  deferMs: number,
): Promise<void> {
  const { logs: { commands }, partition } = context;
  const isMissing = (statement: Statement): boolean => reader.firstOf(statement) === undefined;
  if (deferMs > 0) await untilStated(context, reader, own, deferMs);
  const records = own.filter(isMissing).map((statement) => ({ text: noteRecord(statement) }));
  const { generation } = reader.history;
  while (records.length > 0) {
    const batch = records.splice(0, batchLength(records));
    await persistently(context, (options) => appendTexts(commands, batch, { ...options, generation }))
      .catch((error: unknown) => Promise.reject(explainLoss(partition, error)));
  }
  // A rollback can lose these notes before the reader has seen them, and so without stopping it.
  if (own.some(isMissing)) await agree(context, reader, own, repeatMs);
}

const repeatMs = 5_000;

/** Resolves when `reader.firstOf` knows all of them, or after `waitMs`. */
export async function untilStated(
  { platform: { clock }, signal }: Context,
  reader: CommandReader,
  own: readonly Statement[],
  waitMs: number,
): Promise<void> {
  let isDue = false;
  const cancel = clock.after(waitMs, () => {
    isDue = true;
    reader.changed.notify();
  });
  await reader.search(() => isDue || own.every((one) => reader.firstOf(one) !== undefined), signal)
    .finally(cancel);
}
