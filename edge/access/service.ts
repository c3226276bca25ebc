/** The one interface that protocol adapters call. Every method is authorized and admitted before it runs. */
import type { Carillon, Extensions, PurgingKv } from "../../services/api.ts";
import type { ServedLog } from "../../services/operations/log.ts";
import type { BackupOptions } from "../../services/backup/backup.ts";
import type { Services } from "../../services/services.ts";
import type { UpdatingTxn } from "../../services/txn/steps.ts";
import type { AdminService } from "../admin/api.ts";
import type { BackupFile } from "../backups/file/content.ts";
import type { Telemetry } from "./telemetry.ts";

/** Streams start when they are created: iterate them to the end, or call `return()`. */
export interface Service extends ServiceCalls {
  readonly kv: PurgingKv;
  /** A log, and its consumers. */
  log(name: string): ServedLog;
  /** `stepsMax` raises the limit of checks and of operations, up to 32 767. */
  txn(stepsMax?: number): UpdatingTxn;
  readonly admin: AdminService;
}

/** The methods that belong to no sub-interface. */
export interface ServiceCalls
  extends
    Pick<Carillon, "logs" | "append" | "multicast" | "deliveries" | "status">,
    Extensions,
    Pick<Services, "commands" | "linearizablePosition" | "snapshot"> {
  backup(options?: BackupOptions): Promise<BackupFile>;
  /** This node's figures, for metrics. */
  telemetry(): Promise<Telemetry>;
}

/** What runs a call once it has passed the boundary. */
export type Backend = Omit<Service, "txn"> & Pick<Services, "commit">;
