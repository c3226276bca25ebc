/** Creates the logs of a partition for its first replica. */
import { CarillonError } from "../../core/errors.ts";
import type { Log, LogInfo, LogSettings } from "../../services/api.ts";
import { hasCode } from "../util/errors.ts";
import type { Context } from "./context.ts";

/**
 * Creates the logs that are missing. Existing logs are only read, so a restart needs no other region. The command log
 * is created last, because callers can append as soon as it exists. With `hasCursor`, the machine has a stored state
 * that new, empty logs could not continue, so a missing command log is an error.
 */
export async function ensureLogs({ logs, partition, signal }: Context, hasCursor = false): Promise<void> {
  if (hasCursor) {
    await logs.commands.info({ signal })
      .catch((error: unknown) =>
        Promise.reject(hasCode(error, "not-found") ? logsAreGone(partition, error) : error)
      );
  }
  const ensure = (log: Log, settings: LogSettings): Promise<LogInfo> =>
    log.info({ signal }).catch(async (error: unknown) => {
      if (!hasCode(error, "not-found")) throw error;
      const created = await log.create({ ...settings, signal });
      // A generation above 0 suggests that the log has existed before. It is no proof: once the cluster has evicted the
      // records of many deleted logs, new names get a higher generation too.
      if (log === logs.commands && created.generation) warnOfNewLogs(partition);
      return created;
    });
  const [snapshots] = await Promise.all([
    ensure(logs.snapshots, {}),
    ensure(logs.results, { retention: { bytes: 64 << 20 } }),
    ensure(logs.notices, { retention: { records: 100 } }),
  ]);
  for (const { name, retention } of [snapshots, await ensure(logs.commands, {})]) {
    if (retention === undefined) continue;
    throw new CarillonError(
      "exists-differently",
      `Cannot serve "${partition}": log "${name}" has a retention policy, which would delete what replicas need; ` +
        `remove it: carillon log retain ${name} --everything`,
    );
  }
}

/** Avoids `warnOnce`, which prints a limited number of messages: a process with many partitions would exhaust it. */
function warnOfNewLogs(partition: string): void {
  console.warn(
    `carillon: a replica has created the logs of "${partition}", which may have existed before. ` +
      "If its tenant was erased and should stay so, stop the replica, and erase the tenant again",
  );
}

function logsAreGone(partition: string, cause: unknown): CarillonError {
  return new CarillonError(
    "compacted",
    `Cannot serve "${partition}": its logs no longer exist, but the machine has a state from them. ` +
      "If its tenant was erased, delete that state too. To begin again under this name, start the replica without its state and " +
      "cursor, such as on a new database file. If the logs are being restored, start it again afterwards",
    { cause, facts: { reason: "rolled-back", partition } },
  );
}
