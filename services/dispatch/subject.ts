/** The objects whose methods are called, and their implementations on this node. Those never pass a call on. */
import type { Context } from "../call/context.ts";
import { type Partitions, partitionsOf } from "../call/partitions.ts";
import { KvStore } from "../kv/kv.ts";
import { OneLog } from "../log.ts";
import { Logs } from "../log/logs.ts";
import { multicast } from "../multicast/multicast.ts";
import type { CarillonCalls } from "../operations/carillon.ts";
import type { Operation } from "../operations/operation.ts";
import { OneConsumer } from "../queue/queue.ts";
import { Transaction } from "../txn/txn.ts";

/** The store, one log or one of its consumers. `logs` stands for the calls of `Carillon` itself, such as the list of logs. */
export type Subject = "kv" | "logs" | { readonly log: string; readonly consumer?: string };

export interface Call {
  readonly subject: Subject;
  readonly operation: Operation;
  readonly args: readonly unknown[];
}

export function localObject(context: Context, subject: Subject): object {
  if (subject === "kv") return localKv(context, partitionsOf(context.orderer.topology));
  const logs = new Logs(context);
  if (subject !== "logs") {
    const { log, consumer } = subject;
    return consumer === undefined ? new OneLog(logs, log) : new OneConsumer(logs, log, consumer);
  }
  return {
    logs: (options) => logs.all(options),
    append: (names, values, options) => logs.append(names, values, options),
    multicast: (groups, value, options) => multicast(context, groups, value, options),
    commit: (steps, options) =>
      new Transaction(context, partitionsOf(context.orderer.topology)).run(steps, options),
  } satisfies Omit<CarillonCalls, "deliveries">;
}

export function localKv(context: Context, partitions: Partitions): KvStore {
  return new KvStore(context, partitions, (what) => new Transaction(context, partitions, what));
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
