/** Finds the quotas of a key or a log name. Names and prefixes are binary strings, and patterns are text. */
import { CarillonError } from "../../../core/errors.ts";
import type { Quota, QuotaRule } from "../../api/quota.ts";
import { textBinary } from "../../memory/text.ts";
import { meantPattern } from "./slips.ts";

export interface QuotaMatch {
  readonly prefix: string;
  /** Of the most specific rule that matches the prefix. */
  readonly pattern: string;
  readonly limits: Quota;
}

export const patternSegmentsMax = 16;
export const patternBytesMax = 512;

/** Throws `bad-request`. */
export function parsePattern(pattern: unknown): string {
  const refuse = (why: string): never => {
    const meant = typeof pattern === "string" && pattern.length <= patternBytesMax
      ? meantPattern(pattern)
      : "";
    const isOther = meant !== "" && meant !== pattern && meant !== `${pattern}/` &&
      !/[^/]\*|\*[^/]/.test(meant);
    const hint = isOther ? `; did you mean ${JSON.stringify(meant)}?` : "";
    throw new CarillonError(
      "bad-request",
      `Cannot use ${JSON.stringify(pattern)} as a pattern: ${why}${hint}`,
    );
  };
  if (typeof pattern !== "string" || !pattern.isWellFormed()) return refuse("it is not text");
  if (!pattern.endsWith("/")) refuse('it must end with a slash, as in "tenant/*/"');
  const segments = segmentsOf(pattern);
  if (segments.some((one) => one !== "*" && one.includes("*"))) refuse('"*" must be a whole segment');
  if (segments.length > patternSegmentsMax || textBinary(pattern).length > patternBytesMax) {
    refuse(`it may have at most ${patternSegmentsMax} segments and ${patternBytesMax} bytes`);
  }
  return pattern;
}

interface Branch {
  readonly next: Map<string, Branch>;
  match?: Omit<QuotaMatch, "prefix">;
}

/**
 * Of the rules that match one prefix, the most specific sets each limit: the one that has a name where the others have their
 * last asterisk. The quotas of nested prefixes all apply.
 */
export class QuotaRules {
  readonly all: readonly QuotaRule[];
  readonly #root: Branch = { next: new Map() };

  constructor(all: readonly QuotaRule[]) {
    this.all = all;
    for (const { pattern, keys, bytes, keyMemory, logs, ranges, localLogs } of all) {
      const segments = segmentsOf(textBinary(pattern));
      let branch = this.#root;
      for (const segment of segments) {
        if (!branch.next.has(segment)) branch.next.set(segment, { next: new Map() });
        branch = branch.next.get(segment)!;
      }
      const limits = Object.entries({ keys, bytes, keyMemory, logs, ranges, localLogs });
      branch.match = { pattern, limits: Object.fromEntries(limits.filter(([, one]) => one !== undefined)) };
    }
  }

  /** The prefixes of `name` that have a quota, shortest first. The name itself may be one. */
  matches(name: string): QuotaMatch[] {
    const matches: QuotaMatch[] = [];
    // The least specific comes first.
    let branches = [this.#root];
    for (let at = 0, end; branches.length > 0 && (end = name.indexOf("/", at)) >= 0; at = end + 1) {
      const parents = branches;
      const segment = name.slice(at, end);
      let found: Branch["match"];
      branches = [];
      for (const step of segment === "*" ? [segment] : ["*", segment]) {
        for (const parent of parents) {
          const branch = parent.next.get(step);
          if (branch === undefined) continue;
          branches.push(branch);
          const { match } = branch;
          if (match) found = found ? { ...match, limits: { ...found.limits, ...match.limits } } : match;
        }
      }
      if (found) {
        matches.push({ prefix: name.slice(0, end + 1), pattern: found.pattern, limits: found.limits });
      }
    }
    return matches;
  }

  /** Whether `matches` would find any. */
  covers(name: string): boolean {
    return someBranch(this.#root, name, 0, hasRule);
  }

  /** Whether no shorter or longer prefix has a quota for names under this one. */
  isOnly(prefix: string): boolean {
    return !someBranch(
      this.#root,
      prefix,
      0,
      (branch, at) => at < prefix.length ? hasRule(branch) : branch.next.size > 0,
    );
  }

  /** The quota of exactly this prefix. */
  of(prefix: string): QuotaMatch | undefined {
    const last = this.matches(prefix).at(-1);
    return last?.prefix === prefix ? last : undefined;
  }
}

/** Tests the branches that match the name up to some index, from `at` on. */
function someBranch(
  branch: Branch | undefined,
  name: string,
  at: number,
  test: (branch: Branch, at: number) => boolean,
): boolean {
  if (branch === undefined) return false;
  if (test(branch, at)) return true;
  const end = name.indexOf("/", at);
  if (end < 0) return false;
  const segment = name.slice(at, end);
  return someBranch(branch.next.get("*"), name, end + 1, test) ||
    segment !== "*" && someBranch(branch.next.get(segment), name, end + 1, test);
}

function hasRule({ match }: Branch): boolean {
  return match !== undefined;
}

function segmentsOf(pattern: string): string[] {
  return pattern.split("/").slice(0, -1);
}
