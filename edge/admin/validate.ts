/**
 * Validates the arguments of `admin` calls, with the same errors for an embedded node and over HTTP. Like the data calls that delete,
 * these reject unknown fields: ignoring a misspelled `dryRun` or range bound would change the cluster.
 */
import { CarillonError } from "../../core/errors.ts";
import { copyOfData } from "../copies.ts";
import { refuseUndefined } from "../../services/machines/destructive.ts";
import { auditIdPattern, auditPageMax } from "../credentials/audit_record.ts";
import { parseName } from "../credentials/parse.ts";
import { didYouMean } from "../suggest.ts";
import type { Admin } from "./api.ts";

/** Throws CarillonError `bad-request`. */
type Rule = (value: unknown, parameter: string) => void;

function rule(expected: string, isValid: (value: unknown) => boolean): Rule {
  return (value, parameter) => {
    if (isValid(value)) return;
    const shown = typeof value === "string" ? ` ${JSON.stringify(value.slice(0, 100))}` : "";
    throw invalid(`Cannot use ${parameter}${shown}: it must be ${expected}`, parameter);
  };
}

function invalid(message: string, parameter: string): CarillonError {
  return new CarillonError("bad-request", message, { facts: { parameter } });
}

function optional(check: Rule): Rule {
  return (value, parameter) => value === undefined ? undefined : check(value, parameter);
}

function fields(rules: Readonly<Record<string, Rule>>): Rule {
  const known = Object.keys(rules);
  return (value, parameter) => {
    object(value, parameter);
    const unknown = Object.keys(value as object).find((field) => !known.includes(field))?.slice(0, 64);
    if (unknown !== undefined) {
      const hint = didYouMean(unknown, known);
      throw invalid(
        `Cannot use ${JSON.stringify(unknown)} in ${parameter}: the fields are ${known.join(", ")}${hint}`,
        unknown,
      );
    }
    for (const field of known) rules[field]!((value as Record<string, unknown>)[field], field);
  };
}

/** `limits`: the fields without which the call affects more. They may be undefined if one set of `instead` has values. */
function limitedBy(limits: readonly string[], instead: readonly (readonly string[])[], check: Rule): Rule {
  return (value, parameter) => {
    check(value, parameter);
    const given = (value ?? {}) as Record<string, unknown>;
    if (!instead.some((set) => set.every((field) => given[field] !== undefined))) {
      refuseUndefined(given, limits);
    }
  };
}

/** A lone surrogate has no UTF-8 form, so a URL would carry different text. */
const isText = (value: unknown): value is string =>
  typeof value === "string" && !/\p{Surrogate}/u.test(value);

const object = rule(
  "an object",
  (value) =>
    typeof value === "object" && value !== null &&
    Object.prototype.toString.call(value) === "[object Object]",
);
const text = rule("a string", isText);
const nonEmpty = rule("a non-empty string", (value) => isText(value) && value !== "");
// URL parsers resolve "." and ".." in a path, so the request would reach another route.
const name = rule(
  "the name of a node, group or region",
  (value) => isText(value) && !/^\.{0,2}$/.test(value),
);
// Over HTTP, a list is separated by commas and its items are trimmed.
const isList = (value: unknown): value is string[] =>
  Array.isArray(value) && value.length > 0 &&
  value.every((item) => isText(item) && item !== "" && item === item.trim() && !item.includes(","));
const names = rule("a list of one or more node names", isList);
const count = optional(
  rule("a positive integer", (value) => Number.isSafeInteger(value) && Number(value) > 0),
);
const flag = optional(rule("true or false", (value) => typeof value === "boolean"));
const eventId = optional(
  rule("the id of an event", (value) => isText(value) && /^[0-9a-z]{1,12}-\d{1,15}$/.test(value)),
);
const auditId = optional(
  rule("the id of an audit record", (value) => isText(value) && auditIdPattern.test(value)),
);
const auditLimit = optional(
  rule(
    `from 1 to ${auditPageMax}`,
    (value) => Number.isInteger(value) && Number(value) > 0 && Number(value) <= auditPageMax,
  ),
);
const existing = optional(rule("keep or replace", (value) => value === "keep" || value === "replace"));
const signal = optional(
  rule("an AbortSignal", (value) => typeof (value as AbortSignal | null)?.addEventListener === "function"),
);

/** The transport checks `timeoutMs`, as for every other call. */
function options(more: Readonly<Record<string, Rule>> = {}): Rule {
  return optional(fields({ signal, timeoutMs: () => {}, ...more }));
}

const call = { options: options() };
const change = { options: options({ dryRun: flag }) };
const recovery = {
  lost: names,
  options: options({ giveUp: optional(rule("a list of one or more regions or groups", isList)) }),
};
const range = limitedBy(
  ["prefix", "from", "to"],
  [["prefix"], ["from", "to"]],
  fields({
    from: optional(text),
    to: optional(rule("a string or null", (value) => value === null || isText(value))),
    prefix: optional(nonEmpty),
  }),
);
const logs = limitedBy(
  ["name", "prefix", "source"],
  [["name"], ["prefix"]],
  fields({ name: optional(nonEmpty), prefix: optional(nonEmpty), source: optional(nonEmpty) }),
);
const policy = {
  survive: optional(rule("node or region", (value) => value === "node" || value === "region")),
  // Over HTTP, a list of one of these words would be taken for the word.
  replicas: optional(rule(
    "home, all or a list of one or more regions",
    (value) =>
      value === "home" || value === "all" || isList(value) && !["home", "all"].includes(value.join()),
  )),
};
const update = fields({
  acceptors: optional(names),
  learners: optional(names),
  q1: count,
  q2: count,
  shape: optional(rule("star or ring", (value) => value === "star" || value === "ring")),
});

/** The parameters of each method, in order. */
const signatures: Readonly<Record<keyof Admin, Readonly<Record<string, Rule>>>> = {
  config: call,
  inviteNode: {
    name: nonEmpty,
    options: options({ dryRun: flag, region: optional(text), link: optional(text), http: optional(text) }),
  },
  removeNode: { name, ...change },
  replaceNode: { name, by: nonEmpty, ...change },
  drainNode: { name, ...change },
  undrainNode: { name, ...change },
  addRegion: {
    name,
    region: fields({ ...policy, prefix: optional(nonEmpty), group: optional(nonEmpty) }),
    ...change,
  },
  setRegion: { name, update: fields(policy), ...change },
  removeRegion: { name, removal: fields({ to: optional(nonEmpty), keepGroup: flag }), ...change },
  addGroup: { name: nonEmpty, roles: fields({ acceptors: names, learners: optional(names) }), ...change },
  setGroup: { name, update, ...change },
  removeGroup: { name, ...change },
  moveKeys: { group: name, range, ...change },
  cancelMoves: { group: name, range, ...change },
  moveLogs: { group: name, logs, ...change },
  cancelLogMoves: { group: name, logs, ...change },
  splitKeys: { key: nonEmpty, group: nonEmpty, ...change },
  mergeKeys: { key: nonEmpty, ...change },
  recoveryStatus: call,
  forceRecovery: recovery,
  finishRecovery: recovery,
  whoami: call,
  credentials: { options: options({ local: flag }) },
  audit: { options: options({ local: flag, limit: auditLimit, before: auditId }) },
  // The node validates the terms and the credentials.
  createToken: { name: parseName, terms: object, ...change },
  createIssuer: { name: parseName, terms: object, options: options({ dryRun: flag, replace: flag }) },
  importCredentials: {
    credentials: rule("a list", Array.isArray),
    options: options({ dryRun: flag, existing }),
  },
  revokeCredential: {
    name: parseName,
    options: limitedBy(["subject"], [], options({ dryRun: flag, subject: optional(nonEmpty) })),
  },
  links: call,
  writes: call,
  events: { options: options({ after: eventId, limit: count }) },
  followEvents: { options: optional(fields({ after: eventId, signal })) },
  readiness: call,
  metrics: call,
  backup: { options: options({ partial: flag }) },
};

/** Errors reject the returned promise, or are thrown by the first step of the returned stream. */
export function validated(admin: Admin): Admin {
  const methods = admin as unknown as Record<string, (...given: unknown[]) => unknown>;
  const wrapped = Object.entries(signatures).map(([method, signature]) => {
    const parameters = Object.entries(signature);
    const invoke = (given: readonly unknown[]): unknown => {
      parameters.forEach(([parameter, check], index) => check(given[index], parameter));
      if (given.slice(parameters.length).some((extra) => extra !== undefined)) {
        const expected = `${method}(${Object.keys(signature).join(", ")})`;
        throw invalid(`Cannot use ${given.length} arguments: the call is ${expected}`, "options");
      }
      return methods[method]!(...given);
    };
    const stream = async function* (...given: unknown[]): AsyncGenerator<unknown> {
      yield* invoke(given) as AsyncIterable<unknown>;
    };
    const promise = async (...given: unknown[]): Promise<unknown> => await invoke(given);
    const call = method === "followEvents" || method === "backup" ? stream : promise;
    return [method, (...given: unknown[]): unknown => call(...copyOfData(given))];
  });
  return Object.fromEntries(wrapped);
}
