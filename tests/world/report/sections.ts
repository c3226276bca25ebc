/** The sections of a report, from the most condensed to the complete timeline. */
import type { Millis } from "../../../core/ids.ts";
import { didYouMean } from "../../../edge/util/suggest.ts";
import type { Call } from "./calls.ts";
import { inContext, lifeOf, subjectsIn } from "./follow.ts";
import type { Recorder } from "./recorder.ts";
import type { Event, Timeline } from "./timeline.ts";

export type Section = readonly [title: string, lines: readonly string[]];

const subjectsMax = 4;
const lifeLinesMax = 120;
const lastEventsMax = 80;
const callsMax = 40;
/** The overview has a mark this often for each node and group. */
const repeatsMax = 2;
const slowMs: Millis = 300;

/** `message` is the failure's, whose subjects are followed. */
export function sectionsOf(recorder: Recorder, message: string): Section[] {
  const { timeline, timeline: { events }, states, calls, world } = recorder;
  const lines = (some: readonly Event[]): string[] => some.map((event) => timeline.line(event));
  const lives = subjectsIn(message, recorder).map((subject) => [subject, lifeOf(recorder, subject)] as const)
    .filter(([, life]) => life.length > 0).slice(0, subjectsMax);
  const overview = new Set(overviewOf(events));
  const notable = calls.all.filter(({ error, isStream, calledAt, endedAt }) =>
    error !== null || !isStream && (endedAt ?? Infinity) - calledAt > slowMs
  );
  return [
    ["Overview: faults, configurations, changes of state and the first marks", lines([...overview])],
    [
      `Nodes at ${timeline.now.toFixed(2)} ms`,
      [...world.machines.values()].flatMap((machine) => states.describe(machine)),
    ],
    ...lives.map((
      [subject, life],
    ): Section => [`Life of ${subject}`, lastOf(lines(life), lifeLinesMax, `--follow ${subject}`)]),
    ["Failed, slow and pending calls", lastOf(notable.map(describeCall), callsMax, "All events")],
    ["Marks", marksOf(timeline)],
    [
      "Last events",
      lines(events.filter((event) => event.kind !== "mark" || overview.has(event)).slice(-lastEventsMax)),
    ],
    ["All events", lines(events)],
  ];
}

/** What `--follow` prints, or why it cannot. */
export function follow(
  recorders: readonly Recorder[],
  subject: string,
): string[] | { readonly problem: string } {
  const lines = recorders.flatMap((recorder) => {
    const { timeline } = recorder;
    const life = lifeOf(recorder, subject);
    return life.length === 0 ? [] : inContext(life, timeline.events).map((event) => timeline.line(event));
  });
  if (lines.length > 0) return lines;
  const known = [...new Set(recorders.flatMap(({ calls }) => calls.all.flatMap(({ subjects }) => subjects)))];
  const advice = didYouMean(subject, known) ||
    `. Name a call such as call-1, or a key or log such as ${known[0]}`;
  return { problem: `Cannot follow ${JSON.stringify(subject)}: no event of this run names it${advice}` };
}

function overviewOf(events: readonly Event[]): Event[] {
  const counts = new Map<string, number>();
  return events.filter(({ kind, text, node, group }) => {
    if (kind !== "mark") return ["world", "config", "state"].includes(kind);
    const key = `${text} ${node} ${group}`;
    counts.set(key, (counts.get(key) ?? 0) + 1);
    return counts.get(key)! <= repeatsMax;
  });
}

function marksOf(timeline: Timeline): string[] {
  const byName = Map.groupBy(timeline.events.filter(({ kind }) => kind === "mark"), ({ text }) => text);
  return Array.from(byName, ([name, all]) => {
    const places = all.map(({ node, group }) =>
      `n${node ?? "?"}${group === undefined ? "" : ` ${timeline.nameOf(group)}`}`
    );
    const [first, last] = [all[0]!.at.toFixed(2), all.at(-1)!.at.toFixed(2)];
    return `${name}: ${all.length} from ${first} to ${last}, at ${[...new Set(places)].sort().join(", ")}`;
  });
}

function describeCall({ name, client, text, calledAt, endedAt, error }: Call): string {
  const end = endedAt === null ? "has no response" : `${error ?? "succeeds"}, at ${endedAt.toFixed(2)}`;
  return `${calledAt.toFixed(2).padStart(9)} ${name} by ${client.name} ${client.where}: ${text}: ${end}`;
}

function lastOf(lines: readonly string[], count: number, rest: string): readonly string[] {
  return lines.length <= count
    ? lines
    : [`(${lines.length - count} earlier lines are omitted: see ${rest})`, ...lines.slice(-count)];
}
