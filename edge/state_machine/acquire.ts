/**
 * A hook that tells the library's own stores, such as the SQLite adapter, when a replica starts and ends. The key is a
 * symbol, so it cannot collide with a member of a user's machine.
 */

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
  /** Overrides `Machine.cursor`, since a previous replica may have committed after the machine was created. */
  readonly cursor: string | null;
  /** Called when the replica has ended, or has failed to start. */
  readonly release: () => void;
}

/**
 * Marks an error of `apply` that does not depend on the command, such as a failed migration. Skipping the command does
 * not help.
 */
export const storeFailure: unique symbol = Symbol.for("carillon.storeFailure");
