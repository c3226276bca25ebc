/** Builds a caller's `Service` from the tables in `rules.ts`. Its objects hold no reference that an adapter could reach. */
import type {
  CallOptions,
  Consumer,
  Entry,
  IdempotentOptions,
  Key,
  Kv,
  KvReadOptions,
  Log,
  TxnResult,
} from "../../services/api.ts";
import { getMany } from "../../services/kv/get_many.ts";
import { parseConsumer, parseLogName } from "../../services/log/names.ts";
import { type Step, Steps } from "../../services/txn/steps.ts";
import type { AdminService } from "../admin/api.ts";
import { decodeCbor, encodeCbor } from "../codec/cbor.ts";
import { type Intent, toCommit } from "./intents.ts";
import type { Pipeline } from "./pipeline.ts";
import {
  adminRules,
  consumerRules,
  kvRules,
  logRules,
  type Rules,
  serviceRules,
  waitOptionsAt,
} from "./rules.ts";
import type { Backend, Service, ServiceCalls, ServiceTxn } from "./service.ts";

type Methods = Record<string, (...args: unknown[]) => unknown>;
type AnyRule = (...args: unknown[]) => Intent;

/** `select` finds the unguarded counterpart in a backend. */
type GuardedClass<T, Subject> = new (
  pipeline: Pipeline,
  select: (backend: Backend) => T,
  subject: Subject,
) => T;

/** A class with one method for each rule. They are on its prototype, so an instance for each request is cheap. */
function guarded<T, Subject extends unknown[]>(rules: Rules<T, Subject>): GuardedClass<T, Readonly<Subject>> {
  return class Guarded {
    readonly #pipeline: Pipeline;
    readonly #select: (backend: Backend) => Methods;
    readonly #subject: Subject;

    constructor(pipeline: Pipeline, select: (backend: Backend) => Methods, subject: Subject) {
      this.#pipeline = pipeline;
      this.#select = select;
      this.#subject = subject;
    }

    static {
      for (
        const [name, rule] of Object.entries(
          rules as unknown as Record<string, AnyRule | { stream: AnyRule }>,
        )
      ) {
        const optionsAt = waitOptionsAt(name);
        (this.prototype as unknown as Methods)[name] = function (this: Guarded, ...args): unknown {
          const cleared = this.#pipeline.cleared;
          if (cleared !== null) return this.#select(cleared)[name]!(...args);
          const run = (backend: Backend, args: readonly unknown[]): never =>
            this.#select(backend)[name]!(...args) as never;
          return "stream" in rule
            ? this.#pipeline.stream(rule.stream(...this.#subject, ...args), args, run)
            : this.#pipeline.call(() => rule(...this.#subject, ...args), args, run, optionsAt);
        };
      }
    }
  } as unknown as GuardedClass<T, Readonly<Subject>>;
}

const none = [] as const;
const itself = (backend: Backend): ServiceCalls => backend;
const kvOf = (backend: Backend): Kv => backend.kv;
const adminOf = (backend: Backend): AdminService => backend.admin;

const GuardedKvCalls = guarded<Omit<Kv, "getMany">, []>(kvRules);
const GuardedAdmin = guarded<AdminService, []>(adminRules);
const GuardedCalls = guarded<ServiceCalls, []>(serviceRules);
const GuardedLogCalls = guarded<Omit<Log, "name" | "consumer">, [string]>(logRules);
const GuardedConsumerCalls = guarded<Omit<Consumer, "name">, [string]>(consumerRules);

export function guardedService(pipeline: Pipeline): Service {
  return new GuardedService(pipeline);
}

class GuardedService extends GuardedCalls implements Service {
  readonly #pipeline: Pipeline;

  constructor(pipeline: Pipeline) {
    super(pipeline, itself, none);
    this.#pipeline = pipeline;
  }

  get kv(): Kv {
    return new GuardedKv(this.#pipeline, kvOf, none);
  }

  get admin(): AdminService {
    return new GuardedAdmin(this.#pipeline, adminOf, none);
  }

  log(name: string): Log {
    return new GuardedLog(this.#pipeline, parseLogName(name));
  }

  txn(stepsMax?: number): ServiceTxn {
    return new GuardedTxn(this.#pipeline, stepsMax);
  }
}

class GuardedKv extends GuardedKvCalls implements Kv {
  getMany(keys: readonly Key[], options?: KvReadOptions): Promise<(Entry | null)[]> {
    return getMany(this, keys, options);
  }
}

class GuardedLog extends GuardedLogCalls implements Log {
  readonly name: string;
  readonly #consumer: (name: string) => Consumer;

  constructor(pipeline: Pipeline, log: string) {
    super(pipeline, (backend) => backend.log(log), [log]);
    this.name = log;
    this.#consumer = (name) =>
      Object.assign(new GuardedConsumerCalls(pipeline, (backend) => backend.log(log).consumer(name), [log]), {
        name,
      });
  }

  consumer(name: string): Consumer {
    return this.#consumer(parseConsumer(name));
  }
}

/** Decodes the steps itself, so that they are authorized and routed before any backend sees them. */
class GuardedTxn extends Steps implements ServiceTxn {
  readonly #pipeline: Pipeline;

  constructor(pipeline: Pipeline, stepsMax: number | undefined) {
    super({ cbor: { encodeCbor, decodeCbor }, limits: pipeline.limits }, stepsMax);
    this.#pipeline = pipeline;
  }

  intent(options?: CallOptions): Intent {
    return toCommit(this.steps, options);
  }

  protected run(steps: readonly Step[], options?: IdempotentOptions): Promise<TxnResult> {
    const run = (backend: Backend, [options]: readonly unknown[]): Promise<TxnResult> =>
      Steps.runIn(backend.txn(), steps, options as IdempotentOptions | undefined);
    const { cleared } = this.#pipeline;
    return cleared === null
      ? this.#pipeline.call(() => toCommit(steps, options), [options], run)
      : run(cleared, [options]);
  }
}
