/**
 * Lets the replicas of a partition agree on a digest. Each may append its own statement, and the first in the log is
 * binding.
 */
import { appendTexts, batchLength } from "./batches.ts";
import type { CommandReader } from "./commands.ts";
import { type Context, persistently } from "./context.ts";
import { explainLoss } from "./failures.ts";
import { noteRecord, type Statement } from "./notes.ts";

/**
 * Appends those statements of `own` for which the log has none yet, and resolves when the reader has found a binding
 * statement for each. It first waits up to `deferMs` for another replica to append them.
 */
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
  // Repeat if the notes do not arrive: a rollback of the log may lose them before the reader has read them, which does
  // not stop the reader.
  if (own.some(isMissing)) await agree(context, reader, own, repeatMs);
}

const repeatMs = 5_000;

/** Resolves when the reader has found a binding statement for each of `own`, or after `waitMs`. */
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
