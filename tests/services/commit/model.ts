/**
 * An exhaustive model of one command, on the product's own rules. A group's log is one atomic state. A group acts on any stage
 * that it has had, on any status that another has ever shown, and on any guess. So steps and notes may be late, or never arrive.
 */
import { type Knowledge, nextAction } from "../../../services/commit/rules.ts";
import { absent, forgotten, hasVoted, showsReady, unknown } from "../../../services/commit/votes.ts";
import type { VoteStatus } from "../../../services/commit/votes.ts";
import { type Action, advanced, type Ending, opened } from "../../../services/machines/parking/stage.ts";
import type { Stage } from "../../../services/machines/parking/stage.ts";

interface Group {
  /** `none`: it has not reached the command. `gone`: a recovery has lost the part. */
  readonly part: "none" | "kept" | "missed" | "gone";
  /** Every stage that it has had, with the current one last. Those of a lost history stay. */
  readonly stages: readonly Stage[];
  readonly ending: Ending | null;
  /** For a recovered group, the outcome that it had logged before. */
  readonly before?: Ending | null;
}

interface State {
  readonly groups: readonly Group[];
  readonly record: Ending | null;
  /** What replicas of the arbiter may still show. */
  readonly records: readonly Ending[];
  readonly isArbiterLost: boolean;
}

export interface Bounds {
  readonly groups: number;
  /** Which groups may be recovered from a copy that lacks any of their steps. */
  readonly recovered: readonly number[];
  readonly losesArbiter: boolean;
}

const guesses = [0, 1, 2, 3, 4, 5, 6, 7].map((bits) => ({
  isOverdue: bits % 2 === 1,
  hasArbiter: (bits & 2) !== 0,
  areResponding: bits >= 4,
}));

const isRecovered = ({ before }: Group) => before !== undefined;
const isOpen = ({ part, ending }: Group) => part === "kept" && ending === null;
const statusAt = (stage: Stage): VoteStatus => ({ kind: "yes", stage: stage === opened ? undefined : stage });
const statusAfter = (ending: Ending): VoteStatus => ending === "commit" ? { kind: "committed" } : absent;

function currentStatus({ part, stages, ending }: Group): VoteStatus {
  if (part !== "kept") return { none: unknown, missed: absent, gone: forgotten }[part];
  return ending === null ? statusAt(stages.at(-1)!) : statusAfter(ending);
}

function shownBy(group: Group): VoteStatus[] {
  const earlier = group.before ? [statusAfter(group.before)] : [];
  // A void attempt leaves no record.
  const dropped = isRecovered(group) && group.ending === "void" ? [forgotten] : [];
  const current = isOpen(group) || group.part === "none" ? [] : [currentStatus(group)];
  return [unknown, ...group.stages.map(statusAt), ...earlier, ...dropped, ...current];
}

export function knowledgeOf(
  stage: Stage,
  statuses: readonly VoteStatus[],
  arbitrated: Ending | undefined,
  guess: typeof guesses[number],
  arePredecessorsReady = true,
): Knowledge {
  const isReady = statuses.some(showsReady) || statuses.every(hasVoted) && arePredecessorsReady;
  return { stage, participants: statuses.map((_, at) => at), statuses, isReady, arbitrated, ...guess };
}

function withGroup(state: State, at: number, change: Partial<Group>): State {
  return { ...state, groups: state.groups.with(at, { ...state.groups[at]!, ...change }) };
}

function applied(state: State, at: number, action: Action): State {
  const group = state.groups[at]!;
  if (action.kind === "propose") {
    if (state.record !== null || state.isArbiterLost) return state;
    return { ...state, record: action.ending, records: [...new Set([...state.records, action.ending])] };
  }
  if (!isOpen(group)) return state;
  const stage = group.stages.at(-1)!;
  const next = advanced(stage, action);
  if (typeof next === "string") return withGroup(state, at, { ending: next });
  return Bun.deepEquals(next, stage) ? state : withGroup(state, at, { stages: [...group.stages, next] });
}

const actionsByKnowledge = new Map<string, readonly Action[]>();

function actionsOf({ groups, records }: State, at: number): readonly Action[] {
  const { stages } = groups[at]!;
  const shown = groups.map((group, other) => other === at ? [] : shownBy(group));
  const key = JSON.stringify([stages, shown, records]);
  return actionsByKnowledge.getOrInsertComputed(key, () => {
    const found = new Map<string, Action>();
    for (const stage of stages) {
      const views = shown.with(at, [statusAt(stage)]).reduce<VoteStatus[][]>(
        (views, statuses) => views.flatMap((view) => statuses.map((status) => [...view, status])),
        [[]],
      );
      for (const statuses of views) {
        for (const arbitrated of [undefined, ...records]) {
          for (const guess of guesses) {
            const action = nextAction(knowledgeOf(stage, statuses, arbitrated, guess));
            if (action !== null) found.set(JSON.stringify(action), action);
          }
        }
      }
    }
    return [...found.values()];
  });
}

function* successors(state: State, bounds: Bounds): Generator<State> {
  for (const [at, group] of state.groups.entries()) {
    if (group.part === "none") {
      yield withGroup(state, at, { part: "kept", stages: [opened] });
      yield withGroup(state, at, { part: "missed" });
    }
    for (const action of actionsOf(state, at)) yield applied(state, at, action);
    if (!bounds.recovered.includes(at) || isRecovered(group) || group.part === "none") continue;
    const recovered = { before: group.ending, ending: null };
    yield withGroup(state, at, { ...recovered, part: "gone" });
    for (const result of new Set(group.stages.map(({ result }) => result))) {
      yield withGroup(state, at, {
        ...recovered,
        stages: [...group.stages, { ...opened, phase: "lost", result }],
      });
    }
  }
  if (state.groups.every((group) => group.part !== "none" && !isOpen(group))) {
    yield { ...state, record: null };
  }
  if (bounds.losesArbiter) yield { ...state, record: null, isArbiterLost: true };
}

/** Whether these groups finish, if they respond to each other and all others are silent. */
function finish(start: State, alive: readonly number[], hasArbiter: boolean): boolean {
  let state = start;
  for (const at of alive) {
    if (state.groups[at]!.part === "none") state = withGroup(state, at, { part: "missed" });
  }
  const guess = { isOverdue: true, hasArbiter, areResponding: alive.length === state.groups.length };
  for (let before: State | null = null; before !== state;) {
    before = state;
    for (const at of alive.filter((at) => isOpen(state.groups[at]!))) {
      const statuses = state.groups.map((group, other) =>
        alive.includes(other) ? currentStatus(group) : unknown
      );
      const arbitrated = hasArbiter ? state.record ?? undefined : undefined;
      const action = nextAction(knowledgeOf(state.groups[at]!.stages.at(-1)!, statuses, arbitrated, guess));
      if (action !== null) state = applied(state, at, action);
    }
  }
  return alive.every((at) => !isOpen(state.groups[at]!));
}

function violationIn(state: State): string | null {
  const { groups, isArbiterLost } = state;
  const all = groups.map((_, at) => at);
  const intact = groups.filter((group) => !isRecovered(group));
  const endIn = (some: readonly Group[], wanted: Ending) => some.some(({ ending }) => ending === wanted);
  const differ = (some: readonly Group[]) => endIn(some, "commit") && endIn(some, "void");
  if (differ(intact)) return "intact groups differ";
  if (intact.length === groups.length - 1 && differ(groups)) return "a recovered group differs";
  // The entry node responds then.
  const arePrepared = groups.every(({ stages }) => stages.some(({ result }) => result !== null));
  if (arePrepared && endIn(intact, "void")) return "an acknowledged command is void";
  if (endIn(groups, "commit") && groups.some(({ stages }) => stages.length === 0)) {
    return "a command commits without a vote";
  }
  const hasRenounced = groups.some(({ stages }) => stages.some(({ phase }) => phase === "renounced"));
  const withLostHistory = groups.map((group) => ({ ...group, ending: group.before ?? group.ending }));
  if (!hasRenounced && intact.length === groups.length - 1 && differ(withLostHistory)) {
    return "a lost outcome is contradicted although the arbiter has responded";
  }
  const [first] = groups;
  const needsOthers = isArbiterLost || isRecovered(first!) || first!.stages.at(-1)?.phase === "renounced";
  if (!needsOthers && !finish(state, [0], true)) return "a survivor is blocked";
  if (!finish(state, all, false)) return "all are blocked without the arbiter";
  return isArbiterLost || finish(state, all, true) ? null : "all are blocked";
}

/** Visits every state that can be reached, nearest first. Returns the first violation, or the number of states. */
export function explore<S>(
  start: S,
  next: (state: S) => Iterable<S>,
  violation: (state: S) => string | null,
): string | number {
  const seen = new Map([[JSON.stringify(start), start]]);
  for (const [text, state] of seen) {
    const found = violation(state);
    if (found !== null) return `${found}: ${text}`;
    for (const one of next(state)) if (one !== state) seen.getOrInsert(JSON.stringify(one), one);
  }
  return seen.size;
}

export function check(bounds: Bounds): string | number {
  const groups = Array.from(
    { length: bounds.groups },
    (): Group => ({ part: "none", stages: [], ending: null }),
  );
  const start: State = { groups, record: null, records: [], isArbiterLost: false };
  return explore(start, (state) => successors(state, bounds), violationIn);
}
