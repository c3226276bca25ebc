/** Runs, replays or cancels one job, and reports the outcome. */
import type { JSX } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";
import type { JobChanged, JobState } from "../../../services/api.ts";
import { asProblem, requestJson } from "../api/request.ts";
import { type Job, jobsPath, stateNames } from "./listing.ts";

export type Action = "Run now" | "Replay" | "Cancel" | "Discard";

export const actionsIn: Readonly<Record<JobState, readonly Action[]>> = {
  running: [],
  waiting: ["Cancel"],
  "backing-off": ["Run now", "Cancel"],
  delayed: ["Run now", "Cancel"],
  dead: ["Replay", "Discard"],
};

export interface Change {
  readonly job: Job;
  readonly action: Action;
}

export interface Outcome {
  readonly job: Job;
  readonly isChanged: boolean;
  readonly text: string;
}

export function drops(action: Action): boolean {
  return action === "Cancel" || action === "Discard";
}

export async function apply(log: string, { job, action }: Change): Promise<Outcome> {
  const path = `${jobsPath(log)}/${job.key}`;
  try {
    const { changed, state } = await requestJson<JobChanged>(
      drops(action) ? path : `${path}/${action === "Replay" ? "replay" : "run"}`,
      { method: drops(action) ? "DELETE" : "POST" },
    );
    return { job, isChanged: changed, text: changed ? applied(action, state) : refused(state) };
  } catch (error) {
    const { message, facts } = asProblem(error);
    // Only the node's own error response can rule out that the change was applied.
    const doubt = (facts["outcome"] ?? "unknown") === "unknown"
      ? ". The change may have been applied: check the job's state before you repeat it."
      : "";
    return { job, isChanged: false, text: message + doubt };
  }
}

/** Cancel and Discard are one request, so the state that it found decides what it did. */
function applied(action: Action, state: JobState | undefined): string {
  if (drops(action)) return state === "dead" ? "Its dead letter was discarded." : "Cancelled.";
  return action === "Replay" ? "Replayed." : "It is due now.";
}

function refused(state: JobState | undefined): string {
  const now = state === undefined ? "finished, cancelled or discarded" : stateNames[state];
  return `Not changed, because it is now ${now}.`;
}

/** Takes the focus, because the button that had it may disappear with its row. */
export function Reported({ outcome }: { readonly outcome: Outcome }): JSX.Element {
  const { job, isChanged, text } = outcome;
  const line = useRef<HTMLParagraphElement | null>(null);
  useLayoutEffect(() => line.current!.focus(), [outcome]);
  return (
    <p ref={line} tabIndex={-1} class={isChanged ? "outcome" : "outcome problem"} role="alert">
      Job <Name job={job} />: {text}
    </p>
  );
}

interface ConfirmProps {
  readonly change: Change;
  readonly onChosen: (isConfirmed: boolean) => void;
}

export function ConfirmChange({ change, onChosen }: ConfirmProps): JSX.Element {
  const { job, action } = change;
  const keep = useRef<HTMLButtonElement | null>(null);
  useLayoutEffect(() => {
    const opener = document.activeElement as HTMLElement | null;
    keep.current!.focus();
    const buttons = keep.current!.parentElement!;
    return () => {
      if (buttons.contains(document.activeElement)) opener?.focus();
    };
  }, [change]);
  return (
    <div
      class="confirm"
      role="alertdialog"
      aria-label={`${action} this job?`}
      onKeyDown={({ key }) => key === "Escape" && onChosen(false)}
    >
      <p>
        {action} job <Name job={job} />? This cannot be undone.
      </p>
      <div class="buttons">
        <button ref={keep} type="button" onClick={() => onChosen(false)}>Keep it</button>
        {/* The second half of a double click on the row's button may land here. */}
        <button type="button" onClick={({ detail }) => detail < 2 && onChosen(true)}>
          Yes, {action.toLowerCase()}
        </button>
      </div>
    </div>
  );
}

function Name({ job }: { readonly job: Job }): JSX.Element {
  return (
    <span>
      “<bdi>{job.appendedId ?? job.key}</bdi>” of {job.consumer}
    </span>
  );
}
