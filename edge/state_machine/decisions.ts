/**
 * The operator's last resorts for a partition that no available code can continue: skipping a command, and accepting a
 * replay. Each decision is recorded in the partition's logs.
 */
import { CarillonError } from "../../core/errors.ts";
import type { CallOptions } from "../../services/api.ts";
import type { Logs } from "./api.ts";
import { isNatural, noteRecord } from "./notes.ts";
import { logsOf, type Notice, parseObject, parseRecord, type PartitionLogs } from "./records.ts";
import { findLatest, snapshotRecord } from "./snapshots.ts";

export interface SkipOptions extends CallOptions {
  /** The offset to skip. It must be the first one without a result. */
  readonly offset: number;
  /** Also skips a command of several partitions, which the others may apply. */
  readonly force?: boolean;
}

/** Gives a record the result `skipped`, so that no replica applies it. It is safe to repeat. */
export async function skipCommand(
  carillon: Logs,
  partition: string,
  { offset, force, ...options }: SkipOptions,
): Promise<void> {
  const logs = logsOf(carillon, partition);
  const refusal = (code: CarillonError["code"], why: string): CarillonError =>
    new CarillonError(code, `Cannot skip offset ${offset} of "${partition}": ${why}`, {
      facts: { partition, offset },
    });
  if (!isNatural(offset)) throw refusal("bad-request", "it is not an offset");
  const { records: [stored] } = await logs.commands.read({ ...options, from: offset, limit: 1 });
  if (stored === undefined) throw refusal("past-tail", "the log has no record there");
  const record = parseRecord(stored.text());
  if (record.kind !== "command" && record.kind !== "newer") {
    throw refusal("bad-request", "it is not a command, and stops no replica");
  }
  if (record.kind === "command" && (record.partitions?.length ?? 1) > 1 && force !== true) {
    throw refusal(
      "bad-request",
      "its other partitions may apply it all the same. Mend the code instead, or correct their states after: " +
        `carillon machine skip ${partition} ${offset} --force`,
    );
  }
  const text = JSON.stringify({ id: parseObject(stored.text())["id"], error: "skipped" });
  const { ok, next } = await logs.results.append(text, { ...options, expect: offset });
  if (ok) {
    return await announce(logs, {
      offset,
      message: `An operator has skipped the command at offset ${offset}`,
    });
  }
  if (
    next > offset &&
    (await logs.results.read({ ...options, from: offset, limit: 1 })).records[0]?.text() === text
  ) {
    return;
  }
  throw refusal("unexpected-offset", `the first record without a result is at offset ${next}`);
}

/** How long `acceptReplay` waits for a replica to respond. It is long enough for a standby to take over. */
const responseMs = 5_000;

export interface AcceptOptions extends CallOptions {
  /** The version of the code that is to continue, or 0 if that code declares none. */
  readonly version: number;
  /** Also lets that code send other exchanged values than are recorded for the first command without a result. */
  readonly force?: boolean;
}

/**
 * Lets replicas of one version replay the commands before `until` without verification, which can change the effects of
 * acknowledged commands. The decision expires when one of those replicas has taken a snapshot of the replay.
 */
export async function acceptReplay(
  carillon: Logs,
  partition: string,
  { version, force = false, ...options }: AcceptOptions,
): Promise<{ readonly until: number }> {
  const logs = logsOf(carillon, partition);
  const what = `Cannot accept a replay of "${partition}"`;
  if (!isNatural(version)) throw new CarillonError("bad-request", `${what}: ${version} is not a version`);
  const { next: until } = await logs.results.info(options);
  // Request a snapshot first, to find out whether a replica is still working. If a slow replica takes it only later,
  // that snapshot ends the decision.
  await logs.commands.append(noteRecord({ note: "snapshot", next: until }), options);
  const waitMs = Math.min(responseMs, Math.floor((options.timeoutMs ?? Infinity) / 2));
  if ((await logs.results.read({ ...options, from: until, limit: 1, waitMs })).tail > until) {
    throw new CarillonError(
      "unexpected-offset",
      `${what}: a replica still responds, and has been asked for a snapshot instead`,
    );
  }
  const { complete, next } = await findLatest(
    partition,
    (terms) => logs.snapshots.read({ ...options, ...terms }),
  );
  const record = snapshotRecord({ writer: "", complete, accepted: { version, until, force } });
  if (!(await logs.snapshots.append(record, { ...options, expect: next })).ok) {
    throw new CarillonError(
      "unexpected-offset",
      `${what}: a replica is writing a snapshot, so the partition may continue without one`,
    );
  }
  const message = `An operator has let version ${version} replay the commands before offset ${until}`;
  await announce(logs, { offset: until, message, version });
  return { until };
}

/** Best effort, since the decision is recorded already. */
async function announce(logs: PartitionLogs, notice: Notice): Promise<void> {
  await logs.notices.append(JSON.stringify({ ...notice, reason: "decision" })).catch(() => {});
}
