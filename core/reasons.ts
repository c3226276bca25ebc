/** Why something failed or waits, as data. Code branches on a reason's `kind`, and never on a sentence. */
import { CarillonError, type ErrorCode, type ErrorDetails, restated } from "./errors.ts";
import type { ErrorKind, NotReadyKind, PendingKind } from "./reason_kinds.ts";

/** The cause of an error, of a pending change or of a node that is not ready. An error has it as `facts.because`. */
export interface Reason {
  /** A stable name, such as `has-quorum`. Later releases add kinds. */
  readonly kind: string;
  /** The name of the node, group, region, log or file that it is about. */
  readonly subject?: string;
  /** For people. In an error, the cause without the outcome or advice; in a list, the whole sentence. */
  readonly text: string;
  /** The command to run next, which works when pasted. */
  readonly next?: string;
}

export type PendingReason = Reason & { readonly kind: PendingKind };
export type NotReadyReason = Reason & { readonly kind: NotReadyKind };

/** Undefined for an error that states none. */
export function reasonOf(error: unknown): Reason | undefined {
  if (!(error instanceof CarillonError)) return undefined;
  const reason = error.facts["because"] as Partial<Reason> | null | undefined;
  return typeof reason?.kind === "string" && typeof reason.text === "string" ? reason as Reason : undefined;
}

/** The parts of the message "Cannot ACTION: TEXT" + REMARK + "; try: NEXT   (NOTE)". */
export interface Parts {
  /** Default: the error's code. */
  readonly kind?: ErrorKind | ErrorCode | undefined;
  /** Only a name that the message has too, or that every caller may see. */
  readonly subject?: string | undefined;
  /** Without it, `text` begins the message. */
  readonly action?: string | undefined;
  readonly text: string;
  /** The outcome and advice, with the punctuation before them, such as ". Nothing was changed". */
  readonly remark?: string | undefined;
  readonly next?: string | undefined;
  /** What `next` does. */
  readonly note?: string | undefined;
}

/** Builds an error whose facts hold the parts of its message, so that they reach peers and clients. */
export function errorFrom(code: ErrorCode, parts: Parts, details: ErrorDetails = {}): CarillonError {
  const facts = { ...details.facts, ...factsFrom(code, parts) };
  return new CarillonError(code, messageFrom(parts), { ...details, facts });
}

/** The same failure with some parts replaced; `undefined` removes one. `details`: as for `restated`. */
export function reworded(
  error: CarillonError,
  changes: Partial<Parts>,
  details: ErrorDetails = {},
): CarillonError {
  const parts = { ...partsOf(error), ..."next" in changes && { note: undefined }, ...changes };
  const facts = { ...details.facts, ...factsFrom(error.code, parts) };
  return restated(error, messageFrom(parts), { ...details, facts });
}

/** Like `reworded`, but `remark` is added to the one that the error has. */
export function extended(
  error: CarillonError,
  changes: Partial<Parts> & { readonly remark: string },
  details: ErrorDetails = {},
): CarillonError {
  return reworded(error, { ...changes, remark: (partsOf(error).remark ?? "") + changes.remark }, details);
}

/** Shows a value that the error quotes, such as a key or position in its facts, as `shown`. Null if it quotes none. */
export function substituted(
  error: CarillonError,
  value: string,
  shown: string,
  details: ErrorDetails = {},
): CarillonError | null {
  const inLast = (text: string): string => {
    const at = text.lastIndexOf(value);
    return text.slice(0, at) + shown + text.slice(at + value.length);
  };
  const parts = reasonOf(error) && partsOf(error);
  const name = (["remark", "text", "action"] as const).find((name) => parts?.[name]?.includes(value));
  if (name !== undefined) return reworded(error, { [name]: inLast(parts![name]!) }, details);
  return error.message.includes(value) ? restated(error, inLast(error.message), details) : null;
}

/** Works for every error, also for one that was built from a message alone. */
export function partsOf(error: CarillonError): Parts {
  // A later release's kind is passed on as it is.
  const reason = reasonOf(error) as Parts | undefined;
  const parts = reason && { ...error.facts["wording"] as object, ...reason };
  // `restated` changes an error's message, and keeps its facts.
  if (parts !== undefined && messageFrom(parts) === error.message) return parts;
  return { kind: reason?.kind, subject: reason?.subject, ...splitMessage(error.message) };
}

/** The parts always add up to the message. */
function splitMessage(message: string): Parts {
  const [, body = message, next] = /^(.*); try: (carillon .+)$/s.exec(message) ?? [];
  const at = body.search(/[;,.] (nothing was|the write) /i);
  const statement = at < 0 ? body : body.slice(0, at);
  const [, action, text = statement] = /^Cannot (.*?): (.*)$/s.exec(statement) ?? [];
  return {
    ...action !== undefined && { action },
    text,
    remark: body.slice(statement.length),
    ...next !== undefined && { next },
  };
}

/** The message without its remark and next command. */
export function statementOf(error: CarillonError): string {
  return messageFrom({ ...partsOf(error), remark: undefined, next: undefined });
}

/** The message without its next command. */
export function withoutNext(error: CarillonError): string {
  return messageFrom({ ...partsOf(error), next: undefined });
}

/** The next command as it is shown, with its note. */
export function nextOf({ next, note }: Parts): string | undefined {
  return next === undefined || note === undefined ? next : `${next}   (${note})`;
}

export function messageFrom(parts: Parts): string {
  const { action, text, remark = "", next } = parts;
  const statement = action === undefined ? text : `Cannot ${action}: ${text}`;
  return `${statement}${remark}${next === undefined ? "" : `; try: ${nextOf(parts)}`}`;
}

/** For subclasses, which cannot use `errorFrom`. */
export function factsFrom(
  code: ErrorCode,
  { kind = code, subject, text, next, action, remark, note }: Parts,
): Record<string, unknown> {
  return { because: defined({ kind, subject, text, next }), wording: defined({ action, remark, note }) };
}

function defined(fields: object): object {
  return Object.fromEntries(Object.entries(fields).filter(([, value]) => value !== undefined));
}
