/**
 * Marks name the product's rare states, so that tests can count them and inject faults there:
 *
 *     MARK: mark?.("move: driven from a lagging replica", applied < decided);
 *
 * Builds drop every statement with this label. From source, the arguments are evaluated only while a test listens, so
 * they must have no side effects.
 */
import type { GroupId } from "./ids.ts";

/**
 * `name` is a literal, `SUBJECT: STATE`. Without a condition, reaching the statement counts. The group is for reports,
 * which know it anyway inside a group's protocol and while a replica applies commands.
 */
export type Mark = (name: string, ...rest: [] | [condition: boolean, group?: GroupId]) => void;

export let mark: Mark | null = null;

export function setMarkListener(listener: Mark | null): void {
  mark = listener;
}
