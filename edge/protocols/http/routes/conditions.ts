/**
 * If-Match and If-None-Match: the compare-and-set of the store, as HTTP expresses it.
 *
 * A proxy that compresses a response changes its ETag, to `W/"…"` (nginx) or `"…-gzip"` (Apache, Caddy). HTTP does not
 * let such a weak tag match for a write, because it may stand for different bytes. Here a tag is the position of one
 * write, so a changed tag still identifies one value and is accepted.
 */
import { CarillonError } from "../../../../core/errors.ts";
import { formatPosition, parsePosition, start } from "../../../../core/position.ts";
import { badRequest, quote } from "../../../formats/problems.ts";

/**
 * - `always`: no condition.
 * - `absent`: `If-None-Match: *`, write only if there is no entry.
 * - `present`: `If-Match: *`, write only if there is an entry.
 * - `version`: `If-Match: "…", "…"`, write only over one of these versions. Newest first, at least one.
 */
export type Condition =
  | { readonly kind: "always" | "absent" | "present" }
  | { readonly kind: "version"; readonly versions: readonly [string, ...string[]] };

const always: Condition = { kind: "always" };

/** A version that no entry has. It stands for tags that Carillon has not issued. */
const never = formatPosition(start);

/** The condition of a write. Throws `bad-request`. */
export function writeCondition(headers: Headers): Condition {
  const match = headers.get("if-match");
  const noneMatch = headers.get("if-none-match");
  if (match === null && noneMatch === null) return always;
  if (match !== null && noneMatch !== null) {
    throw badRequest("Cannot use If-Match and If-None-Match together on a write");
  }
  if (noneMatch !== null) {
    if (noneMatch.trim() === "*") return { kind: "absent" };
    throw badRequest(
      `Cannot use If-None-Match ${
        quote(noneMatch)
      } on a write: only "*" is possible, which writes if there is no entry`,
    );
  }
  if (match!.trim() === "*") return { kind: "present" };
  const versions = versionsOf(match!);
  if (versions === null) {
    throw badRequest(`Cannot use If-Match ${quote(match!)}: it must be ETags in double quotes, or *`);
  }
  const [newest = never, ...others] = [...new Set(versions)].sort().reverse();
  // Each version is tried with a separate write, and an idempotency key identifies one write.
  if (others.length > 0 && headers.has("idempotency-key")) {
    throw badRequest("Cannot use Idempotency-Key with several versions in If-Match");
  }
  return { kind: "version", versions: [newest, ...others] };
}

/** For messages: what a condition expected to find. */
export function expectedBy(condition: Condition): string {
  if (condition.kind !== "version") return condition.kind === "absent" ? "nothing" : "an entry";
  return condition.versions[0] === never
    ? "a version that this store has never issued"
    : `version ${condition.versions.join(" or ")}`;
}

/**
 * The condition of a read: 304 if the client has this version already, otherwise null. Throws `check-failed` if
 * `If-Match` names other versions; RFC 9110 requires that check first.
 */
export function readCondition(headers: Headers, version: string): 304 | null {
  const match = headers.get("if-match");
  if (match !== null && !matches(match, version)) {
    throw new CarillonError(
      "check-failed",
      `Cannot satisfy If-Match ${quote(match)}: the version is ${version}`,
      { facts: { current: { version } } },
    );
  }
  const noneMatch = headers.get("if-none-match");
  return noneMatch !== null && matches(noneMatch, version) ? 304 : null;
}

function matches(list: string, version: string): boolean {
  return list.trim() === "*" || (versionsOf(list)?.includes(version) ?? false);
}

/** The versions in a list of tags, omitting tags that are not versions. Null if the text is not a list of tags. */
function versionsOf(list: string): string[] | null {
  const tag = /(?:W\/)?"([^"]*)"/g;
  if (!/^[\s,]*$/.test(list.replace(tag, ""))) return null;
  const versions = Array.from(
    list.matchAll(tag),
    ([, text]) => text!.replace(/--?(?:gzip|br|zstd|deflate)$/, ""),
  );
  return versions.filter((version) => parsePosition(version) !== null);
}
