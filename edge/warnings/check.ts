/**
 * Finds the options that a library call would silently ignore. Most calls warn about them and continue. A call that
 * deletes refuses them, because they may have been meant to limit it.
 */
import { copyOfOperand, copyOfOptions } from "../copies.ts";
import { refuseUndefined, unclearArgument } from "../../services/machines/destructive.ts";
import { suggest } from "../suggest.ts";
import { printable } from "../escape.ts";

/** Checks the value of a known option, and returns what is wrong with it, or null. */
export type Rule = (value: unknown, call: string) => string | null;

/** Every option of `T`, so that the compiler reports one that is missing. */
export type Known<T> = { readonly [Name in T extends unknown ? keyof T : never]-?: true | Rule };

type Names = Readonly<Record<string, true | Rule>>;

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
      const problem = rule!((options as Record<string, unknown>)[name], call);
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
  "ttlMs",
  "keysOnly",
  "reverse",
]);

/** Throws `bad-request` where `checkOptions` would warn, unless the option cannot have been meant as a limit. */
function refuseIgnored(call: string, options: unknown, known: Names): void {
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

/** For an option whose absence changes what the call means, and which is easily undefined by accident. */
export function defined(consequence: string): Rule {
  return (value, call) => value === undefined ? `${call} got ${consequence}` : null;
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

type Method = (...parameters: never[]) => unknown;

/** A method's parameters up to its options: null for one that is not checked. `returns` may wrap its result. */
interface Call<Result> {
  readonly takes: readonly (Names | null)[];
  /**
   * `deletes`: it rejects options that it would ignore. `writes`: it does so if they ask for a dry run, or if a step
   * has added a deletion. `adds-deletion`: such a step of a transaction, which throws. `prepares`: another step, or
   * a call that returns a handle. It throws for a dry run, and a later deletion rejects its other ignored options.
   */
  readonly effect?: "deletes" | "writes" | "adds-deletion" | "prepares";
  readonly returns?: (result: Result, refusal: Error | null) => Result;
}

/** Every method of `T`, so that the compiler reports one that is missing. */
export type Calls<T> = {
  readonly [Name in keyof T as T[Name] extends Method ? Name : never]: Call<
    T[Name] extends (...parameters: never[]) => infer Result ? Result : never
  >;
};

/**
 * Returns a function that wraps the methods of an object: each checks its options and then calls the original with
 * copies of its arguments. The original calls its own methods unchecked, so the options that Carillon passes internally
 * cause no warnings.
 */
export function checking<T extends object>(
  prefix: string,
  calls: Calls<T>,
): (target: T, pending?: Error | null) => T {
  const list = Object.entries(calls as Record<string, Call<unknown>>)
    .map(([name, { takes, effect, returns }]) => ({ name, call: prefix + name, takes, effect, returns }));
  return (target, pending = null) => {
    // Logs and consumers have a name; everything else of these interfaces is a method.
    const wrapper: Record<string, unknown> = "name" in target ? { name: target.name } : {};
    let hasDeletion = false;
    for (const { name, call, takes, effect, returns } of list) {
      const method = (target as Record<string, (...given: unknown[]) => unknown>)[name]!;
      wrapper[name] = (...given: unknown[]): unknown => {
        const options = given[takes.length - 1];
        // An ignored option of an earlier call, such as a condition on `txn.put`, may be meant to limit a deletion.
        const refusal = pending ??
          (effect === "prepares" && options !== undefined ? refusalOf(call, given, takes) : null);
        const deletes = effect === "deletes" || effect === "writes" && hasDeletion;
        if (effect === "adds-deletion" || effect === "prepares" && asksForDryRun(options)) {
          refuseAllIgnored(call, given, takes);
          hasDeletion = true;
        } else if (deletes || effect === "writes" && asksForDryRun(options)) {
          const error = refusalOf(call, given, takes) ?? refusal;
          if (error !== null) return Promise.reject(error);
        }
        for (let at = 0; at < given.length && at < takes.length; at++) {
          if (takes[at] !== null) checkOptions(call, given[at], takes[at]!);
        }
        const copies = given.map((one, at) => takes[at] ? copyOfOptions(one, takes[at]) : copyOfOperand(one));
        const result = method.apply(target, copies);
        if (result !== target) return returns === undefined ? result : returns(result, refusal);
        pending = refusal;
        return wrapper;
      };
    }
    return wrapper as T;
  };
}

function refusalOf(call: string, given: readonly unknown[], takes: Call<unknown>["takes"]): Error | null {
  try {
    refuseAllIgnored(call, given, takes);
    return null;
  } catch (error) {
    return error as Error;
  }
}

function refuseAllIgnored(call: string, given: readonly unknown[], takes: Call<unknown>["takes"]): void {
  // `keys.map(kv.delete)` also passes an index and the array; `forEach` of a set, the key again and the set.
  const isCallback = typeof given[1] === "number" && Array.isArray(given[2]) || given[2] instanceof Set;
  const count = isCallback ? 1 : given.length;
  for (let at = 0; at < count; at++) {
    if (takes[at] !== null) refuseIgnored(call, given[at], takes[at] ?? {});
  }
}
