/** carillon queue jobs, and the commands that run, replay or cancel single jobs. */
import { CarillonError } from "../../../core/errors.ts";
import { errorFrom } from "../../../core/reasons.ts";
import type { JobChanged, JobInfo, JobsOptions, JobState, Queue } from "../../../services/api.ts";
import { parseJobKey } from "../../../services/queue/job_key.ts";
import { isId } from "../../../services/queue/times.ts";
import { jobInfoData } from "../../formats/documents.ts";
import { shellWord, shown } from "../../util/escape.ts";
import { type Call, exits, UsageError } from "../command.ts";
import { timeoutOf, withNode } from "../connect.ts";
import { type JobRow, jobRow, showJob, showTable } from "./job_output.ts";

type Verb = "run" | "replay" | "discard" | "cancel";
type Wanted = Pick<JobsOptions, "consumer" | "state" | "key" | "id">;

const states: readonly JobState[] = ["waiting", "delayed", "running", "backing-off", "dead"];
/** What other queues call these states. */
const otherStates: ReadonlyMap<string, JobState> = new Map([
  ["failed", "dead"],
  ["active", "running"],
  ["leased", "running"],
  ["scheduled", "delayed"],
  ["retry", "backing-off"],
  ["retrying", "backing-off"],
]);
const pageJobs = 1_000;

export function listJobs(call: Call): Promise<number> {
  const { output, operands: [, consumer] } = call;
  const wanted = { consumer, state: stateOf(call), key: call.text("key"), id: call.text("id") };
  if (wanted.key !== undefined && wanted.id !== undefined) call.fail("specify either --key or --id");
  if (wanted.key !== undefined) checkKey(call, wanted.key);
  const limit = call.number("limit", { min: 1 });
  const isLookup = (wanted.key ?? wanted.id) !== undefined;
  const width = isLookup ? Infinity : output.human ? 32 : 200;
  return withQueue(call, async (queue) => {
    const [documents, rows]: [unknown[], JobRow[]] = [[], []];
    let count = 0;
    for await (const jobs of pagesOf(call, queue, wanted, limit)) {
      if (output.format === "json") documents.push(...jobs.map((job) => jobInfoData("json", job)));
      else if (output.format === "ndjson") {
        for (const job of jobs) await output.json(jobInfoData("json", job));
      } else if (!output.human) await output.table([], jobs.map((job) => jobRow(job, width)));
      else if (!isLookup) rows.push(...jobs.map((job) => jobRow(job, width)));
      else {
        for (const [at, job] of jobs.entries()) {
          if (count + at > 0) await output.line();
          await showJob(output, job);
        }
      }
      count += jobs.length;
    }
    if (count === 0 && isLookup) throw await notFound(call, queue, "show", wanted);
    if (output.format === "json") await output.json(documents);
    else if (rows.length > 0) await showTable(output, rows);
    else if (count === 0) {
      const { text, next } = await absence(
        call,
        queue,
        wanted,
        `no job is ${wanted.state ?? "unfinished or dead"}`,
      );
      await output.note(`${text}; try: ${next}`);
    }
  });
}

export function runJobs(call: Call): Promise<number> {
  const [{ output, operands: [, key] }, id] = [call, call.text("id")];
  const given = [key, call.text("key"), id].filter((one) => one !== undefined);
  if (given.length !== 1) call.fail("specify either KEY or --id");
  if (id === undefined) return changeOne(call, "run", given[0]!);
  return withQueue(call, async (queue) => {
    // Each consumer has its own job with this id.
    const results: (JobChanged & Pick<JobInfo, "key" | "consumer">)[] = [];
    for await (const jobs of pagesOf(call, queue, { id })) {
      for (const { key, consumer } of jobs) {
        const result = { key, consumer, ...await queue.runJob(key, timeoutOf(call)) };
        if (result.changed && output.format === "text") await output.line(`${key} of ${consumer} is due now`);
        results.push(result);
      }
    }
    const refusals = results.flatMap(({ changed, key, state }) =>
      changed || state === undefined ? [] : [refusal(call, "run", key, state)]
    );
    const failure = results.some(({ changed }) => changed)
      ? undefined
      : refusals.pop() ?? await notFound(call, queue, "run", { id });
    for (const { message } of refusals) await output.note(message);
    if (failure !== undefined) throw failure;
    if (output.format !== "text") await output.list(results, [], () => []);
  });
}

/** `consumer`: the job must be one of this consumer. */
export function changeOne(call: Call, verb: Verb, key: string, consumer?: string): Promise<number> {
  checkKey(call, key);
  return withQueue(call, async (queue) => {
    const options = timeoutOf(call);
    if (consumer !== undefined || verb === "discard") {
      const job = (await pagesOf(call, queue, { consumer, key }).next()).value?.[0];
      if (job === undefined) throw await notFound(call, queue, verb, { consumer, key });
      // `cancelJob` would also drop a job that is not dead.
      if (job.state !== "dead") throw refusal(call, verb, key, job.state);
    }
    const result = await queue[verb === "run" ? "runJob" : verb === "replay" ? "replayJob" : "cancelJob"](
      key,
      options,
    );
    if (result.state === undefined) throw await notFound(call, queue, verb, { key });
    if (!result.changed) throw refusal(call, verb, key, result.state);
    const done = {
      run: `${key} is due now`,
      replay: `replayed ${key}`,
      discard: `discarded ${key}`,
      cancel: `cancelled ${key}`,
    };
    await call.output.result(result, done[verb]);
  });
}

/** Users put a key or a state where the consumer belongs. Any other error is returned as it is. */
export function explainConsumer(call: Call, error: unknown): unknown {
  const name = call.operands[1];
  const isMissing = error instanceof CarillonError && error.code === "not-found" &&
    name !== undefined && error.facts["consumer"] === name;
  if (!isMissing) return error;
  const state = states.find((one) => one === name) ?? otherStates.get(name);
  const verb = call.command.words[1]!;
  const discard = verb === "replay" && call.on("discard") ? ["--discard"] : [];
  const [text, next] = looksLikeKey(name)
    ? ["a job's key goes after --key", queueCommand(call, verb, [], ["--key", name, ...discard])]
    : verb !== "jobs"
    ? []
    : state !== undefined
    ? ["a state goes after --state", queueCommand(call, verb, [], ["--state", state])]
    : ["a job's id goes after --id", queueCommand(call, "ls")];
  if (text === undefined) return error;
  return errorFrom("not-found", {
    action: verb === "jobs" ? "list the jobs" : "replay the dead letters",
    text: `log "${call.operands[0]}" has no consumer "${name}"; ${text}`,
    next,
  });
}

export function looksLikeKey(text: string): boolean {
  try {
    parseJobKey(text);
    return true;
  } catch (error) {
    if (error instanceof CarillonError) return false;
    throw error;
  }
}

/** A command of `queue` for this command's log and cluster. */
export function queueCommand(
  call: Call,
  verb: string,
  operands: readonly string[] = [],
  flags: readonly string[] = [],
): string {
  return commandFor(call, `queue ${verb}`, operands, flags);
}

function commandFor(call: Call, command: string, more: readonly string[], own: readonly string[]): string {
  const operands = [call.operands[0]!, ...more];
  const target = ["url", "ca"].flatMap((name) =>
    call.text(name) === undefined ? [] : [`--${name}`, call.text(name)!]
  );
  const flags = [...own, ...target];
  const words = operands.some((one) => one.startsWith("-"))
    ? [...flags, "--", ...operands]
    : [...operands, ...flags];
  return `carillon ${command} ${words.map((word) => shellWord(word)).join(" ")}`;
}

function stateOf(call: Call): JobState | undefined {
  const given = call.text("state") ?? "";
  const meant = otherStates.get(given);
  if (meant !== undefined) {
    throw new UsageError(
      `Cannot use --state ${given}: the states are ${states.join(", ")}; did you mean "${meant}"?`,
      queueCommand(call, "jobs", call.operands.slice(1), ["--state", meant]),
    );
  }
  if (["done", "completed", "finished"].includes(given)) {
    throw new UsageError(
      `Cannot use --state ${given}: finished jobs are only counted, not listed`,
      queueCommand(call, "ls"),
    );
  }
  return call.choice("state", states);
}

/** The next command only reads, since the text may also be an offset, or part of a key. */
function checkKey(call: Call, key: string): void {
  try {
    parseJobKey(key);
  } catch (error) {
    if (!(error instanceof CarillonError)) throw error;
    throw new UsageError(
      `${error.message}. For the id with which a job was appended, use --id`,
      queueCommand(call, "jobs", [], /^\d+(-|$)/.test(key) || !isId(key) ? [] : idFlag(key)),
    );
  }
}

function idFlag(id: string): string[] {
  return id.startsWith("-") ? [`--id=${id}`] : ["--id", id];
}

async function withQueue(call: Call, work: (queue: Queue) => Promise<void>): Promise<number> {
  await withNode(
    call,
    (carillon) =>
      work(carillon.log(call.operands[0]!) as Queue).catch((error: unknown) => {
        throw explainConsumer(call, error);
      }),
  );
  return exits.fine;
}

/** No page is empty. */
async function* pagesOf(
  call: Call,
  queue: Queue,
  wanted: Wanted,
  left: number = Infinity,
): AsyncGenerator<readonly JobInfo[], void> {
  let cursor: string | undefined;
  do {
    const page = await queue.jobs({ ...timeoutOf(call), ...wanted, limit: Math.min(left, pageJobs), cursor });
    if (page.jobs.length > 0) yield page.jobs;
    left -= page.jobs.length;
    cursor = page.cursor;
  } while (cursor !== undefined && left > 0);
}

async function notFound(
  call: Call,
  queue: Queue,
  verb: Verb | "show",
  wanted: Wanted,
): Promise<CarillonError> {
  const { key, id, state, consumer } = wanted;
  const owner = consumer === undefined ? `log "${queue.name}"` : `consumer "${consumer}"`;
  const why = `${owner} has no ${state ?? "unfinished or dead"} job with this ${
    key === undefined ? "id" : "key"
  }`;
  return errorFrom("not-found", {
    action: `${verb} job ${shown(key ?? id!)}`,
    ...await absence(call, queue, wanted, why),
  });
}

/** Why nothing was found, and what to try. */
async function absence(
  call: Call,
  queue: Queue,
  { key, id, state, consumer }: Wanted,
  why: string,
): Promise<{ readonly text: string; readonly next: string }> {
  if (id !== undefined && looksLikeKey(id)) {
    return { text: `${why}, which looks like a key`, next: queueCommand(call, "jobs", [], ["--key", id]) };
  }
  if (consumer === undefined && (await queue.consumers(timeoutOf(call))).length === 0) {
    const remark = queue.name.endsWith("-failed")
      ? `. If it is a dead-letter log, name its queue instead: ${shown(queue.name.replace(/-failed$/, ""))}`
      : "";
    return {
      text: `log "${queue.name}" has no consumer, so its records are not jobs yet${remark}`,
      next: commandFor(call, "log read", [], []),
    };
  }
  const lookup = key !== undefined ? ["--key", key] : id === undefined ? [] : idFlag(id);
  if (state !== undefined || consumer !== undefined && lookup.length > 0) {
    return { text: why, next: queueCommand(call, "jobs", [], lookup) };
  }
  return {
    text: `${why}. Finished and cancelled jobs are not listed`,
    next: queueCommand(call, lookup.length > 0 ? "jobs" : "ls"),
  };
}

function refusal(call: Call, verb: Verb, key: string, state: JobState): CarillonError {
  const byKey = (verb: string): string => queueCommand(call, verb, [], ["--key", key]);
  const notDead = verb === "run" ? "" : ", not dead";
  const [text, next] = state === "dead"
    ? ["it is dead, so replay it instead", byKey("replay")]
    : state === "running"
    ? ["it is running, so wait until this attempt has ended", byKey("jobs")]
    : verb === "discard"
    ? [`it is ${state}${notDead}, so cancel it instead`, byKey("cancel")]
    : state === "waiting"
    ? [
      `it is waiting${notDead}, and already due; check that its consumer has a worker`,
      queueCommand(call, "ls"),
    ]
    : [`it is ${state}${notDead}; you can run it now instead`, queueCommand(call, "run", [key])];
  return errorFrom("check-failed", {
    action: `${verb} job ${key}`,
    text,
    remark: ". Nothing was changed",
    next,
  });
}
