/** The table of jobs. */
import type { JSX } from "preact";
import { span } from "../../util/units.ts";
import { nodeNowMs } from "../api/request.ts";
import { bytesIn } from "../data/entries.ts";
import { jobsAddress } from "../data/job_selection.ts";
import { Table } from "../parts/table.tsx";
import { actionsIn, type Change } from "./changes.tsx";
import { type Job, stateNames } from "./listing.ts";

export interface JobTableProps {
  readonly log: string;
  readonly jobs: readonly Job[];
  readonly empty: string;
  /** Null if the token may not change jobs. */
  readonly onChange: ((change: Change) => void) | null;
}

const headings = ["key", "id or schedule", "consumer", "state", "time", "attempts", "last error", "value"];
const summaryCharacters = 80;
/** A value may be a megabyte long. The curl command below the page prints all of it. */
const previewCharacters = 4_000;

export function JobTable({ log, jobs, empty, onChange }: JobTableProps): JSX.Element {
  return (
    <Table
      headings={onChange === null ? headings : [...headings, "actions"]}
      empty={empty}
      rows={jobs.map((job) => {
        const { key, appendedId, schedule, state, lastError, text, base64 = "" } = job;
        const cells = [
          <a key="key" href={jobsAddress({ log, find: key })}>{key}</a>,
          appendedId ?? (schedule && `schedule ${schedule}`),
          job.consumer,
          <span key="state" class={state === "dead" ? "broken" : ""}>{stateNames[state]}</span>,
          <Time key="time" job={job} />,
          job.tries,
          lastError && <Folded key="error" text={lastError} />,
          text === undefined ? `${bytesIn(base64)} bytes` : <Folded key="value" text={text} />,
        ];
        const buttons = actionsIn[state].map((action) => (
          // After the first half of a double click, another job may be in this place.
          <button
            key={action}
            type="button"
            onClick={({ detail }) => detail < 2 && onChange!({ job, action })}
          >
            {action}
          </button>
        ));
        return { id: key, cells: onChange === null ? cells : [...cells, buttons] };
      })}
    />
  );
}

function Time({ job: { dueAtMs, startedAtMs, failedAtMs } }: { readonly job: Job }): JSX.Element | null {
  const atMs = dueAtMs ?? startedAtMs ?? failedAtMs;
  if (atMs === undefined) return null;
  const what = dueAtMs !== undefined ? "due" : startedAtMs !== undefined ? "started" : "failed";
  const [at, aheadMs] = [new Date(atMs), atMs - nodeNowMs()];
  return (
    <time dateTime={at.toISOString()}>
      {what} {aheadMs > 0 ? `in ${span(aheadMs)}` : `${span(-aheadMs)} ago`}
      <small>{at.toLocaleString(undefined, { timeZoneName: "short" })}</small>
    </time>
  );
}

/** Shows the start of the first line, and the rest on request. */
function Folded({ text }: { readonly text: string }): JSX.Element {
  const summary = text.slice(0, summaryCharacters).split("\n")[0];
  if (summary === text) return <code>{text}</code>;
  const left = text.length - previewCharacters;
  return (
    <details>
      <summary>
        <code>{summary}…</code>
      </summary>
      <code>{text.slice(0, previewCharacters)}</code>
      {left > 0 && <small>… {left.toLocaleString("en")} more characters</small>}
    </details>
  );
}
