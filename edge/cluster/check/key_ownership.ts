/** Every key range is served by its configured owner, and no other group holds its keys outside a move. */
import type { GroupId } from "../../../core/ids.ts";
import { groupName } from "../../../core/topology.ts";
import { overtaken } from "../../../services/call/ordering/move_steps.ts";
import {
  disownKeys,
  forgetIncoming,
  hasKeysToMerge,
  mergeKeys,
  ownKeys,
  settleMoves,
} from "../../../services/move/keys/holdings.ts";
import { type KeyRange, overlap } from "../../../services/machines/keys.ts";
import { binaryText } from "../../../services/memory/text.ts";
import { type ClusterDocument, type KeyMove, movesOf } from "../document/document.ts";
import { advanceMove, cancelMoves, keysCommand, rangeText } from "../changes/keys.ts";
import type { Invariant, Pass, Violation } from "./invariant.ts";
import { type Dispute, type KeySurvey, surveyKeys } from "./key_survey.ts";

const missedTexts = {
  return: "refuses them as handed over",
  end: "has missed the end of their move to it",
  move: "has missed their move to it",
};

const lossTexts = {
  return: "It had handed them over; writes since then are lost",
  end: "It had missed the end of their move, so some may be lost or outdated",
  move: "It had missed their move, so the moved keys are lost",
};

export const keyOwnership: Invariant = {
  async inspect(pass) {
    const { document } = pass;
    const survey = await surveyKeys(pass);
    const ahead = [...survey.holdings].filter(([, { lastMove }]) => lastMove > (document.moves ?? 0));
    return [
      ...ahead.map(([group]) => ({
        kind: "forgotten-move",
        group,
        message: `Group ${
          groupName(document, group)
        } has taken part in a key move that the configuration has lost`,
      })),
      ...endedMoves(document, survey).map((move) => ({
        kind: "forgotten-move",
        group: move.target,
        subject: `move ${move.number}`,
        message: `The move of ${rangeText(move)} has ended, but the configuration has lost its end`,
      })),
      ...survey.disputes.flatMap((dispute) => violationsOf(document, dispute)),
    ];
  },

  async *repair(pass, violations) {
    const { document, configStore } = pass;
    if (configStore === null || document.order.merge !== "ts") return;
    const survey = await surveyKeys(pass);
    const disputes = await repairable(pass, survey);
    const last = Math.max(
      document.moves ?? 0,
      ...[...survey.holdings.values()].map(({ lastMove }) => lastMove),
    );
    // Each dispute gets the number of a move.
    const moves = last + disputes.length;
    await configStore.change((current) => {
      checkNoNewMove(current, document.moves ?? 0);
      return moves === (current.moves ?? 0) ? current : { ...current, moves };
    }, { actor: "repair" });
    if (last > (document.moves ?? 0)) {
      yield "The configuration has lost its latest key moves; check: carillon keys ls";
    }
    yield* resolve(pass, survey, disputes, last);
    for (const move of endedMoves(document, survey)) {
      // Any other has ended since the configuration was read.
      if (violations.some(({ subject }) => subject === `move ${move.number}`)) {
        yield await endAgain(pass, survey, move);
      }
    }
  },
};

function violationsOf(document: ClusterDocument, dispute: Dispute): Violation[] {
  const { owner, missed, strays } = dispute;
  const keys = keysText(dispute);
  const whose = owner === undefined ? "no group" : `group ${groupName(document, owner)}`;
  const unowned = strays.map((group): Violation => {
    const message = `Group ${groupName(document, group)} holds ${keys}, which ${whose} owns`;
    // Only an edit of the configuration files under 0.4.0 or earlier can have left keys that no repair moves.
    const manual = {
      message: `${message}; give it that range again`,
      command: `carillon ${keysCommand("move", groupName(document, group), textRange(dispute))}`,
    };
    return {
      kind: "unowned-keys",
      group,
      message,
      ...(owner === undefined || document.order.merge !== "ts") && manual,
    };
  });
  if (missed === null) return unowned;
  const message = `Group ${groupName(document, owner!)} owns ${keys}, but ${missedTexts[missed]}`;
  return [{ kind: "missing-keys", group: owner!, message }, ...unowned];
}

/** Unlike the check, this visits the stray keys: nodes with an outdated configuration may have written some. */
async function repairable({ context }: Pass, survey: KeySurvey): Promise<readonly Dispute[]> {
  const disputes: Dispute[] = [];
  for (const dispute of survey.disputes.filter(({ allows }) => allows !== "nothing")) {
    const isNeeded = await Promise.all(
      dispute.sources.map((source) => hasKeysToMerge(context, source, dispute)),
    );
    const sources = dispute.sources.filter((_, at) => isNeeded[at]);
    // A stale copy is the only evidence that watches have to be ended, so it stays until the owner can do that.
    const isMereCopy = dispute.missed === null && sources.length === 0 && !dispute.wasServedStale;
    if (dispute.allows === "merge" || isMereCopy) {
      disputes.push({ ...dispute, sources });
    }
  }
  return disputes;
}

/** Nothing is deleted before the owners have all that they need, so an interrupted repair can start over. */
async function* resolve(
  { context, document, configStore }: Pass,
  { holdings }: KeySurvey,
  disputes: readonly Dispute[],
  last: number,
): AsyncGenerator<string> {
  const name = (group: GroupId): string => groupName(document, group);
  const moves = disputes.map((dispute, at) => ({
    ...dispute,
    owner: dispute.owner!,
    number: last + 1 + at,
    attempt: 1,
  }));
  // Taking the keys again also ends the watches that began with outdated entries.
  const taken = moves.filter(({ missed, sources, wasServedStale }) =>
    missed !== null || sources.length > 0 || wasServedStale
  );
  for (const move of taken) {
    const { owner, missed, sources } = move;
    await mergeKeys(context, owner, move, sources);
    // Taking ownership would undo the hand-over of a move that has begun meanwhile.
    await configStore!.change((current) => checkNoNewMove(current, last + moves.length), {
      actor: "repair",
      dryRun: true,
    });
    await ownKeys(context, owner, move);
    if (missed === null && sources.length === 0) continue;
    yield `Group ${name(owner)} serves ${keysText(move)} again. ${
      sources.length === 0
        ? lossTexts[missed!]
        : `It has taken the entries that group ${
          sources.map(({ group }) => name(group)).join(" and ")
        } held, which may be outdated`
    }`;
  }
  const open = movesOf(document);
  for (const [group, { moving }] of holdings) {
    const own = moves.filter(({ owner, strays }) => owner === group || strays.includes(group));
    for (const range of moving.filter(({ isComing }) => isComing)) {
      const isDriven = open.some(({ number, isOver }) => number === range.number && !isOver);
      if (!isDriven && own.some((move) => overlap(move, range))) await forgetIncoming(context, group, range);
    }
  }
  for (const move of moves) {
    for (const group of move.strays) {
      await disownKeys(context, group, move, move.owner);
      yield `Group ${name(group)} has deleted its copy of ${keysText(move)}, which group ${
        name(move.owner)
      } owns`;
    }
  }
  const settled = Math.min(last, ...open.map(({ number }) => number - 1));
  for (const group of new Set(taken.map(({ owner }) => owner))) await settleMoves(context, group, settled);
}

/** A group ends a move only after the configuration has committed or cancelled it. No driver can continue these. */
function endedMoves(document: ClusterDocument, { holdings }: KeySurvey): readonly KeyMove[] {
  return movesOf(document).filter(({ number, stage, source, target }) =>
    stage === "copying" && holdings.has(source) && holdings.has(target) &&
    [source, target].some((group) => holdings.get(group)!.over.includes(number))
  );
}

async function endAgain(
  { configStore, document }: Pass,
  { holdings }: KeySurvey,
  move: KeyMove,
): Promise<string> {
  const { number, from, to, source, target } = move;
  const wasCompleted = holdings.get(target)!.over.includes(number) &&
    holdings.get(source)!.moving.some((range) => range.number === number && binaryText(range.from) === from);
  const name = groupName(document, target);
  await configStore!.change(wasCompleted ? advanceMove(move, "committed") : cancelMoves(from, to, name), {
    actor: "repair",
  });
  return `The move of ${rangeText(move)} to group ${name} is ${
    wasCompleted ? "committed again" : "cancelled"
  }`;
}

function checkNoNewMove(document: ClusterDocument, last: number): ClusterDocument {
  if ((document.moves ?? 0) !== last) throw overtaken("repair these keys");
  return document;
}

function keysText(range: KeyRange): string {
  return rangeText(textRange(range)).replace(/^all/, "the");
}

function textRange({ from, to }: KeyRange): KeyRange {
  return { from: binaryText(from), to: to === null ? null : binaryText(to) };
}
