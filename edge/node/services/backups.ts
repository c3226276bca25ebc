/** A node's scheduled backups. Their code and libraries are loaded only if they are configured. */
import type { Topology } from "../../../core/topology.ts";
import type { BackupState, ClusterStatus } from "../../../services/api.ts";
import type { AccessOptions } from "../../access/access.ts";
import { backupFile } from "../../access/backups.ts";
import type { Schedule, ScheduleOptions } from "../../backups/schedule/schedule.ts";
import { lossesIn } from "../../backups/stored/losses.ts";
import type { BackupSettings } from "../../config/backup.ts";
import { backupPlanOf } from "../../config/backup_values.ts";
import { type BackupStatus, clusterMs, shiftMs } from "../../health/health.ts";
import { volumeOf } from "../../runtime/machine.ts";

export interface NodeBackups {
  start(
    node: Pick<ScheduleOptions, "runtime" | "topology" | "self" | "kv" | "data" | "view" | "tell">,
    access: AccessOptions,
  ): void;
  /** Null until it has started. */
  status(): BackupStatus | null;
  state(): Omit<BackupState, "losses">;
  /** Undefined until it has started. */
  check(): ReturnType<Schedule["check"]> | undefined;
  close(): Promise<void>;
}

export function backupState(backups: NodeBackups | null, topology: Topology): Pick<ClusterStatus, "backup"> {
  const losses = lossesIn(topology);
  return backups === null && losses.length === 0 ? {} : { backup: { ...backups?.state(), losses } };
}

/** Throws `config` for a mistake in the settings. A destination that is down does not keep a node from starting. */
export async function prepareBackups(settings: BackupSettings): Promise<NodeBackups> {
  const plan = backupPlanOf(settings);
  const [{ Schedule }, { checkRecipients }, { loadAuthorities }] = await Promise.all([
    import("../../backups/schedule/schedule.ts"),
    import("../../backups/stored/encryption.ts"),
    import("../../security/tls/load.ts"),
  ]);
  checkRecipients(plan.recipients, "backup.recipients");
  plan.credentials();
  const ca = plan.ca === undefined ? undefined : await loadAuthorities(plan.ca, "backup.ca");
  let schedule: Schedule | null = null;
  let ownVolume = (): string | undefined => undefined;
  return {
    start(node, { carillon, now, health, cluster, credentials, quotaStore, metrics }) {
      ownVolume = () => metrics?.space?.()?.volume;
      const nowMs = (): number => clusterMs(now().wall, health) + shiftMs(health);
      const sources = { cluster, credentials: credentials!, quotaStore };
      // The limit on clients' backups does not apply: the schedule takes each part once at a time.
      const take: ScheduleOptions["take"] = (options = {}) =>
        backupFile((options) => carillon.backup(options), nowMs, sources, options);
      schedule = new Schedule({
        ...node,
        plan,
        ca,
        nowMs,
        shiftMs: () => shiftMs(health),
        take,
      });
    },
    status: () => schedule && { ...schedule.status(), isEncrypted: plan.recipients.length > 0 },
    state: () => schedule?.state() ?? {},
    check: () =>
      schedule?.check().then(async (result) => {
        const { to, error } = result;
        // After an error, the destination may be a mount that hangs.
        const isComparable = error === null && to !== null && !to.startsWith("s3://") &&
          ownVolume() !== undefined;
        return isComparable && await volumeOf(to) === ownVolume() ? { ...result, sharesDisk: true } : result;
      }),
    close: async () => await schedule?.close(),
  };
}
