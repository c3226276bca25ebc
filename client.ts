/**
 * The Carillon client alone, for any environment with `fetch`, including browsers and edge workers. It has the same
 * interface as the embedded node of `@carillon/carillon`.
 *
 * ```ts
 * import { open } from "@carillon/carillon/client";
 *
 * const carillon = await open("http://localhost:4100");
 * await carillon.kv.put("user/ada", { json: { name: "Ada" } });
 * const entry = await carillon.kv.get("user/ada");
 * console.log(entry?.text()); // {"name":"Ada"}
 * ```
 *
 * Expected outcomes, such as a lost compare-and-set, are values. Everything else throws a {@link
 * CarillonError} with a `code` to branch on and an `outcome` that says whether a write may have been applied.
 *
 * @module
 */
import type { CarillonWithAdmin } from "./edge/admin/api.ts";
import { type ClientOptions, connect } from "./edge/client.ts";
import { checkConnectOptions } from "./edge/client/option_warnings.ts";
import { checked } from "./edge/library/warnings.ts";
import type { Extensions, Jobs, Purging } from "./services/api.ts";

export type {
  Admin,
  AdminOptions,
  AuditOptions,
  AuditPage,
  AuditRecord,
  BackupCheck,
  BackupOptions,
  BalanceReport,
  CarillonWithAdmin,
  ChangeOptions,
  CheckReport,
  ClusterConfig,
  CreatedToken,
  Credential,
  CredentialList,
  CredentialTerms,
  DescribedEvent,
  EventPage,
  EventsOptions,
  FailedMove,
  GlobalConfig,
  GlobalRemoval,
  Grant,
  GroupConfig,
  GroupRoles,
  GroupUpdate,
  Identity,
  ImportOptions,
  ImportResult,
  InviteOptions,
  InviteResult,
  Issuer,
  IssuerCredential,
  IssuerOptions,
  IssuerTerms,
  LinkReport,
  LinkStatus,
  ListOptions,
  LogMoveStatus,
  MovedLogs,
  MoveJobStatus,
  MoveOptions,
  MoveRange,
  MoveStatus,
  NewGlobal,
  NewGroup,
  NewRegion,
  NodeConfig,
  PrefixWrites,
  PublicKey,
  QuorumLoss,
  Readiness,
  RecoveryOptions,
  RecoveryResult,
  RecoveryStatus,
  RegionConfig,
  RegionRemoval,
  RegionUpdate,
  RepairReport,
  RestoreOptions,
  RestoringOptions,
  RevokeOptions,
  ShardPressure,
  StopAnswer,
  TokenCredential,
  TokenTerms,
  UnmetGoal,
  UnmetList,
  WriteReport,
} from "./edge/admin/api.ts";
export type { Quota, QuotaRule } from "./services/api/quota.ts";
export type { ClientOptions, ConnectOptions } from "./edge/client.ts";
export type { TokenFunction } from "./edge/client/token.ts";
export { CarillonError, type ErrorCode, type ErrorDetails, type Outcome } from "./core/errors.ts";
export type { Reason } from "./core/reasons.ts";
export type {
  Added,
  Amounts,
  Appended,
  AppendOptions,
  AppendResult,
  Blocked,
  CallOptions,
  Carillon,
  Change,
  CheckOptions,
  ClusterStatus,
  Consistency,
  ConsumeOptions,
  Consumer,
  ConsumerInfo,
  Counted,
  CountOptions,
  DeletedRange,
  DeleteRangeOptions,
  DeleteResult,
  Delivered,
  DeliveryEvent,
  Entry,
  Erased,
  EraseOptions,
  Extensions,
  From,
  GroupStatus,
  HistoryStatus,
  Home,
  IdempotentOptions,
  Incremented,
  Inventory,
  Job,
  JobLog,
  Jobs,
  Key,
  KeyBounds,
  Kv,
  KvReadOptions,
  Largest,
  LargestOptions,
  LastingOptions,
  LeasedJob,
  ListedConsumer,
  Located,
  LocateOptions,
  Lock,
  LockOptions,
  Log,
  LogDeleted,
  LogInfo,
  LogPage,
  LogReadOptions,
  LogRecord,
  LogSettings,
  LogsOptions,
  MemoryStatus,
  Moment,
  Multicasted,
  Page,
  Placed,
  Placement,
  PlaceOptions,
  PrefixErasing,
  Purged,
  PurgeOptions,
  Purging,
  PurgingKv,
  PutOptions,
  QueuePage,
  QueuesOptions,
  RangeDeleted,
  ReadOptions,
  Refused,
  RegionUsage,
  Renewal,
  RenewalWatchOptions,
  RenewResult,
  Retention,
  Reverted,
  RevertedKey,
  RevertOptions,
  RunningJob,
  ScanOptions,
  Session,
  Settled,
  Settlement,
  Stall,
  StateBytes,
  Taken,
  TakeOptions,
  Transaction,
  TransactionScan,
  Txn,
  TxnOutcome,
  TxnResult,
  Usage,
  UsageOptions,
  Value,
  Version,
  Wait,
  Watch,
  WatchOptions,
  WatchRange,
  Worker,
  WorkOptions,
  WriteOptions,
  WriteResult,
} from "./services/api.ts";
export { version } from "./edge/version.ts";

/**
 * Connects to running nodes; nothing is sent before the first call. Rejects with CarillonError `config` for an
 * invalid URL.
 */
export function open(
  urls: string | readonly string[],
  options: ClientOptions = {},
): Promise<Jobs & CarillonWithAdmin & Extensions & Purging> {
  checkConnectOptions(options);
  return new Promise((resolve) => resolve(checked(connect(urls, options))));
}
