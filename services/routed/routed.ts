/** The store, logs and consumers that callers get: they work whether or not this node has the data. */
import { CarillonError } from "../../core/errors.ts";
import type {
  Consumer,
  IdempotentOptions,
  LogDeleted,
  LogInfo,
  LogRecord,
  LogsOptions,
  TailOptions,
} from "../api.ts";
import type { Context } from "../call/context.ts";
import { KvStore } from "../kv/kv.ts";
import { OneLog } from "../log.ts";
import { find, withoutConsistency } from "../log/find.ts";
import type { Logs } from "../log/logs.ts";
import { OneConsumer } from "../queue/queue.ts";
import { consumerRoutes, kvRoutes, logRoutes, type Route, routed, type Subject } from "./methods.ts";
import { routedTail } from "./tail.ts";

type Methods = Record<string, (this: object, ...args: unknown[]) => Promise<unknown>>;

/** Overrides the inherited methods that have a route, unless the class does so itself. */
function addRoutes<T extends object>(
  prototype: T,
  routes: Readonly<Record<string, Route | null>>,
  contextOf: (self: T) => Context,
  subjectOf: (self: T) => Subject,
): void {
  const inherited = Object.getPrototypeOf(prototype) as Methods;
  for (const [method, route] of Object.entries(routes)) {
    if (route === null || Object.hasOwn(prototype, method)) continue;
    (prototype as Methods)[method] = function (...args): Promise<unknown> {
      const context = contextOf(this as T);
      if (!context.peers.isNeeded) return inherited[method]!.apply(this, args);
      const call = { subject: subjectOf(this as T), method, route, args };
      return routed(context, call, () => inherited[method]!.apply(this, args));
    };
  }
}

export class RoutedKv extends KvStore {
  readonly #context: Context;

  constructor(...args: ConstructorParameters<typeof KvStore>) {
    super(...args);
    this.#context = args[0];
  }

  static {
    addRoutes(this.prototype, kvRoutes, (kv) => kv.#context, () => "kv");
  }
}

export class RoutedLog extends OneLog {
  readonly #logs: Logs;

  constructor(logs: Logs, name: string) {
    super(logs, name);
    this.#logs = logs;
  }

  static {
    addRoutes(this.prototype, logRoutes, (log) => log.#logs.context, ({ name }) => ({ log: name }));
  }

  override consumer(name: string): Consumer {
    return new RoutedConsumer(this.#logs, this.name, name);
  }

  override tail(options?: TailOptions): AsyncIterable<LogRecord> {
    const { context } = this.#logs;
    return context.peers.isNeeded ? routedTail(context, this, options ?? {}) : super.tail(options);
  }

  /** The group is checked first, because a deletion records its idempotency key before it needs the log's replica. */
  override delete(options?: IdempotentOptions): Promise<LogDeleted> {
    const { context } = this.#logs;
    if (!context.peers.isNeeded) return super.delete(options);
    const call = { subject: { log: this.name }, method: "delete", route: logRoutes.delete!, args: [options] };
    return routed(context, call, async () => {
      const log = await find(context, this.name, withoutConsistency(options)).catch(unlessNotFound);
      if (log !== undefined) context.replicas.log(log.home);
      return await super.delete(options);
    });
  }
}

class RoutedConsumer extends OneConsumer {
  readonly #context: Context;
  readonly #log: string;

  constructor(logs: Logs, log: string, name: string) {
    super(logs, log, name);
    this.#context = logs.context;
    this.#log = log;
  }

  static {
    addRoutes(
      this.prototype,
      consumerRoutes,
      (one) => one.#context,
      (one) => ({ log: one.#log, consumer: one.name }),
    );
  }
}

/** Until the catalog has moved to the configuration group, only replicas of the first group can list logs. */
export function routedLogs(logs: Logs, options: LogsOptions | undefined): Promise<LogInfo[]> {
  if (!logs.context.peers.isNeeded) return logs.all(options);
  const call = {
    subject: "logs",
    method: "all",
    route: { options: 0, effect: "read" },
    args: [options],
  } as const;
  return routed(logs.context, call, () => logs.all(options));
}

function unlessNotFound(error: unknown): undefined {
  if (!(error instanceof CarillonError) || error.code !== "not-found") throw error;
}
