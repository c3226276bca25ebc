/** The interface of replicated state machines. Commands, results and exchanged values are JSON values. */
import type { Carillon } from "../../services/api.ts";

/** The methods that a state machine uses from the handle that `open` returns. */
export type Logs = Pick<Carillon, "log" | "txn">;

export interface StateMachineOptions {
  /**
   * The names of the partitions. Each has four logs under `NAME/`, which are placed like keys: `fra/bank` is stored in the
   * region that owns `fra/`.
   */
  readonly partitions: readonly string[];
}

/** A service whose state is split into partitions. Each partition has any number of replicas, in any processes. */
export interface StateMachine<Command = unknown, Result = unknown> {
  /**
   * Starts a replica of a partition, and creates the partition's logs if they are missing and were not erased. Resolves
   * once the state is loaded, or the replica has become a standby for a higher version. The replica then catches up, and
   * applies commands until it is stopped. Each replica needs a new `machine`.
   */
  serve<Item = unknown>(
    partition: string,
    machine: Machine<Command, Result, Item>,
    options?: ServeOptions,
  ): Promise<Replica>;
  /**
   * Applies a command once at every replica of a partition, and resolves to its result. Calls are linearizable, also across
   * partitions. If it throws with the outcome `applied`, the command is stored and every replica will apply it.
   */
  call(partition: string, command: Command, options?: CommandOptions): Promise<Result>;
  /** Applies a command in all of these partitions or in none, and resolves to each one's result. */
  call<const Name extends string>(
    partitions: readonly Name[],
    command: Command,
    options?: CommandOptions,
  ): Promise<Record<Name, Result>>;
  /**
   * Like `call`, with a separate command for each partition. A region stores only the commands of its own partitions.
   */
  callEach<Name extends string>(
    commands: Readonly<Record<Name, Command>>,
    options?: CommandOptions,
  ): Promise<Record<Name, Result>>;
}

export interface CommandOptions {
  /** Cancels the call. The error's `outcome` says whether the command may be applied. */
  readonly signal?: AbortSignal;
  /** The call throws `timeout` after this long. Default 10 000. */
  readonly timeoutMs?: number;
  /**
   * Makes the call safe to repeat, from any process with the same credential: the command is applied once, and each call gets
   * its result. Use a new key for each command.
   */
  readonly idempotencyKey?: string;
}

/** The state of one replica. Its methods are never called concurrently, except as `Capture` allows. */
export interface Machine<Command = unknown, Result = unknown, Item = unknown> {
  /**
   * The version of the code, a positive integer. Raise it whenever `apply` or the snapshot's items change. A completed
   * command is always replayed under the version that completed it. Without this field, the version is 0, and changed
   * code replays old commands with its new logic.
   */
  readonly rulesVersion?: number | undefined;
  /** Lower versions that `apply` still implements, selected by `context.version`. 0 is code without a version. */
  readonly earlierVersions?: readonly number[] | undefined;
  /**
   * The lowest version that understands this machine's items, and so may take over in a rollback. Default: this version,
   * so that a rollback needs an operator's decision once this version has taken a snapshot.
   */
  readonly readableFrom?: number | undefined;
  /**
   * Names the program's build, such as a commit. Up to 64 characters are recorded with each result. A replica warns if
   * it cannot verify its replay of commands that another build has completed under the same version.
   */
  readonly build?: string | undefined;
  /**
   * Changes the state, and returns the caller's result. It must be deterministic: no clock, randomness or outside data.
   * Return a refusal as a result. If it throws, the replica stops, and the command is applied again at its next start.
   */
  apply(command: Command, context: CommandContext): Result | Promise<Result>;
  /**
   * Called once after each `apply`. Returns a digest of what that command has changed, or undefined if that is unknown.
   * A replica stops if a replayed command's digest differs from the recorded one. A digest has at most 32 characters of
   * `A-Za-z0-9_-`. Its first character names the algorithm, and only digests of the same algorithm are compared.
   */
  digestEffects?(): string | undefined;
  /**
   * Serializes the whole state as items, each a JSON value or a `Uint8Array`. The items are streamed, and commands wait
   * meanwhile. With a `rulesVersion`, equal states must give equal items, in any order.
   */
  snapshot(capture: Capture): Items<Item> | Promise<Items<Item>>;
  /**
   * Replaces the whole state with the items of a snapshot. `version` is the version of the code that wrote the
   * snapshot. The method may be called again at any time, even after it or `apply` has failed.
   */
  restore(items: AsyncIterable<Item>, version?: number): void | Promise<void>;
  /** For a durable store: the cursor of its last `commit`, from which the replica resumes. Null at the first start. */
  readonly cursor?: string | null | undefined;
  /**
   * For a durable store: atomically saves the cursor, and all that `apply` and `restore` have changed since the last call.
   * Nothing else may save those changes. It is called about once a second while the state changes.
   */
  commit?(cursor: string): void | Promise<void>;
  /**
   * For a durable store: saves a copy of the last committed state, and returns the copy's location. It is called before
   * `restore` replaces a state that may have diverged. If it throws, nothing is restored.
   */
  saveStoreCopy?(): string | undefined | Promise<string | undefined>;
}

export type Items<Item> = Iterable<Item> | AsyncIterable<Item>;

export interface Capture {
  /** Lets commands continue before all items are read. Call it only if commands can no longer change the items. */
  readonly resume: () => void;
}

/** What `apply` knows about its command. It is the same at every replica, and at every replay. */
export interface CommandContext {
  /** The partition of this replica. */
  readonly partition: string;
  /** All partitions of the command, including this one. */
  readonly partitions: readonly string[];
  /** Where the command is in the partition's log. Offsets increase, with gaps. */
  readonly offset: number;
  /**
   * The version of the code to apply this command with: `rulesVersion`, or one of `earlierVersions`. A replica always
   * sets it; only a context that a test builds may lack it.
   */
  readonly version?: number;
  /** When the command was ordered, in Unix milliseconds. Use it in place of a clock. Absent with `cluster.merge = "rr"`. */
  readonly timeMs: number | undefined;
  /**
   * Sends a value to the command's other partitions, and resolves to the value of each partition, including this one.
   * The value is `undefined` for a partition that finishes the command without this exchange. Later commands wait
   * meanwhile. Do not catch its errors.
   */
  readonly exchange: <Value>(value: Value) => Promise<Record<string, Value | undefined>>;
}

export interface ServeOptions {
  /**
   * Takes a snapshot after this many commands. By default, it does so when the commands since the last one are as large as
   * that snapshot, and at least 4 MiB.
   */
  readonly snapshotEvery?: number;
  /** Stops the replica, like `stop`. */
  readonly signal?: AbortSignal;
  /**
   * Called for failures that do not stop the replica, such as an outage or a failed snapshot. Default: a warning on the
   * console.
   */
  readonly onError?: (error: Error) => void;
}

/** A running replica. */
export interface Replica extends AsyncDisposable {
  readonly partition: string;
  /** The offset of the next record that it will apply. */
  readonly offset: number;
  /**
   * True while the replica is a standby for another version, or waits for a snapshot. Its state is then not current.
   */
  readonly waiting?: boolean;
  /**
   * Resolves when the replica is stopped, or its handle is closed. Rejects if it cannot continue; `facts.reason` is then
   * `machine-failed`, `diverged`, `rolled-back` or `newer-format`, unless a request has failed for good.
   * Unhandled, that ends the process.
   */
  readonly done: Promise<void>;
  /** Takes a snapshot now. Resolves when a snapshot includes every command that was completed before this call. */
  snapshot(): Promise<void>;
  /**
   * Finishes the current command unless it waits for an exchange, and commits. With a version, it leaves a snapshot for its
   * successor. Never throws; see `done`.
   */
  stop(): Promise<void>;
}
