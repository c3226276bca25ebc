/**
 * Deletes what a prefix has. A command may be applied long after it was sent, when another node has finished the job and the
 * prefix is in use again. So each step lists a page, confirms that the job is unfinished, and deletes only what it has listed.
 *
 * The purge and the move of `unplace` follow the same confirmation but have no condition, so a late one can still end newer
 * history, or move the prefix.
 */
import { mark } from "../../../core/mark.ts";
import type { Erased } from "../../../services/api.ts";
import type { DeletionOptions } from "../../../services/dispatch/logs/delete.ts";
import { purgeEntries } from "../../../services/dispatch/gather/purge_entries.ts";
import { commandsSuffix } from "../../../services/erasure/hashed_keys.ts";
import { generationOf, plainName } from "../../../services/machines/log/command.ts";
import { binaryString } from "../../../services/memory/bytes.ts";
import { selectedLogs } from "../../../services/move/logs/selected_logs.ts";
import type { Services } from "../../../services/services.ts";
import type { Receipts } from "./receipts.ts";

const keysPerPage = 5_000;
const deletionsInFlight = 128;

export interface Sweep {
  readonly services: Pick<Services, "context" | "kv" | "log">;
  readonly prefix: string;
  readonly signal: AbortSignal;
  readonly erasedPartitions: Receipts;
  /** Throws unless the job is unfinished. */
  readonly confirm: () => Promise<void>;
}

export type Search = Pick<Sweep, "services" | "prefix" | "signal">;

export async function countUnder(
  { services, prefix, signal }: Search,
): Promise<Erased["left"]> {
  const [{ count }, logs] = await Promise.all([
    services.kv.count({ prefix, signal }),
    selectedLogs(services.context, { prefix }, {}, { signal }),
  ]);
  return { keys: count, logs: logs.length };
}

/** Logs go first, which stops the workers and state machines that would write more. */
export async function sweep(terms: Sweep): Promise<void> {
  await sweepLogs(terms);
  await sweepKeys(terms);
}

async function sweepLogs({ services, prefix, signal, erasedPartitions, confirm }: Sweep): Promise<void> {
  const logs = await selectedLogs(services.context, { prefix }, {}, { signal });
  if (logs.length === 0) return;
  await confirm();
  // This comes first, so that no replica finds its logs missing without the reason.
  const commands = logs.map(({ name }) => plainName(name)).filter((name) => name.endsWith(commandsSuffix));
  if (commands.length > 0) await erasedPartitions.add([...commands, prefix], { signal });
  MARK: mark?.("erase: has listed logs");
  await inBatches(logs, ({ name }) => {
    const options: DeletionOptions = { signal, onlyGeneration: generationOf(name) };
    return services.log(plainName(name)).delete(options);
  });
}

async function sweepKeys({ services: { context, kv }, prefix, signal, confirm }: Sweep): Promise<void> {
  // Without this bound, a writer of ascending keys could keep the sweep from ending.
  const [last] = (await kv.scan({ prefix, reverse: true, limit: 1, keysOnly: true, signal })).entries;
  if (last === undefined) return;
  let start: Uint8Array | undefined;
  for (;;) {
    const page = await kv.scan({ prefix, ...start && { start }, limit: keysPerPage, keysOnly: true, signal });
    if (page.entries.length === 0) return;
    await confirm();
    MARK: mark?.("erase: has listed keys");
    await purgeEntries(context, page.entries, { signal });
    start = page.entries.at(-1)!.keyBytes;
    if (page.cursor === null || binaryString(start) >= binaryString(last.keyBytes)) return;
  }
}

export async function inBatches<T>(items: readonly T[], run: (item: T) => Promise<unknown>): Promise<void> {
  for (let at = 0; at < items.length; at += deletionsInFlight) {
    await Promise.all(items.slice(at, at + deletionsInFlight).map(run));
  }
}
