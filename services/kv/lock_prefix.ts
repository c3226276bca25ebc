/** Where locks are stored. Pages need this before they load the code of locks. */

/** The common prefix of a lock's keys. */
export function lockPrefix(name: string): string {
  return `${name}.lock/`;
}
