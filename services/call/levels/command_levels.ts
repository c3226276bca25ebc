/** A command level names the commands that a release can apply (docs/design/releases.md#command-levels). */
export type Level = 6 | 7;

/** That of 0.5.0, the only other release that may run beside this one. Every node uses it from its start. */
export const baseLevel: Level = 6;
/** That of this release. A command that it adds sets `Command.isNew`. */
export const currentLevel: Level = 7;
