/** Reads the selected jobs. */
import type { JobInfo, JobState } from "../../../services/api.ts";
import { parseJobKey } from "../../../services/queue/job_key.ts";
import { type Polled, usePoll } from "../api/live.ts";
import { type Selection, withoutEmpty } from "../data/job_selection.ts";

/** A job as JSON. */
export interface Job extends Omit<JobInfo, "log" | "bytes" | "text" | "json" | "value"> {
  readonly text?: string;
  readonly base64?: string;
}

export interface JobPage {
  readonly jobs: readonly Job[];
  readonly cursor?: string;
}

export const stateNames: Readonly<Record<JobState, string>> = {
  running: "running",
  waiting: "waiting",
  "backing-off": "backing off",
  delayed: "delayed",
  dead: "dead",
};

const pollMs = 3_000;

export function jobsPath(log: string): string {
  return `/v1/logs/${encodeURIComponent(log)}/jobs`;
}

export interface Listing extends Polled<JobPage> {
  /** The request that has found the first job. */
  readonly path: string;
}

/** Reads again when `again` changes. An id may look like a key, so such a text is looked up as both. */
export function useJobs(selection: Required<Selection>, again: unknown): Listing {
  const { log, consumer, state, find, cursor } = selection;
  const pathWith = (query: Readonly<Record<string, string>>): string =>
    `${jobsPath(log)}?${new URLSearchParams(withoutEmpty({ consumer, state, ...query }))}`;
  const path = pathWith({ id: find, limit: "50", cursor });
  const keyPath = cursor === "" && isKey(find.trim()) ? pathWith({ key: find.trim() }) : null;
  const page = usePoll<JobPage>(path, pollMs, again);
  const byKey = usePoll<JobPage>(keyPath, pollMs, again);
  const problem = page.problem ?? byKey.problem;
  if (keyPath === null) return { value: page.value, problem, path };
  if (page.value === null || byKey.value === null) return { value: null, problem, path: keyPath };
  const found = byKey.value.jobs;
  const others = page.value.jobs.filter(({ key }) => key !== found[0]?.key);
  return {
    value: { ...page.value, jobs: [...found, ...others] },
    problem,
    path: found.length > 0 ? keyPath : path,
  };
}

function isKey(text: string): boolean {
  try {
    parseJobKey(text);
    return true;
  } catch {
    return false;
  }
}
