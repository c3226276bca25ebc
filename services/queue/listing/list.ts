/** `Queue.jobs`: walks the consumers, and the sections of each, until a page is full. */
import { CarillonError } from "../../../core/errors.ts";
import { formatPosition } from "../../../core/position.ts";
import type { JobInfo, JobsOptions, JobsPage, JobState } from "../../api.ts";
import type { Context } from "../../call/context.ts";
import { parseCount } from "../../call/arguments/parse.ts";
import { checkTimed } from "../../call/time.ts";
import { parseConsumer } from "../../log/names.ts";
import { liveJob } from "../../machines/queue/one_job.ts";
import { listDead } from "../dead_jobs.ts";
import { ownerOf, parseJobKey } from "../job_key.ts";
import { parseId, recordsMax } from "../times.ts";
import { type Cursor, formatCursor, parseCursor } from "./cursor.ts";
import { findJob, type Wanted } from "./find.ts";
import { QueueReader } from "./job_info.ts";
import { type Section, sections, type Visit, visitsOf } from "./live_jobs.ts";

export const jobStates: readonly JobState[] = ["running", "backing-off", "delayed", "waiting", "dead"];
const limitDefault = 100;
/** The index entries that one page may visit. A section counts as `sectionVisits`, since it may ask another node. */
const visitsMax = 10_000;
const sectionVisits = 20;
const parts = [...sections, "dead"] as const;

export async function listJobs(context: Context, log: string, options: JobsOptions = {}): Promise<JobsPage> {
  const what = (): string => `list the jobs of log "${log}"`;
  checkTimed(context, what());
  const { consumer, state, key, id } = options;
  const refusal = (parameter: string, why: string): CarillonError =>
    new CarillonError("bad-request", `Cannot ${what()}: ${why}`, { facts: { parameter } });
  if (state !== undefined && !jobStates.includes(state)) {
    throw refusal("state", `${JSON.stringify(state)} is not a state; use one of ${jobStates.join(", ")}`);
  }
  if (key !== undefined && id !== undefined) throw refusal("id", "give either a key or an id");
  const owner = key === undefined ? undefined : parseJobKey(key).owner;
  const wanted = key !== undefined ? { key } : id !== undefined ? { id: parseId(id) } : undefined;
  const limit = parseCount(options.limit, limitDefault, recordsMax, "limit");
  const from = parseCursor(options.cursor, parts.length);
  if (consumer !== undefined) parseConsumer(consumer);
  return await QueueReader.read(context, log, options, what, async (reader) => {
    const { found, queues } = reader;
    if (consumer !== undefined && queues.consumer(found.name, consumer) === undefined) {
      throw new CarillonError("not-found", `Cannot ${what()}: it has no consumer "${consumer}"`, {
        facts: { log, consumer },
      });
    }
    const names = (consumer === undefined ? [...queues.of(found.name).keys()] : [consumer])
      .filter((name) => name >= from.consumer && (owner === undefined || ownerOf(log, name) === owner));
    const page = new Page(context, reader, log, { ...options, limit });
    const cursor = await page.fill(names, from, wanted);
    return {
      jobs: page.jobs,
      ...cursor !== null && { cursor: formatCursor(cursor) },
      position: formatPosition(found.replica.applied),
    };
  });
}

class Page {
  readonly jobs: JobInfo[] = [];
  readonly #context: Context;
  readonly #reader: QueueReader;
  readonly #log: string;
  readonly #limit: number;
  readonly #options: JobsOptions;
  #bytesLeft: number;
  #visitsLeft = visitsMax;

  constructor(
    context: Context,
    reader: QueueReader,
    log: string,
    options: JobsOptions & { readonly limit: number },
  ) {
    this.#context = context;
    this.#reader = reader;
    this.#log = log;
    this.#limit = options.limit;
    this.#options = options;
    this.#bytesLeft = context.limits.pageBytes;
  }

  /** Returns where the next page begins, or null. */
  async fill(names: readonly string[], from: Cursor, wanted: Wanted | undefined): Promise<Cursor | null> {
    const { state } = this.#options;
    for (const consumer of names) {
      for (const [part, section] of wanted === undefined ? parts.entries() : [[0, "found"] as const]) {
        const isFirst = consumer === from.consumer;
        if (isFirst && part < from.part || state !== undefined && (stateIn(section) ?? state) !== state) {
          continue;
        }
        const at: Cursor = isFirst && part === from.part ? from : { consumer, part };
        if (this.#visitsLeft <= 0) return at;
        this.#visitsLeft -= sectionVisits;
        const adding = section === "found"
          ? this.#addFound(at, wanted!)
          : section === "dead"
          ? this.#addDead(at)
          : this.#addLive(at, section);
        const rest = await adding.catch((error: unknown) => this.#ifForgotten(consumer, error));
        if (rest !== null) return rest;
      }
    }
    return null;
  }

  /** A consumer that the caller has not named may be forgotten while its page is read. */
  #ifForgotten(consumer: string, error: unknown): null {
    const isGone = error instanceof CarillonError && error.code === "not-found" &&
      error.facts["consumer"] === consumer;
    if (!isGone || this.#options.consumer !== undefined) throw error;
    return null;
  }

  get #isFull(): boolean {
    return this.jobs.length >= this.#limit || this.#bytesLeft <= 0;
  }

  #add(job: JobInfo | null): void {
    if (job === null) return;
    this.jobs.push(job);
    this.#bytesLeft -= job.bytes().byteLength;
  }

  async #addFound(at: Cursor, wanted: Wanted): Promise<Cursor | null> {
    const job = await findJob(
      this.#context,
      this.#reader,
      at.consumer,
      wanted,
      this.#options,
    );
    if (job === null || job.state !== (this.#options.state ?? job.state)) return null;
    if (this.#isFull) return at;
    this.#add(job);
    return null;
  }

  async #addLive(at: Cursor, section: Section): Promise<Cursor | null> {
    const { current, queues, found } = this.#reader;
    const consumer = queues.consumer(found.name, at.consumer);
    if (consumer === undefined) return null;
    // The records are read afterwards, because the state may change during a read.
    const visits: Visit[] = [];
    let next: Visit | undefined;
    for (const visit of visitsOf(current, at.consumer, consumer, section, at.rank ?? [0, 0])) {
      if (this.#visitsLeft-- <= 0 || visit.job && this.jobs.length + visits.length >= this.#limit) {
        next = visit;
        break;
      }
      if (visit.job !== undefined) visits.push(visit);
    }
    for (const { rank, job } of visits) {
      if (this.#isFull) return { ...at, rank };
      // Its state must be of the same moment as its id and its last error.
      const present = liveJob(this.#reader.current, at.consumer, job!.offset);
      if (present === undefined || present.state !== (this.#options.state ?? present.state)) continue;
      this.#add(await this.#reader.describe(at.consumer, present));
    }
    return next === undefined ? null : { ...at, rank: next.rank };
  }

  async #addDead(at: Cursor): Promise<Cursor | null> {
    const [limit, bytes] = [Math.max(1, this.#limit - this.jobs.length), Math.max(1, this.#bytesLeft)];
    const wanted = { cursor: at.dead, limit, bytes };
    const { jobs, cursor } = await listDead(
      this.#context,
      this.#log,
      at.consumer,
      wanted,
      this.#options,
    );
    if (this.#isFull && jobs.length > 0) return at;
    for (const job of jobs) this.#add(this.#reader.describeDead(at.consumer, job));
    return cursor === undefined ? null : { ...at, dead: cursor };
  }
}

function stateIn(section: Section | "dead" | "found"): JobState | undefined {
  return section === "found" ? undefined : section === "due" || section === "unreached" ? "waiting" : section;
}
