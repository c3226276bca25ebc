/** Creates the logs of a partition for its first replica. */
import { CarillonError } from "../../core/errors.ts";
import type { Log, LogInfo, LogSettings } from "../../services/api.ts";
import { hasCode } from "../util/errors.ts";
import type { Context } from "./context.ts";

/**
 * Creates the logs that are missing. Existing logs are only read, so a restart needs no other region. The command log
 * is created last, because callers can append as soon as it exists. A missing command log is an error if `erase` has
 * deleted it, or with `hasCursor`: the machine then has a stored state that new, empty logs could not continue.
 */
export async function ensureLogs({ logs, partition, signal }: Context, hasCursor = false): Promise<void> {
  const find = (log: Log): Promise<LogInfo | null> =>
    log.info({ signal }).catch((error: unknown) => {
      if (!hasCode(error, "not-found")) throw error;
      if (hasCursor && log === logs.commands) throw logsAreGone(partition, error);
      if (error.facts["isErased"] === true) throw wasErased(partition, error);
      return null;
    });
  const ensure = async (log: Log, settings: LogSettings): Promise<LogInfo> =>
    await find(log) ?? await log.create({ ...settings, signal });
  const commands = await find(logs.commands);
  const [snapshots] = await Promise.all([
    ensure(logs.snapshots, {}),
    ensure(logs.results, { retention: { bytes: 64 << 20 } }),
    ensure(logs.notices, { retention: { records: 100 } }),
  ]);
  for (const { name, retention } of [snapshots, commands ?? await ensure(logs.commands, {})]) {
    if (retention === undefined) continue;
    throw new CarillonError(
      "exists-differently",
      `Cannot serve "${partition}": log "${name}" has a retention policy, which would delete what replicas need; ` +
        `remove it: carillon log retain ${name} --everything`,
    );
  }
}

function wasErased(partition: string, cause: unknown): CarillonError {
  return new CarillonError(
    "not-found",
    `Cannot serve "${partition}": it was erased. If it should stay so, remove this replica. ` +
      `To begin again under this name, wait until the erase has finished, and run: carillon log create ${partition}/commands`,
    { cause, facts: { isErased: true, partition } },
  );
}

function logsAreGone(partition: string, cause: unknown): CarillonError {
  return new CarillonError(
    "compacted",
    `Cannot serve "${partition}": its logs no longer exist, but the machine has a state from them. ` +
      `If its tenant was erased, delete that state too. To begin again under this name, create the log "${partition}/commands", and ` +
      "start the replica without its state and cursor, such as on a new database file. If the logs are being restored, start it again afterwards",
    { cause, facts: { reason: "rolled-back", partition } },
  );
}
