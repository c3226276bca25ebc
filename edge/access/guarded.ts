/** Builds a caller's `Service`, whose calls pass its pipeline. Its objects hold no reference that an adapter could reach. */
import type { Consumer, Entry, Key, Kv, KvReadOptions, PurgingKv } from "../../services/api.ts";
import { trailOf, withTrail } from "../../services/call/peers/trail.ts";
import { getMany } from "../../services/kv/get_many.ts";
import { parseConsumer, parseLogName } from "../../services/log/names.ts";
import { carillonOperations, InvokedTxn } from "../../services/operations/carillon.ts";
import { InvokedKv } from "../../services/operations/kv.ts";
import { InvokedConsumer, InvokedLog, type ServedLog } from "../../services/operations/log.ts";
import {
  type ArgsOf,
  callOn,
  type Invoker,
  type Operation,
  optionsIn,
  type ResultOf,
} from "../../services/operations/operation.ts";
import { tenantOperations } from "../../services/operations/tenants.ts";
import { type PhaseTimer, timerOf, withTimer } from "../../services/phases.ts";
import { type Step, writes } from "../../services/txn/steps.ts";
import type { FailuresOptions } from "../../services/queue/options.ts";
import type { AdminService } from "../admin/api.ts";
import { decodeCbor, encodeCbor } from "../codec/cbor.ts";
import {
  failuresIn,
  type Intent,
  intentOf,
  toAdminister,
  toBackUp,
  toIdentify,
  toInspectAccess,
  toObserve,
  toReadCommands,
  toReadRanges,
  toRevoke,
  toSave,
} from "./intents.ts";
import type { Pipeline } from "./pipeline.ts";
import type { Backend, Service } from "./service.ts";

/** Authorizes and admits the data operations of one object, as their records require. */
class Guard implements Invoker {
  readonly #pipeline: Pipeline;
  readonly #select: (backend: Backend) => object;
  readonly #log: string;

  /** `select` finds the object in a backend. `log`: the log that it belongs to. */
  constructor(pipeline: Pipeline, select: (backend: Backend) => object, log = "") {
    this.#pipeline = pipeline;
    this.#select = select;
    this.#log = log;
  }

  invoke<Args extends unknown[], Result>(operation: Operation<Args, Result>, args: Args): Result {
    if (operation.isStream) return this.#pass(operation, args);
    const timer = this.#time(operation, args);
    const result = this.#pass(operation, args);
    this.#pipeline.hints?.note(operation, args, this.#log);
    this.#pipeline.samples?.note(operation, args, result as Promise<unknown>, timer, this.#log);
    return result;
  }

  #pass<Args extends unknown[], Result>(operation: Operation<Args, Result>, args: Args): Result {
    const { cleared } = this.#pipeline;
    return cleared === null ? this.admit(operation, args) : callOn(this.#select(cleared), operation, args);
  }

  /**
   * Authorizes, admits and runs a call, without timing, sampling or hinting it. The calls for tenants begin here, since a
   * move or a survey would distort the latencies and the hottest keys.
   */
  admit<Args extends unknown[], Result>(operation: Operation<Args, Result>, args: Args): Result {
    const pipeline = this.#pipeline;
    if (pipeline.isExempt) {
      args[operation.parameters.length] = withTrail({ ...optionsIn<object>(operation, args) }, {
        isExempt: true,
      });
    } else if (operation.isStream && pipeline.holder !== undefined) {
      // An adapter that passes no trail may still open a stream at another node.
      const options = { ...optionsIn<object>(operation, args) };
      const trail = Object.assign(trailOf(options), { holder: pipeline.holder });
      args[operation.parameters.length] = withTrail(options, trail);
    }
    const intent = (): Intent => intentOf(operation, args, this.#log);
    const run = (backend: Backend, args: readonly unknown[]): never =>
      callOn(this.#select(backend), operation, this.#withFailuresRight(operation, args));
    return (operation.isStream
      ? pipeline.stream(intent(), args, run)
      : pipeline.call(intent, args, run, operation.parameters.length)) as Result;
  }

  /** Only creating a dead-letter log needs `manage`, and only the service knows whether it exists. */
  #withFailuresRight(operation: Operation, args: readonly unknown[]): readonly unknown[] {
    const name = this.#log === "" ? undefined : failuresIn(operation, args);
    if (name === undefined || this.#pipeline.allows({ resource: "log", right: "manage", name })) return args;
    const options: FailuresOptions = { ...optionsIn<object>(operation, args), failuresMustExist: true };
    return args.with(operation.parameters.length, options);
  }

  #time(operation: Operation, args: unknown[]): PhaseTimer | undefined {
    const options = optionsIn<object>(operation, args);
    let timer = timerOf(options);
    if (timer === undefined) {
      timer = this.#pipeline.timer;
      if (timer === undefined) return;
      args[operation.parameters.length] = withTimer({ ...options }, timer);
    }
    const isWrite = operation.scope === "steps" ? writes(args[0] as Step[]) : operation.effect !== "read";
    timer.onCall(isWrite);
    return timer;
  }
}

const itself = (backend: Backend): Backend => backend;
const kvOf = (backend: Backend): Kv => backend.kv;

export class GuardedService implements Service {
  readonly #pipeline: Pipeline;

  constructor(pipeline: Pipeline) {
    this.#pipeline = pipeline;
  }

  get kv(): PurgingKv {
    return new GuardedKv(new Guard(this.#pipeline, kvOf));
  }

  get admin(): AdminService {
    return guardedAdmin(this.#pipeline);
  }

  log(name: string): ServedLog {
    return new GuardedLog(this.#pipeline, parseLogName(name));
  }

  /** It decodes the steps itself, so that they are authorized before the services see them. */
  txn(stepsMax?: number): ResultOf<Service, "txn"> {
    const { limits } = this.#pipeline;
    return new InvokedTxn(this.#guard, { cbor: { encodeCbor, decodeCbor }, limits }, stepsMax);
  }

  logs(...args: ArgsOf<Service, "logs">): ResultOf<Service, "logs"> {
    return this.#guard.invoke(carillonOperations.logs, args);
  }

  append(...args: ArgsOf<Service, "append">): ResultOf<Service, "append"> {
    return this.#guard.invoke(carillonOperations.append, args);
  }

  multicast(...args: ArgsOf<Service, "multicast">): ResultOf<Service, "multicast"> {
    return this.#guard.invoke(carillonOperations.multicast, args);
  }

  deliveries(...args: ArgsOf<Service, "deliveries">): ResultOf<Service, "deliveries"> {
    return this.#guard.invoke(carillonOperations.deliveries, args);
  }

  commands(...args: ArgsOf<Service, "commands">): ResultOf<Service, "commands"> {
    return this.#pipeline.stream(toReadCommands, [], (backend) => backend.commands(...args));
  }

  linearizablePosition(...args: ArgsOf<Service, "linearizablePosition">): Promise<string | null> {
    return this.#pipeline.call(
      () => toReadRanges(args[0]),
      [],
      (backend) => backend.linearizablePosition(...args),
    );
  }

  usage(...args: ArgsOf<Service, "usage">): ResultOf<Service, "usage"> {
    return this.#guard.admit(tenantOperations.usage, args);
  }

  largest(...args: ArgsOf<Service, "largest">): ResultOf<Service, "largest"> {
    return this.#guard.admit(tenantOperations.largest, args);
  }

  queues(...args: ArgsOf<Service, "queues">): ResultOf<Service, "queues"> {
    return this.#guard.admit(tenantOperations.queues, args);
  }

  place(...args: ArgsOf<Service, "place">): ResultOf<Service, "place"> {
    return this.#guard.admit(tenantOperations.place, args);
  }

  erase(...args: ArgsOf<Service, "erase">): ResultOf<Service, "erase"> {
    return this.#guard.admit(tenantOperations.erase, args);
  }

  locate(...args: ArgsOf<Service, "locate">): ResultOf<Service, "locate"> {
    return this.#guard.admit(tenantOperations.locate, args);
  }

  erasure(...args: ArgsOf<Service, "erasure">): ResultOf<Service, "erasure"> {
    return this.#guard.admit(tenantOperations.erasure, args);
  }

  snapshot(...args: ArgsOf<Service, "snapshot">): ResultOf<Service, "snapshot"> {
    return this.#pipeline.call(
      () => toReadRanges([...args[0].ranges, ...args[0].optional]),
      [],
      (backend) => backend.snapshot(...args),
    );
  }

  backup(...args: ArgsOf<Service, "backup">): ResultOf<Service, "backup"> {
    return this.#pipeline.call(() => toSave(args[0]?.log), [], (backend) => backend.backup(...args));
  }

  status(...args: ArgsOf<Service, "status">): ResultOf<Service, "status"> {
    return this.#pipeline.call(() => toObserve, [], (backend) => backend.status(...args));
  }

  telemetry(): ResultOf<Service, "telemetry"> {
    return this.#pipeline.call(() => toObserve, [], (backend) => backend.telemetry());
  }

  get #guard(): Guard {
    return new Guard(this.#pipeline, itself);
  }
}

class GuardedKv extends InvokedKv {
  override getMany(keys: readonly Key[], options?: KvReadOptions): Promise<(Entry | null)[]> {
    return getMany(this, keys, options);
  }
}

class GuardedLog extends InvokedLog {
  readonly #pipeline: Pipeline;

  constructor(pipeline: Pipeline, name: string) {
    super(name, new Guard(pipeline, (backend) => backend.log(name), name));
    this.#pipeline = pipeline;
  }

  consumer(name: string): Consumer {
    const log = this.name;
    const guard = new Guard(this.#pipeline, (backend) => backend.log(log).consumer(name), log);
    return new InvokedConsumer(parseConsumer(name), guard);
  }
}

function guardedAdmin(pipeline: Pipeline): AdminService {
  type Name = Exclude<keyof AdminService, "followEvents">;
  const guard = (method: Name, intent: Intent) => (...args: unknown[]): Promise<never> =>
    pipeline.call(() => intent, args, ({ admin }, args) => callOn(admin, { method }, args));
  return {
    config: guard("config", toObserve),
    recoveryStatus: guard("recoveryStatus", toObserve),
    mayStop: guard("mayStop", toObserve),
    check: guard("check", toObserve),
    checkBackups: guard("checkBackups", toBackUp),
    links: guard("links", toObserve),
    balance: guard("balance", toObserve),
    unmet: guard("unmet", toObserve),
    events: guard("events", toObserve),
    followEvents: (options) => pipeline.stream(toObserve, [], ({ admin }) => admin.followEvents(options)),
    inviteNode: guard("inviteNode", toAdminister),
    removeNode: guard("removeNode", toAdminister),
    replaceNode: guard("replaceNode", toAdminister),
    drainNode: guard("drainNode", toAdminister),
    undrainNode: guard("undrainNode", toAdminister),
    addRegion: guard("addRegion", toAdminister),
    setRegion: guard("setRegion", toAdminister),
    removeRegion: guard("removeRegion", toAdminister),
    addGlobal: guard("addGlobal", toAdminister),
    removeGlobal: guard("removeGlobal", toAdminister),
    addGroup: guard("addGroup", toAdminister),
    addGroups: guard("addGroups", toAdminister),
    setGroup: guard("setGroup", toAdminister),
    removeGroup: guard("removeGroup", toAdminister),
    moveKeys: guard("moveKeys", toAdminister),
    cancelMoves: guard("cancelMoves", toAdminister),
    moveLogs: guard("moveLogs", toAdminister),
    cancelLogMoves: guard("cancelLogMoves", toAdminister),
    splitKeys: guard("splitKeys", toAdminister),
    mergeKeys: guard("mergeKeys", toAdminister),
    forceRecovery: guard("forceRecovery", toAdminister),
    finishRecovery: guard("finishRecovery", toAdminister),
    abandonRecovery: guard("abandonRecovery", toAdminister),
    finishUpgrade: guard("finishUpgrade", toAdminister),
    repair: guard("repair", toAdminister),
    announceRestore: guard("announceRestore", toAdminister),
    beginRestore: guard("beginRestore", toAdminister),
    finishRestore: guard("finishRestore", toAdminister),
    whoami: guard("whoami", toIdentify),
    credentials: guard("credentials", toInspectAccess),
    writes: guard("writes", toInspectAccess),
    usage: guard("usage", toInspectAccess),
    audit: guard("audit", toInspectAccess),
    quotas: guard("quotas", toInspectAccess),
    setQuota: guard("setQuota", toAdminister),
    deleteQuota: guard("deleteQuota", toAdminister),
    createToken: guard("createToken", toAdminister),
    importCredentials: guard("importCredentials", toAdminister),
    revokeCredential: guard("revokeCredential", toRevoke),
  };
}
