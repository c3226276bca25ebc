/** Lets the library's own stores know when a replica starts and ends. The key is a symbol, so no user's machine has it. */

export const acquire: unique symbol = Symbol.for("carillon.machine.acquire");

export interface Acquirable {
  /** Called before any other method. */
  [acquire]?(replica: Acquirer): Promise<Acquired>;
}

export interface Acquirer {
  readonly partition: string;
  readonly signal: AbortSignal;
  readonly stop: () => void;
}

export interface Acquired {
  /** It replaces `Machine.cursor`, since a previous replica may have committed meanwhile. */
  readonly cursor: string | null;
  /** Called when the replica has ended, or has failed to start. */
  readonly release: () => void;
}

/** Marks an error of `apply` that any command would have met, such as a failed migration. Skipping the command does not help. */
export const storeFailure: unique symbol = Symbol.for("carillon.storeFailure");
