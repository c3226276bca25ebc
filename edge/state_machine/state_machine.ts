/**
 * Replicated state machines, built only on logs and transactions (docs/design/state-machines.md). This file is the
 * entry point, and validates the arguments.
 */
import { CarillonError } from "../../core/errors.ts";
import { checkDuration } from "../../services/call/arguments/duration.ts";
import { parseIdempotencyKey } from "../../services/call/idempotency/idempotency.ts";
import { type Platform, randomId } from "../util/timer.ts";
import { checkOptions } from "../util/check_options.ts";
import { warnOnce } from "../util/warnings.ts";
import type * as api from "./api.ts";
import { Call } from "./call.ts";
import { buildName } from "./evidence.ts";
import { toLimitedJson } from "./json.ts";
import { isNatural } from "./notes.ts";
import { Receiver } from "./receiver.ts";
import {
  commandRecord,
  digestOf,
  isPartitionName,
  logsOf,
  partitionLengthMax,
  type PartitionLogs,
} from "./records.ts";
import { startReplica } from "./replica.ts";
import { Sender } from "./sender.ts";

const defaultTimeoutMs = 10_000;
const timeoutMsMax = 600_000;
const abandonAfterMs = 1_000;
const commandOptions = { signal: true, timeoutMs: true, idempotencyKey: true } as const;
const serveOptions = { signal: true, snapshotEvery: true, onError: true } as const;
const withoutVersion =
  "a state machine has no `rulesVersion`, so changed code would replay old commands under new rules. " +
  "Add `rulesVersion: 1, earlierVersions: [0], readableFrom: 0` before you change it; see docs/building/state-machines.md";
/**
 * The machines that were passed to `serve`. Serving one again would apply commands to a state that already has them, or
 * mix the states of two partitions.
 */
const served = new WeakSet<object>();

interface Partition {
  readonly logs: PartitionLogs;
  readonly receiver: Receiver;
}

export class LoggedStateMachine<Command, Result> implements api.StateMachine<Command, Result> {
  readonly #carillon: api.Logs;
  readonly #platform: Platform;
  readonly #partitions = new Map<string, Partition>();
  readonly #sender: Sender;
  /** A random prefix, which a counter extends to the id of each call that has no idempotency key. */
  readonly #caller: string;
  #calls = 0;

  constructor(carillon: api.Logs, options: api.StateMachineOptions, platform: Platform) {
    if (typeof carillon?.log !== "function") {
      refuse("create a state machine: pass the result of `await open(…)` first");
    }
    const names = options?.partitions;
    if (!Array.isArray(names) || names.length === 0) {
      refuse('create a state machine: name its partitions, such as { partitions: ["fra/bank"] }');
    }
    checkOptions("stateMachine", options, { partitions: true });
    for (const name of names) {
      if (!isPartitionName(name)) {
        refuse(
          `use ${
            JSON.stringify(name)
          } as the name of a partition: it takes 1 to ${partitionLengthMax} letters, digits, ` +
            '"_", "." or "-", with single slashes between them',
        );
      }
      const logs = logsOf(carillon, name);
      this.#partitions.set(name, { logs, receiver: new Receiver(name, logs, platform.clock) });
    }
    this.#carillon = carillon;
    this.#platform = platform;
    this.#caller = digestOf(randomId(platform));
    this.#sender = new Sender(
      carillon,
      platform,
      (name) => this.#partition(name).logs.commands,
      (call, name, offset, position) => this.#partition(name).receiver.await(call, offset, position),
    );
  }

  async serve<Item>(
    partition: string,
    machine: api.Machine<Command, Result, Item>,
    options: api.ServeOptions = {},
  ): Promise<api.Replica> {
    const { logs } = this.#partition(partition);
    checkOptions("serve", options, serveOptions);
    const { snapshotEvery, signal, onError = ({ message }) => warnOnce(message) } = options;
    const what = `serve "${partition}"`;
    checkMachine(machine as api.Machine, what);
    if (snapshotEvery !== undefined && !(Number.isInteger(snapshotEvery) && snapshotEvery > 0)) {
      refuse(`${what}: snapshotEvery must be a number of commands, at least 1`);
    }
    const version = machine.rulesVersion ?? 0;
    if (version === 0) warnOnce(withoutVersion);
    const context = {
      carillon: this.#carillon,
      partition,
      version,
      earlierVersions: [...machine.earlierVersions ?? []],
      build: buildName(machine.build),
      logs,
      platform: this.#platform,
      report: onError,
    };
    served.add(machine);
    const starting = startReplica(context, machine as api.Machine, { snapshotEvery, signal });
    starting.catch(() => served.delete(machine));
    return await (signal === undefined ? starting : unlessAbandoned(starting, signal, this.#platform, what));
  }

  call(partition: string, command: Command, options?: api.CommandOptions): Promise<Result>;
  call<const Name extends string>(
    partitions: readonly Name[],
    command: Command,
    options?: api.CommandOptions,
  ): Promise<Record<Name, Result>>;
  async call(
    to: string | readonly string[],
    command: Command,
    options?: api.CommandOptions,
  ): Promise<unknown> {
    let json: string | undefined;
    const jsonOf = (): string => json ??= commandJson(command, "send this command");
    if (!Array.isArray(to)) return (await this.#call([to as string], jsonOf, options))[0];
    // A transfer within one partition names it twice.
    const partitions = [...new Set<string>(to)];
    return byPartition(partitions, await this.#call(partitions, jsonOf, options));
  }

  async callEach<Name extends string>(
    commands: Readonly<Record<Name, Command>>,
    options?: api.CommandOptions,
  ): Promise<Record<Name, Result>> {
    const partitions = Object.keys(commands ?? {});
    const jsonOf = (name: string) => commandJson(commands[name as Name], `send the command for "${name}"`);
    return byPartition(partitions, await this.#call(partitions, jsonOf, options)) as Record<Name, Result>;
  }

  /** Sorts `partitions` in place, so that a retry is the same request even if it names them in another order. */
  #call(
    partitions: string[],
    jsonOf: (partition: string) => string,
    options: api.CommandOptions | undefined,
  ): Promise<unknown[]> {
    if (partitions.length === 0) refuse("call a state machine: no partition is named");
    for (const name of partitions.sort()) this.#partition(name);
    checkOptions("call", options, commandOptions);
    const { signal, idempotencyKey, timeoutMs: given = defaultTimeoutMs } = options ?? {};
    const timeoutMs = checkDuration(given, "timeoutMs", { minMs: 1, maxMs: timeoutMsMax });
    const commands = partitions.map(jsonOf);
    const id = idempotencyKey === undefined
      ? `${this.#caller}.${(this.#calls++).toString(36)}`
      : digestOf(parseIdempotencyKey(idempotencyKey), ...commands);
    const call = new Call(this.#platform.clock, { id, partitions, idempotencyKey, timeoutMs, signal });
    this.#sender.send(call, (id) => commands.map((command) => commandRecord(id, partitions, command)));
    return call.results;
  }

  #partition(name: string): Partition {
    const partition = this.#partitions.get(name);
    if (partition !== undefined) return partition;
    const known = [...this.#partitions.keys()];
    const listed = `${known.slice(0, 10).join(", ")}${known.length > 10 ? ", …" : ""}`;
    if (typeof name !== "string") {
      refuse(
        `use a value of type ${typeof name} as a partition: the first argument names it, and this state machine has ${listed}`,
      );
    }
    return refuse(`use partition ${JSON.stringify(name)}: this state machine has ${listed}`);
  }
}

/**
 * Rejects shortly after `signal` aborts, in case a method of the machine hangs. Until then it waits for the aborted
 * start to end normally, which guarantees that the machine is no longer in use.
 */
function unlessAbandoned(
  starting: Promise<api.Replica>,
  signal: AbortSignal,
  { clock }: Platform,
  what: string,
): Promise<api.Replica> {
  return new Promise((resolve, reject) => {
    let cancel = (): void => {};
    const onAbort = (): void => {
      cancel = clock.after(abandonAfterMs, () => {
        starting.then(({ done }) => done).catch(() => {});
        reject(
          new CarillonError(
            "cancelled",
            `Cannot ${what}: it was cancelled, and a method of the machine may still be running`,
          ),
        );
      });
    };
    signal.addEventListener("abort", onAbort);
    starting.then(resolve, reject).finally(() => {
      cancel();
      signal.removeEventListener("abort", onAbort);
    });
  });
}

function checkMachine(machine: api.Machine, what: string): void {
  const missing = (["apply", "snapshot", "restore"] as const).find((name) =>
    typeof machine?.[name] !== "function"
  );
  if (missing !== undefined) {
    if (typeof machine === "function") {
      refuse(`${what}: the machine is a class or function; pass the object that it creates`);
    }
    if (machine instanceof Promise) refuse(`${what}: the machine is a promise; await it`);
    refuse(`${what}: the machine has no function \`${missing}\``);
  }
  const { rulesVersion = 0, earlierVersions = [], readableFrom = 0 } = machine;
  if (!isNatural(rulesVersion) || machine.rulesVersion === 0) {
    refuse(`${what}: \`rulesVersion\` must be a positive integer`);
  }
  if (!isNatural(readableFrom) || readableFrom > rulesVersion) {
    refuse(`${what}: \`readableFrom\` must be an integer from 0 to the machine's \`rulesVersion\``);
  }
  if (
    !Array.isArray(earlierVersions) ||
    !earlierVersions.every((one) => isNatural(one) && one < rulesVersion)
  ) {
    refuse(
      `${what}: \`earlierVersions\` must list integers from 0 that are below the machine's \`rulesVersion\``,
    );
  }
  if ("cursor" in machine !== (typeof machine.commit === "function")) {
    refuse(
      `${what}: a durable machine needs both \`commit\` and \`cursor\`, which is null at the first start`,
    );
  }
  const cursor: unknown = machine.cursor ?? "";
  if (typeof cursor !== "string") {
    const kind = cursor instanceof Promise ? "a promise" : `of type ${typeof cursor}`;
    refuse(
      `${what}: the machine's \`cursor\` is ${kind}, and must be the string that \`commit\` was given, or null`,
    );
  }
  if (served.has(machine)) {
    refuse(
      `${what}: this machine has been served before, and each replica needs its own state; create a new one`,
    );
  }
}

/** Refuses `undefined`, which would be stored permanently, and most likely make `apply` throw at every replica. */
function commandJson(command: unknown, what: string): string {
  return toLimitedJson(command, what) ?? refuse(`${what}: it is undefined; pass a JSON value, such as null`);
}

function byPartition(partitions: readonly string[], results: readonly unknown[]): Record<string, unknown> {
  return Object.fromEntries(partitions.map((name, index) => [name, results[index]]));
}

function refuse(what: string): never {
  throw new CarillonError("bad-request", `Cannot ${what}`);
}
