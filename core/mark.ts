/**
 * Marks name the product's rare states, so that tests can count them and inject faults there:
 *
 *     MARK: mark?.("move: driven from a lagging replica", applied < decided);
 *
 * Builds drop every statement with this label. From source, the arguments are evaluated only while a test listens, so
 * they must have no side effects.
 */

/** `name` is a literal, `SUBJECT: STATE`. Without a condition, reaching the statement counts. */
export type Mark = (name: string, ...condition: [] | [boolean]) => void;

export let mark: Mark | null = null;

export function setMarkListener(listener: Mark | null): void {
  mark = listener;
}
