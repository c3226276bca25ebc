/** The implementation of `Job`, the format of job ids, and the format of dead-letter records. */
import { CarillonError } from "../../core/errors.ts";
import type { Job, JobNames } from "../api.ts";
import { OneRecord } from "../log/record.ts";
import type { StoredRecord } from "../machines/log/tail_run.ts";
import type { StoredNames } from "../machines/queue/jobs.ts";
import { binaryBytes } from "../memory/bytes.ts";
import type { Content } from "../memory/content.ts";
import { toBase64, utf8OrNull } from "../memory/text.ts";
import type { Cbor } from "../call/arguments/values.ts";
import type { LeasedRecord } from "../machines/queue/machine.ts";
import { stackLengthMax } from "./times.ts";

/** The fields encoded in a job id. */
export interface JobId extends LeasedRecord {
  readonly lease: number;
}

export class OneJob extends OneRecord implements Job {
  readonly id: string;
  readonly tries: number;
  /** A job from another node gets it with its other facts. */
  declare readonly key?: string;

  constructor(
    record: StoredRecord,
    { lease, tries, key }: Pick<JobId, "lease" | "tries"> & { readonly key?: string },
    cbor: Cbor,
  ) {
    super(record, cbor);
    this.id = formatJobId({ offset: record.offset, lease, tries });
    this.tries = tries;
    if (key !== undefined) this.key = key;
  }
}

/** The id or the schedule of a job, as users see it. */
export function namesOf(names: StoredNames | undefined): Omit<JobNames, "key"> | undefined {
  if (names === undefined) return undefined;
  const text = utf8OrNull(binaryBytes(names.id ?? names.schedule!)) ?? "";
  return names.id === undefined ? { schedule: text } : { appendedId: text };
}

export function formatJobId({ offset, lease, tries }: JobId): string {
  return `${offset}-${lease.toString(36)}-${tries}`;
}

/** Throws `bad-request`. */
export function parseJobId(id: string): JobId {
  const [, offset, lease, tries] = /^(\d{1,15})-([0-9a-z]{1,10})-(\d{1,5})$/.exec(id) ?? [];
  if (offset !== undefined) {
    return { offset: Number(offset), lease: parseInt(lease!, 36), tries: Number(tries) };
  }
  throw new CarillonError("bad-request", `Cannot use ${JSON.stringify(id)} as a job id: it is malformed`);
}

/** What lets a replay restore a job's key and names. `appendedAtMs` is the stored time. */
export type JobIdentity = Partial<JobNames> & { readonly appendedAtMs?: number | undefined };

/**
 * What goes to the dead-letter log: why the job failed, and its content. If both together are too large for a record, the
 * content follows as a record of its own. `content` is null if it has been trimmed or is corrupt.
 */
export function failureOf(
  { offset, tries }: LeasedRecord,
  { log, consumer, reason, stack, content, identity, bytesMax }: {
    readonly log: string;
    readonly consumer: string;
    readonly reason: string;
    readonly stack?: string | undefined;
    readonly content: Content | null;
    readonly identity: JobIdentity | undefined;
    readonly bytesMax: number;
  },
): { readonly record: Content; readonly original?: Content } {
  const facts = { log, offset, consumer, tries, reason };
  const written = (type: string | undefined, last?: Readonly<Record<string, string | true>>): Content => {
    // Scripts match how a letter begins and ends, so newer fields go between the type and the content.
    const encoded = (stack?: string): Uint8Array =>
      new TextEncoder().encode(JSON.stringify({ ...facts, type, ...identity, stack, ...last }));
    const bytes = encoded(stack ? String(stack).slice(0, stackLengthMax) : undefined);
    // The stack must not displace the content.
    return { type: "application/json", bytes: stack && bytes.byteLength > bytesMax ? encoded() : bytes };
  };
  if (content === null) return { record: written(undefined) };
  const { type, bytes } = content;
  const text = utf8OrNull(bytes);
  const whole = written(type, text === null ? { base64: toBase64(bytes) } : { text });
  if (whole.bytes.byteLength <= bytesMax) return { record: whole };
  return { record: written(type, { follows: true }), original: content };
}
