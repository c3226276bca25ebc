/** Runs a call at a replica of its groups. That node does not pass it on, because nodes may disagree about the topology. */
import type { GroupId } from "../../core/ids.ts";
import { errorFrom } from "../../core/reasons.ts";
import type { CallOptions, IdempotentOptions, JobOptions, Value, WriteOptions } from "../api.ts";
import type { Context } from "../call/context.ts";
import { tracked } from "../call/effects.ts";
import { gateOf } from "../call/gate.ts";
import { parseGroups } from "../call/group_names.ts";
import { partitionsOf } from "../call/partitions.ts";
import { type PeerCall, peerCall } from "../call/peers/operations.ts";
import { trailOf } from "../call/peers/trail.ts";
import { parseValue } from "../call/arguments/values.ts";
import { requiredVersion } from "../kv/condition.ts";
import { Logs } from "../log/logs.ts";
import { isMessage } from "../machines/txn/kinds.ts";
import type { Content } from "../memory/content.ts";
import { sendMessage } from "../multicast/multicast.ts";
import { carillonOperations } from "../operations/carillon.ts";
import { kvOperations } from "../operations/kv.ts";
import { consumerOperations, logOperations } from "../operations/log.ts";
import { type Operation, optionsIn, runOn } from "../operations/operation.ts";
import { parseJobOptions } from "../queue/times.ts";
import { reads, type Step, writes } from "../txn/steps.ts";
import { Transaction } from "./txn/txn.ts";
import { checkRanges } from "./txn/unclear_ranges.ts";
import { type Call, describe, localObject, type Subject } from "./subject.ts";
import { appendToLogs } from "./logs/append.ts";

type Options = WriteOptions & { readonly waitMs?: number };

export function forward(context: Context, call: Call, groups: readonly GroupId[]): Promise<unknown> {
  const { subject, operation } = call;
  const options = optionsIn<Options>(operation, call.args) ?? undefined;
  const args = portableArguments(context, call);
  const what = (): string => describe(call);
  // The replicas would refuse it too, but may be in another region for now.
  if (context.restoreGate.isActive) context.restoreGate.check(groups, what);
  const isRead = operation.effect === "read" || operation.scope === "steps" && !writes(args[0] as Step[]);
  const isRepeatable = operation.effect === "repeatable" || options?.idempotencyKey !== undefined;
  const effect = isRead ? "read" : isRepeatable ? "repeatable" : "write";
  const waitMs = "waitMs" in operation.options ? options?.waitMs : undefined;
  const send = <Args>(to: PeerCall<Args, unknown>, args: Args): Promise<unknown> =>
    context.peers.call(to, groups, args, {
      what,
      options,
      effect,
      waitMs,
      avoidsLag: true,
      isRenewal: operation.isRenewal,
      isSmall: !returnsPage(call),
      trail: trailOf(options),
    });
  const passed = { idempotencyKey: options?.idempotencyKey, strict: options?.strict } as IdempotentOptions;
  switch (operation.scope) {
    case "logs":
      return send(appendCall, {
        args: { names: args[0] as string[], records: args[1] as Content[] },
        passed,
      });
    case "groups": {
      const names = args[0] as string[];
      const ids = parseGroups(context, names).map(({ id }) => id);
      return send(multicastCall, { args: { names, groups: ids, content: args[1] as Content }, passed });
    }
    case "steps": {
      const steps = args[0] as Step[];
      const run = (): Promise<unknown> => send(txnCall, { args: { steps, action: what() }, passed });
      // A replica of 0.5.0 does not check the ranges, and knows no messages in transactions.
      const checked = (): Promise<unknown> => checkRanges(context, steps, options)?.then(run) ?? run();
      const upgrading = steps.some(isMessage) ? context.upgraded.check(what, options) : undefined;
      return upgrading?.then(checked) ?? checked();
    }
    default: {
      const method = operation.scope === "catalog" ? listMethod : operation.method;
      const plain: JobOptions = portableOptions(operation, options);
      // A date cannot be sent.
      if ("dueAt" in operation.options && (plain.dueAt !== undefined || plain.id !== undefined)) {
        Object.assign(plain, parseJobOptions(plain));
      }
      return send(methodCall, { subject, method, args: [...args, plain] });
    }
  }
}

function returnsPage({ operation: { scope, options }, args }: Call): boolean {
  // The calls that can wait for records are those that return them.
  return scope === "steps"
    ? reads(args[0] as Step[])
    : scope === "catalog" || "waitMs" in options || "cursor" in options && scope === "log";
}

/** The arguments before the options, as plain data. */
function portableArguments(context: Context, { operation, args }: Call): unknown[] {
  return operation.parameters.map((parameter, at) =>
    parameter === "value"
      ? parseValue(args[at] as Value, context.cbor, context.limits)
      : parameter === "values"
      ? new Logs(context).parseBatch(args[at] as Value[])
      : args[at]
  );
}

function portableOptions(operation: Operation, options: Options | undefined): object {
  const given = (options ?? {}) as Readonly<Record<string, unknown>>;
  const plain: Record<string, unknown> = {};
  // A rest pattern and a spread would take a twentieth of this node's time for a put. The peer call has the timeout.
  for (const name of Object.keys(given)) {
    if (name !== "signal" && name !== "ifEntry" && name !== "timeoutMs") plain[name] = given[name];
  }
  // Fields that are undefined are not sent, so `ifEntry: undefined` has to be refused here.
  if ("ifEntry" in operation.options) plain["ifVersion"] = requiredVersion(options);
  return plain;
}

/** What peers call `Carillon.logs`. */
const listMethod = "all";

/** The options are the last argument. */
const methodCall = peerCall(
  "method",
  (context, { subject, method, args }: { subject: Subject; method: string; args: unknown[] }, options) => {
    const operation = operationNamed(subject, method);
    return gateOf(context).pass(() => describe({ subject, operation, args }), options, (options) => {
      // The arguments have been decoded or built for this call alone.
      Object.assign(args.at(-1)!, options);
      return runOn(localObject(context, subject), operation, args) as Promise<unknown>;
    });
  },
);

/** Only an operation on one key or one log, or the list of logs. */
function operationNamed(subject: Subject, method: string): Operation {
  const operations: Readonly<Record<string, Operation>> = subject === "kv"
    ? kvOperations
    : subject === "logs"
    ? { [listMethod]: carillonOperations.logs }
    : subject.consumer === undefined
    ? logOperations
    : consumerOperations;
  const operation = Object.hasOwn(operations, method) ? operations[method] : undefined;
  if (typeof operation?.scope === "string" && !operation.isStream) return operation;
  const text = "the node that has the data does not support it";
  const remark = "; nothing was written, so upgrade all nodes";
  throw errorFrom("joining", { action: `run the method ${JSON.stringify(method)}`, text, remark }, {
    retryable: true,
  });
}

const appendCall = writeCall(
  "append",
  (context, { names, records }: { names: readonly string[]; records: readonly Content[] }, options) =>
    appendToLogs(context, names, records, options),
);

const multicastCall = writeCall("multicast", sendMessage);

const txnCall = writeCall(
  "txn",
  (context, { steps, action }: { steps: readonly Step[]; action: string }, options) =>
    new Transaction(context, partitionsOf(context.orderer.topology), () => action).run(steps, options),
);

/** `passed`: the options besides the timeout and the signal, which every peer call has. */
function writeCall<Args>(
  name: string,
  run: (context: Context, args: Args, options: CallOptions) => Promise<unknown>,
): PeerCall<{ readonly args: Args; readonly passed: IdempotentOptions }, unknown> {
  return peerCall(
    name,
    (context, { args, passed }, options) =>
      gateOf(context).pass(
        () => `run a forwarded ${name}`,
        options,
        (options) => tracked({ ...options, ...passed }, (all) => run(context, args, all)),
      ),
  );
}
