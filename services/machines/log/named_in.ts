/** Finds logs by a range of keys, which is how purges and moves name them. */
import { contains, type KeyRange } from "../keys.ts";
import { logName, plainName } from "./command.ts";
import type { LogMachine } from "./machine.ts";
import type { LogMoves } from "./moves.ts";

/** The stored names of all generations of the logs in the range. `namesFrom` lists sorted stored names. */
export function* namedIn(
  namesFrom: (from: string) => Iterable<string>,
  range: KeyRange,
): Generator<string, void> {
  const { from, to } = range;
  for (const name of namesFrom(from)) {
    if (to !== null && name >= to) break;
    if (contains(range, plainName(name))) yield name;
  }
  // The generation "a~1" sorts after "a/b", so it can lie beyond the end of a range that has "a".
  for (let length = 1; to !== null && length < to.length; length++) {
    const plain = to.slice(0, length);
    for (const name of plain >= from ? namesFrom(`${plain}~`) : []) {
      if (plainName(name) !== plain) break;
      if (name >= to) yield name;
    }
  }
}

/** Whether the group may ever have stored records of a log in the range. */
export function mayHaveHad(
  logs: LogMachine | undefined,
  moves: LogMoves | undefined,
  range: KeyRange,
): boolean {
  if (logs === undefined || !mayNameLog(range)) return false;
  // A sweep has removed the names of deleted logs.
  if (logs.floor > 0 || !namedIn((from) => logs.names(from), range).next().done) return true;
  if (moves === undefined) return false;
  return movingIn(moves, range).length > 0 ||
    !namedIn((from) => moves.state.residences.keys(from), range).next().done;
}

/** False if no name of a log can begin with what all keys of the range have in common. */
function mayNameLog({ from, to }: KeyRange): boolean {
  let length = 0;
  while (length < from.length && from[length] === to?.[length]) length++;
  const common = from.slice(0, length);
  return logName.test(common) || logName.test(`${common}a`);
}

/** The logs in the range of which the group has a copy, while another group may trim or delete them. `number` is their batch. */
export function movingIn(moves: LogMoves, range: KeyRange): (KeyRange & { readonly number: number })[] {
  return [...moves.state.batches].flatMap(([number, { stage, logs }]) =>
    (stage === "selected" ? [] : logs).map(({ name }) => plainName(name)).filter((name) =>
      contains(range, name)
    )
      .map((name) => ({ from: name, to: `${name}\0`, number }))
  );
}
