/** Adds to a log's operations those that need both the catalog and its group, and follow it if it moves meanwhile. */
import type {
  AppendOptions,
  AppendResult,
  CallOptions,
  GenerationOptions,
  IdempotentOptions,
  LogDeleted,
  LogInfo,
  LogSettings,
  Retention,
  Value,
} from "../../api.ts";
import { deleteLog } from "./delete.ts";
import { find, notFound, withoutConsistency } from "../../log/find.ts";
import type { Logs } from "../../log/logs.ts";
import { parseOffset } from "../../log/offsets.ts";
import { orderRetention } from "../../log/retain.ts";
import { OneLog } from "../../log.ts";
import { createLog } from "./create.ts";
import { infoAfterChange } from "./describe.ts";
import { checkSnapshotAppend, checkSnapshotTrim, snapshotsSuffix } from "./snapshots.ts";

export class CatalogedLog extends OneLog {
  readonly #logs: Logs;

  constructor(logs: Logs, name: string) {
    super(logs, name);
    this.#logs = logs;
  }

  async create(settings?: LogSettings & CallOptions): Promise<LogInfo & { created: boolean }> {
    return await createLog(this.#logs.context, this.name, settings);
  }

  async retain(retention: Retention | null, options?: CallOptions): Promise<LogInfo> {
    const parsed = retention === null ? null : this.#logs.parseRetention(retention);
    const { context } = this.#logs;
    const rest = withoutConsistency(options);
    const found = await find(context, this.name, rest);
    context.replicas.log(found.home);
    await orderRetention(context, found, parsed, false, options);
    // If the log has been deleted in the meantime, the catalog or the log's group shows that by now.
    const log = await find(context, this.name, rest);
    if (context.replicas.logs.get(log.home)?.machine.isDeleted(log.name)) notFound(this.name);
    return await infoAfterChange(context, log, rest);
  }

  override appendAll(values: readonly Value[], options?: AppendOptions): Promise<AppendResult> {
    if (!this.name.endsWith(snapshotsSuffix)) return super.appendAll(values, options);
    return checkSnapshotAppend(this.#logs, this.name, values, options).then(() =>
      super.appendAll(values, options)
    );
  }

  override async trim(
    offset: number,
    options?: IdempotentOptions & GenerationOptions,
  ): ReturnType<OneLog["trim"]> {
    await checkSnapshotTrim(this.#logs.context, this.name, parseOffset(offset, "offset"), options);
    return await super.trim(offset, options);
  }

  async delete(options?: IdempotentOptions): Promise<LogDeleted> {
    return await deleteLog(this.#logs.context, this.name, options);
  }
}
