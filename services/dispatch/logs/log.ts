/** Adds to a log's operations those that need both the catalog and its group, and follow it if it moves meanwhile. */
import type {
  AppendOptions,
  AppendResult,
  CallOptions,
  DropOptions,
  GenerationOptions,
  IdempotentOptions,
  LogDeleted,
  LogInfo,
  LogSettings,
  Retention,
  Value,
} from "../../api.ts";
import { deleteLog } from "./delete.ts";
import { find, findToRead, knownLog, notFound, withoutConsistency } from "../../log/find.ts";
import type { Logs } from "../../log/logs.ts";
import { parseOffset } from "../../log/offsets.ts";
import { orderRetention } from "../../log/retain.ts";
import { OneLog } from "../../log.ts";
import { awaitsConsumer } from "../../log/consumers.ts";
import { checkDrop } from "../../queue/unfinished.ts";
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
    options?: IdempotentOptions & GenerationOptions & DropOptions,
  ): ReturnType<OneLog["trim"]> {
    const { context } = this.#logs;
    await checkSnapshotTrim(context, this.name, parseOffset(offset, "offset"), options);
    if (!options?.insist && !this.#isPlainBefore(offset)) {
      const what = (): string => `trim log "${this.name}"`;
      const current = { ...withoutConsistency(options), generation: options?.generation };
      checkDrop(context, await findToRead(context, this.name, current, what), offset, what);
    }
    return await super.trim(offset, options);
  }

  /** Whether this replica has the records, and no sign of a queue. That saves the trim of a plain log a read. */
  #isPlainBefore(offset: number): boolean {
    const { context } = this.#logs;
    const log = knownLog(context, this.name);
    const machine = log && context.replicas.logs.get(log.home)?.machine;
    if (!log || machine?.refusal(log.name) !== null || offset > machine.extent(log.name).next) return false;
    return context.replicas.queue(log.home).machine.of(log.name).size === 0 && !awaitsConsumer(context, log);
  }

  async delete(options?: IdempotentOptions & DropOptions): Promise<LogDeleted> {
    return await deleteLog(this.#logs.context, this.name, options);
  }
}
