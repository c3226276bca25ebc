/**
 * An exhaustive model of commands that wait for each other, on the product's rules. Two commands conflict in every group that they
 * share. model.ts covers late notes, so here a group sees the present, or nothing of a silent group.
 */
import { nextAction } from "../../../services/commit/rules.ts";
import { absent, showsReady, unknown, type VoteStatus } from "../../../services/commit/votes.ts";
import { advanced, type Ending, opened, type Stage } from "../../../services/machines/parking/stage.ts";
import { explore, knowledgeOf } from "./model.ts";

/** The participants of each command, in the order of positions. */
export type Chain = readonly (readonly string[])[];

/** Each removes one rule about predecessors. */
export type Mistake =
  | "a vote names no predecessors"
  | "a void predecessor hides those before it"
  | "a void predecessor is still named";

interface Command {
  /** For each participant: null before it has the part. */
  readonly parts: readonly (Stage | Ending | null)[];
  readonly record: Ending | null;
}

type State = readonly Command[];

/** Groups with a name in lower case may be silent. Only their commands time out, since no other must need to. */
export function checkChain(chain: Chain, mistake?: Mistake): string | number {
  const mayBeSilent = (group: string) => group === group.toLowerCase();

  const statusOf = (part: Command["parts"][number]): VoteStatus => {
    if (typeof part === "string") return part === "void" ? absent : { kind: "committed" };
    return part === null ? unknown : { kind: "yes", stage: part };
  };

  const predecessors = (state: State, number: number, group: string, skipsVoid: boolean): number[] => {
    const earlier = chain.findLastIndex((groups, at) => at < number && groups.includes(group));
    if (earlier < 0) return [];
    const part = state[earlier]!.parts[chain[earlier]!.indexOf(group)];
    if (part !== "void" || !skipsVoid) return [earlier];
    return mistake === "a void predecessor hides those before it"
      ? []
      : predecessors(state, earlier, group, true);
  };

  const statusesOf = (state: State, number: number, isCut: boolean) =>
    state[number]!.parts.map((part, at) =>
      isCut && mayBeSilent(chain[number]![at]!) ? unknown : statusOf(part)
    );

  const arePredecessorsReady = (state: State, number: number, isCut: boolean): boolean =>
    mistake === "a vote names no predecessors" ||
    chain[number]!.flatMap((group) =>
      predecessors(state, number, group, mistake !== "a void predecessor is still named")
    )
      .every((earlier) => {
        const statuses = statusesOf(state, earlier, isCut);
        return statuses.some(showsReady) ||
          !statuses.includes(unknown) && arePredecessorsReady(state, earlier, isCut);
      });

  /** The next state if this participant acts. */
  const act = (state: State, number: number, at: number, isCut: boolean): State => {
    const [command, group] = [state[number]!, chain[number]![at]!];
    const part = command.parts[at]!;
    const set = (next: Stage | Ending) =>
      state.with(number, { ...command, parts: command.parts.with(at, next) });
    if (part === null) {
      const hasEarlier = chain.every((groups, earlier) =>
        earlier >= number || !groups.includes(group) || state[earlier]!.parts[groups.indexOf(group)] !== null
      );
      return hasEarlier ? set(opened) : state;
    }
    if (typeof part === "string" || isCut && mayBeSilent(group)) return state;
    const guess = {
      isOverdue: isCut && chain[number]!.some(mayBeSilent),
      hasArbiter: true,
      areResponding: !isCut,
    };
    const statuses = statusesOf(state, number, isCut);
    const action = nextAction(
      knowledgeOf(
        part,
        statuses,
        command.record ?? undefined,
        guess,
        arePredecessorsReady(state, number, isCut),
      ),
    );
    if (action === null) return state;
    return action.kind === "propose"
      ? state.with(number, { ...command, record: action.ending })
      : set(advanced(part, action));
  };

  const places = chain.flatMap((groups, number) => groups.map((group, at) => ({ number, at, group })));
  const survivors = places.filter(({ group }) => !mayBeSilent(group));

  /** In the logs of all its groups, with every earlier conflicting command that is not void: see protocol.md. */
  const hasItsMoment = (state: State, number: number): boolean =>
    !state[number]!.parts.includes(null) &&
    chain.every((groups, earlier) =>
      earlier >= number || !groups.some((group) => chain[number]!.includes(group)) ||
      state[earlier]!.record === "void" || hasItsMoment(state, earlier)
    );

  const violation = (start: State): string | null => {
    if (start.some(({ parts }, number) => parts.includes("commit") && !hasItsMoment(start, number))) {
      return "a command commits before a predecessor is in all its logs";
    }
    let state = start;
    for (let before: State | null = null; before !== state;) {
      before = state;
      for (const { number, at } of survivors) state = act(state, number, at, true);
    }
    const isOver = survivors.every(({ number, at }) => typeof state[number]!.parts[at] === "string");
    return isOver ? null : "a survivor is blocked";
  };

  return explore(
    chain.map((groups): Command => ({ parts: groups.map(() => null), record: null })) as State,
    (state) =>
      places.flatMap(({ number, at }) => [false, true].map((isCut) => act(state, number, at, isCut))),
    violation,
  );
}
