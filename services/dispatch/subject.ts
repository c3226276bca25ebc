/** The objects whose methods are called, and their implementations on this node. Those never pass a call on. */
import type { Context } from "../call/context.ts";
import { partitionsOf } from "../call/partitions.ts";
import { Logs } from "../log/logs.ts";
import { multicast } from "../multicast/multicast.ts";
import type { CarillonCalls } from "../operations/carillon.ts";
import type { Operation } from "../operations/operation.ts";
import { OneConsumer } from "../queue/queue.ts";
import { Transaction } from "./txn/txn.ts";
import { IncrementingKv } from "./txn/increment.ts";
import { appendToLogs } from "./logs/append.ts";
import { listLogs } from "./logs/describe.ts";
import { CatalogedLog } from "./logs/log.ts";

/** The store, one log or one of its consumers. `logs` stands for the calls of `Carillon` itself, such as the list of logs. */
export type Subject = "kv" | "logs" | { readonly log: string; readonly consumer?: string };

export interface Call {
  readonly subject: Subject;
  readonly operation: Operation;
  readonly args: readonly unknown[];
}

export function localObject(context: Context, subject: Subject): object {
  if (subject === "kv") return new IncrementingKv(context, partitionsOf(context.orderer.topology));
  const logs = new Logs(context);
  if (subject !== "logs") {
    const { log, consumer } = subject;
    return consumer === undefined ? new CatalogedLog(logs, log) : new OneConsumer(logs, log, consumer);
  }
  return {
    logs: (options) => listLogs(context, options),
    append: (names, values, options) => appendToLogs(context, names, values, options),
    multicast: (groups, value, options) => multicast(context, groups, value, options),
    commit: (steps, options) =>
      new Transaction(context, partitionsOf(context.orderer.topology)).run(steps, options),
  } satisfies Omit<CarillonCalls, "deliveries">;
}

/** Completes "Cannot …". */
export function describe({ subject, operation: { scope, effect }, args }: Call): string {
  const verb = effect === "read" ? "read" : "write";
  switch (scope) {
    case "catalog":
      return "list logs";
    case "logs":
      return `append to logs ${(args[0] as string[]).join(", ")}`;
    case "groups":
      return `multicast to ${(args[0] as string[]).join(", ")}`;
    case "steps":
      return "commit a transaction";
    default:
      return typeof subject === "string" ? `${verb} this key` : `${verb} log "${subject.log}"`;
  }
}
