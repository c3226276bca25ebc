/** The calls with which a restore begins and ends. A token without the right or another group prevents no restore. */
import { CarillonError } from "../../../core/errors.ts";
import { formatPosition, parsePosition, start } from "../../../core/position.ts";
import { errorFrom, withoutNext } from "../../../core/reasons.ts";
import { nearMicros } from "../../../core/timekeeper.ts";
import type { Kv } from "../../../services/api.ts";
import { counterKey } from "../../../services/machines/kv/etcd_layout.ts";
import type { Admin, CarillonWithAdmin } from "../../admin/api.ts";
import type { Head } from "../../backups/file/content.ts";
import type { Call } from "../command.ts";
import { timeoutOf } from "../connect.ts";

/** Makes readers fail that reach back to the cluster of the backup. `isEmpty`: this whole cluster has no data. */
export async function announceRestore(
  call: Call,
  { admin, kv }: CarillonWithAdmin,
  head: Head,
  isEmpty: boolean,
): Promise<void> {
  const replaces = isEmpty && await isOfAnotherCluster(call, kv, head);
  const reason = await admin.announceRestore({ ...timeoutOf(call), ...replaces && { replaces } })
    .then(() => null, (error) => {
      // Every group has just responded, so the failure is temporary, and the restore can be repeated as it is.
      if (isEmpty && error?.code !== "forbidden") throw error;
      return reasonOf(error);
    });
  if (reason === null) return;
  await call.output.note(
    `! The restore was not announced (${reason}), so reads at a time before this cluster began may find it empty`,
  );
}

/** False if in doubt: after a deletion by mistake, the history may hold newer values than the cluster's own backup. */
async function isOfAnotherCluster(call: Call, kv: Kv, head: Head): Promise<boolean> {
  const first = { limit: 2, keysOnly: true, ...timeoutOf(call) };
  try {
    // The current position of an idle cluster is that of its last command.
    const { position } = await kv.scan({ ...first, at: "1ms ago" });
    const { major } = parsePosition(head.position) ?? start;
    if (major > parsePosition(position)!.major + nearMicros) {
      await call.output.note(
        "! The backup's positions are ahead of this cluster's, so versions and fencing tokens go back. " +
          "Reset those that other systems have stored",
      );
      return false;
    }
    // Unlike the position of a command, this one fits any history.
    const at = formatPosition({ major, group: 0xffff, minor: 0xff });
    const { entries } = await kv.scan({ ...first, at });
    return head.keys > entries.length && entries.every(({ key }) => key === counterKey);
  } catch (error) {
    if (!(error instanceof CarillonError) || error.code === "cancelled") throw error;
    return false;
  }
}

/** Throws if a group that was restored into has a finding, and warns of the others. */
export async function checkCluster(
  call: Call,
  admin: Admin,
  isTarget: (group: string) => Promise<boolean>,
): Promise<void> {
  const report = await admin.check(timeoutOf(call)).catch(reasonOf);
  if (typeof report === "string") {
    return await call.output.note(`! The cluster was not checked (${report}); try: carillon doctor`);
  }
  for (const { group, reason } of report.unchecked) {
    await call.output.note(`! Group ${group} was not checked: ${reason}`);
  }
  const findings: (typeof report.findings)[number][] = [];
  for (const finding of report.findings) {
    if (await isTarget(finding.group)) findings.push(finding);
    else await call.output.note(`! ${finding.message}; try: ${finding.command}`);
  }
  if (findings.length === 0) return;
  const found = findings.map(({ message }) => message).join(". ");
  throw errorFrom("internal", {
    text: `The backup is restored, but the cluster fails its check. ${found}`,
    next: findings[0]!.command,
  }, { outcome: "applied", retryable: false });
}

function reasonOf(error: unknown): string {
  if (!(error instanceof CarillonError) || error.code === "cancelled") throw error;
  return withoutNext(error);
}
