/**
 * Finds the options that a library call would silently ignore. Most calls warn about them and continue. A call that
 * deletes refuses them, because they may have been meant to limit it.
 */
import { durationWarnings } from "../../services/call/arguments/duration.ts";
import { refuseUndefined, unclearArgument } from "../../services/machines/destructive.ts";
import type { Known, Names, Rule } from "../../services/operations/options.ts";
import { printable } from "./escape.ts";
import { suggest } from "./suggest.ts";

/** Option names of other stores, and their equivalents here. The first one that the call accepts is suggested. */
const synonyms: ReadonlyMap<string, readonly string[]> = new Map(Object.entries({
  version: ["ifVersion"],
  versionstamp: ["ifVersion"],
  revision: ["ifVersion", "at", "after"],
  ifMatch: ["ifVersion"],
  cas: ["ifVersion"],
  entry: ["ifEntry"],
  expireIn: ["ttlMs"],
  expiresIn: ["ttlMs"],
  expirationTtl: ["ttlMs"],
  ex: ["ttlMs"],
  px: ["ttlMs"],
  offset: ["from", "expect"],
  from: ["start", "after"],
  to: ["end"],
  start: ["from"],
  end: ["to"],
  hostname: ["host"],
  count: ["limit", "batch"],
  maxBytes: ["bytes"],
  maxRecords: ["limit", "retention"],
  maxAttempts: ["maxTries"],
  visibilityTimeout: ["leaseMs"],
  path: ["data"],
  dir: ["data"],
  directory: ["data"],
  dataDir: ["data"],
  port: ["http"],
}));

const warned = new Set<string>();
/** Bounds memory and output if a program passes its data as options. */
const warningsMax = 100;

/** Prints each message once per process. */
export function warnOnce(message: string): void {
  if (warned.has(message) || warned.size >= warningsMax) return;
  warned.add(message);
  console.warn(`carillon: ${printable(message)}`);
}

/** Omits the value, so that a node's clients cannot use up its warnings. */
export function warnOfMonths(value: unknown, place: string): void {
  if (durationWarnings(value, place).length === 0) return;
  warnOnce(`the unit M in ${place} means minutes, not months; write m for minutes, or d for days`);
}

/** `call` names the function in warnings, such as "kv.put". */
export function checkOptions(call: string, options: unknown, known: Names): void {
  if (options === undefined || options === null) return;
  if (typeof options !== "object") {
    const names = Object.keys(known).join(", ");
    return warnOnce(
      `${call} got a ${typeof options} in place of an options object; its options are ${names}`,
    );
  }
  if (options instanceof AbortSignal) return warnOnce(`${call} ignores a bare AbortSignal; pass { signal }`);
  for (const name in options) {
    const rule = known[name];
    if (rule === true) continue;
    if (!Object.hasOwn(known, name)) warnUnknown(call, name, known);
    else {
      const problem = rule!((options as Record<string, unknown>)[name], call, options);
      if (problem !== null) warnOnce(problem);
    }
  }
}

/** Options of other calls that cannot limit a deletion. Programs often share one options object between calls. */
const harmless: ReadonlySet<string> = new Set([
  "signal",
  "timeout",
  "timeoutMs",
  "strict",
  "idempotencyKey",
  "consistency",
  "maxStalenessMs",
  "ttlMs",
  "keysOnly",
  "reverse",
]);

/** Throws `bad-request` where `checkOptions` would warn, unless the option cannot have been meant as a limit. */
export function refuseIgnored(call: string, options: unknown, known: Names): void {
  // `false` comes from `condition && { … }`.
  if (options === undefined || options === null || options === false || options instanceof AbortSignal) {
    return;
  }
  if (typeof options !== "object") {
    throw unclearArgument(String(options), `${call} expects an object there; ${listed(known)}`);
  }
  for (const name in options) {
    if (Object.hasOwn(known, name) || harmless.has(name)) continue;
    if (name === "after" && "consistency" in options) continue;
    if (name === "dryRun" && !asksForDryRun(options)) continue;
    throw unclearArgument(name, `${call} has no such option (${advice(call, name, known)})`);
  }
  if (!("ifEntry" in options)) refuseUndefined(options, ["ifVersion"]);
}

export function asksForDryRun(options: unknown): boolean {
  return Boolean((options as { readonly dryRun?: unknown } | null | undefined)?.dryRun);
}

function listed(known: Names): string {
  const names = Object.keys(known);
  return names.length === 0 ? "it takes no options" : `its options are ${names.join(", ")}`;
}

function warnUnknown(call: string, name: string, known: Names): void {
  // A repeated mistake must not pay for the search again.
  const id = `${call} ${name}`;
  if (searched.has(id) || warned.size >= warningsMax) return;
  searched.add(id);
  warnOnce(`${call} ignores the unknown option ${JSON.stringify(name)}; ${advice(call, name, known)}`);
}

const searched = new Set<string>();

function advice(call: string, name: string, known: Names): string {
  if (call === "open" && /^(urls?|endpoints?|servers)$/i.test(name)) {
    return "it starts a private node in this process. To connect to a running one, pass the URL itself: open(url)";
  }
  if (call.startsWith("txn.") && /^(if|version)/.test(name)) {
    return "use txn.check(key, entry) for a condition";
  }
  if (call.endsWith("deleteRange") && name === "dryRun") return "kv.count(range) counts the keys";
  const names = Object.keys(known);
  const meant = synonyms.get(name)?.find((one) => names.includes(one)) ??
    suggest(name.slice(0, 64), names) ?? suggest(`${name.slice(0, 64)}Ms`, names);
  if (meant === null) return listed(known);
  return `did you mean "${meant}"${meant.endsWith("Ms") ? " (in milliseconds)" : ""}?`;
}

/** For an option that is itself an options object, or a list of them. */
export function nested<T>(name: string, known: Known<T>): Rule {
  return (value, call) => {
    for (const one of Array.isArray(value) ? value : [value]) {
      if (typeof one === "object") checkOptions(`${call} (${name})`, one, known);
    }
    return null;
  };
}
