/** The delivery order: one column per region, aligned by position. */
import type { ComponentChildren, JSX } from "preact";
import { type Command, nameOf, targetOf } from "../api/order.ts";
import type { Region } from "../api/scope.ts";
import { type Row, rowsOf } from "./rows.ts";
import type { Timeline } from "./timeline.ts";

export interface ColumnsProps {
  readonly timeline: Timeline;
  readonly regions: readonly Region[];
  readonly groups: readonly string[];
  readonly head: (region: Region) => ComponentChildren;
  /** Why a region is unhealthy; null if it is healthy. */
  readonly trouble: (region: Region) => string | null;
  /** Keys to highlight, because they were written from this page. */
  readonly own: ReadonlySet<string>;
}

const rowsMax = 40;

export function Columns({ timeline, regions, groups, head, trouble, own }: ColumnsProps): JSX.Element {
  const isLate = (region: Region): boolean => trouble(region) !== null || timeline.isLate(region.name);
  // Regions are read round-robin. Healthy ones advance together, so that none appears to lag.
  const prompt = regions.filter((region) => !isLate(region)).map(({ name }) => name);
  const rows = rowsOf(timeline.reachedBy(prompt), rowsMax);
  return (
    <div class="columns">
      <ol class="times" aria-hidden="true">
        {rows.map((row, index) => <li key={row.id}>{clock(row, rows[index + 1])}</li>)}
      </ol>
      {regions.map((region) => {
        const missing = timeline.missing(region.name);
        const why = trouble(region);
        const late = isLate(region);
        // The region has delivered everything up to this row.
        const reached = rows.findIndex(({ parts }) => parts.has(region.name));
        return (
          <section
            key={region.name}
            class={why === null ? "column" : "column broken"}
            data-region={region.name}
          >
            <header>{head(region)}</header>
            <ol aria-label={`Commands in the order of ${region.name}`}>
              {rows.map((row, index) => {
                const awaited = late && (reached === -1 || index < reached);
                const part = row.parts.get(region.name);
                return (
                  <li key={row.id} class={part !== undefined ? "here" : awaited ? "awaited" : ""}>
                    {part !== undefined && <Commands commands={part} groups={groups} own={own} />}
                  </li>
                );
              })}
            </ol>
            {why !== null && missing > 0 && <p class="missing">{missing} behind</p>}
          </section>
        );
      })}
    </div>
  );
}

interface CommandsProps {
  readonly commands: readonly Command[];
  readonly groups: readonly string[];
  readonly own: ReadonlySet<string>;
}

const textsMax = 4;
const lanesMax = 6;
const laneWidth = 9;

/** A mark for each command in the lane of its group, and as much text as fits. */
function Commands({ commands, groups, own }: CommandsProps): JSX.Element {
  const lanes = new Set(commands.map(({ group, groups: to }) => groups.indexOf(group ?? to?.[0] ?? "")));
  const count = commands.reduce((sum, { skipped = 0 }) => sum + 1 + skipped, 0);
  return (
    <>
      <span class="notes" style={{ width: `${Math.min(groups.length, lanesMax) * laneWidth}px` }}>
        {[...lanes].map((lane) => <i key={lane} style={{ left: `${(lane % lanesMax) * laneWidth}px` }} />)}
      </span>
      <span class="texts">
        {commands.slice(0, textsMax).map((command) => (
          <span key={command.position} class={own.has(command.key ?? "") ? "own" : command.kind}>
            {describe(command)}
          </span>
        ))}
      </span>
      {count > 1 && <b>{count}</b>}
    </>
  );
}

export function describe(command: Command): string {
  const { kind, groups, records, consumer, ranges = [], ops = [] } = command;
  const key = nameOf(command);
  const logs = command.logs?.join(", ");
  switch (kind) {
    case "put":
      return key;
    case "delete-range":
    case "move": {
      const texts = ranges.map(({ start, end = {} }) => `${nameOf(start)}…${nameOf(end)}`);
      return `${kind === "move" ? "move" : "delete"} ${texts.join(", ")}`;
    }
    case "expire":
      return "delete expired keys";
    case "fence-group":
      return "close or open a group for new logs";
    case "sweep-logs":
      return "free the tombstones of deleted logs";
    case "move-catalog":
      return "move the log catalog";
    case "move-logs":
      return `move ${logs || "logs"}`;
    case "txn":
      return `txn ${[...new Set(ops.map(targetOf))].join(", ")}`;
    case "append":
      return `${logs} +${records ?? 1}`;
    case "retain":
      return `set retention of ${logs}`;
    case "delete-log":
      return `delete log ${logs}`;
    case "find-log":
      return `find log ${logs}`;
    case "message":
      return `to ${groups?.join(", ")}`;
    default:
      // This also describes the kinds that only a node of a later release knows.
      return [kind, logs ?? key, consumer && `(${consumer})`].filter(Boolean).join(" ");
  }
}

/** The time of the first line in each second. */
function clock({ at }: Row, older: Row | undefined): string {
  if (at === null || older?.at?.getSeconds() === at.getSeconds()) return "";
  return at.toTimeString().slice(0, 8);
}
