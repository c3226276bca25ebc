/** Refuses the options that a library call would ignore. */
import type { CarillonError } from "../../core/errors.ts";
import { errorFrom } from "../../core/reasons.ts";
import { unclearArgument } from "../../services/machines/destructive.ts";
import type { Known, Names, Rule } from "../../services/operations/options.ts";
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

/**
 * Throws `bad-request`, or `config` for `open`. `call` names the function, such as "kv.put". An unknown name is refused even
 * if its value is undefined, so that a misspelling shows in the first run.
 */
export function checkOptions(call: string, options: unknown, known: Names): void {
  if (options === undefined || options === null) return;
  const kind = Object.prototype.toString.call(options);
  if (kind !== "[object Object]") {
    const edit = options instanceof AbortSignal && "signal" in known ? "pass { signal }" : listed(known);
    const given = typeof options === "object" ? kind.slice(8, -1) : typeof options;
    throw refusal(call, "options", `${call} expects an object, and got a value of type ${given}; ${edit}`);
  }
  for (const name in options) {
    const rule = known[name];
    if (rule === true) {
      if (name === "ttlMs" || name === "delayMs") refuseTimestamp(call, name, (options as never)[name]);
      continue;
    }
    const problem = Object.hasOwn(known, name)
      ? rule!((options as Record<string, unknown>)[name], call, options)
      : `${call} has no such option (${advice(call, name, known)})`;
    if (problem !== null) throw refusal(call, name, problem);
  }
}

/** Only a program's own calls are checked: a restore must write the remaining TTL of a key, whatever it is. */
export function refuseTimestamp(call: string, name: string, ms: number): void {
  // The years 2025 to 2039, or a duration of 55 to 70 years. This layer has no clock.
  if (!(ms > 1.74e12 && ms < 2.2e12)) return;
  const edit = name === "delayMs" ? "pass a time as dueAt" : "subtract Date.now() from it";
  throw refusal(call, name, `${call} takes a duration, and ${ms} looks like a Unix time; ${edit}`);
}

function refusal(call: string, name: string, text: string): CarillonError {
  if (!call.startsWith("open")) return unclearArgument(name, text);
  const parameter = name.slice(0, 64);
  return errorFrom("config", { action: `use ${JSON.stringify(parameter)}`, text }, { facts: { parameter } });
}

function listed(known: Names): string {
  const names = Object.keys(known);
  return names.length === 0 ? "it takes no options" : `its options are ${names.join(", ")}`;
}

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
