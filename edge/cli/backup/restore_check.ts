/** The calls with which a restore begins and ends. A token without the right, or an older node, prevents no restore. */
import { CarillonError } from "../../../core/errors.ts";
import type { Admin } from "../../admin/api.ts";
import type { Call } from "../command.ts";
import { timeoutOf } from "../connect.ts";

/** Makes reads and watches fail that reach back to the cluster of the backup. */
export async function announceRestore(call: Call, admin: Admin): Promise<void> {
  const reason = await admin.announceRestore(timeoutOf(call))
    .then(({ announced }) => announced ? null : "some nodes are not upgraded", reasonOf);
  if (reason === null) return;
  await call.output.note(
    `! The restore was not announced (${reason}), so reads at a time before this cluster began may find it empty`,
  );
}

/** Throws if the cluster has findings. */
export async function checkCluster(call: Call, admin: Admin): Promise<void> {
  const report = await admin.check(timeoutOf(call)).catch(reasonOf);
  if (typeof report === "string") {
    return await call.output.note(`! The cluster was not checked (${report}); try: carillon doctor`);
  }
  const { findings, unchecked } = report;
  for (const { group, reason } of unchecked) {
    await call.output.note(`! Group ${group} was not checked: ${reason}`);
  }
  if (findings.length === 0) return;
  const found = findings.map(({ message }) => message).join(". ");
  throw new CarillonError(
    "internal",
    `The backup is restored, but the cluster fails its check. ${found}; try: ${findings[0]!.command}`,
    { outcome: "applied", retryable: false },
  );
}

function reasonOf(error: unknown): string {
  if (!(error instanceof CarillonError) || error.code === "cancelled") throw error;
  return error.code === "not-found"
    ? "the node runs an earlier release"
    : error.message.replace(/; try: .*$/, "");
}
