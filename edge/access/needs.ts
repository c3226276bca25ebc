/** The rights that calls need, and the error for one that is missing. */
import { CarillonError } from "../../core/errors.ts";
import { prefixEnd } from "../../services/machines/keys.ts";
import { binaryText } from "../../services/memory/text.ts";
import type { KeyRight } from "../../services/operations/operation.ts";
import { touchesInternal } from "./internal_keys.ts";

/** One right on one resource. Names and keys are decoded, so no spelling in a request can change their meaning. */
export type Need =
  /** `from ≤ key < to` in binary strings, one character per byte; `to` is null for no end. One key `k` is `[k, k\0)`. */
  | {
    readonly resource: "keys";
    readonly right: KeyRight | "history";
    readonly from: string;
    readonly to: string | null;
  }
  | { readonly resource: "log"; readonly right: LogRight; readonly name: string }
  /** The list of logs, which shows those that the caller may read or manage. */
  | { readonly resource: "catalog"; readonly right: "read" }
  | { readonly resource: "group"; readonly right: "send" | "listen"; readonly name: string }
  | { readonly resource: "cluster"; readonly right: "observe" | "admin" };

export type LogRight = "read" | "append" | "consume" | "manage";

/** It depends only on the request and the caller's token, so it reveals nothing that is stored. */
export function forbidden(need: Need, credential: string, cause = ""): CarillonError {
  const isInternal = need.resource === "keys" && need.from.startsWith("etcd/") && touchesInternal(need);
  const hint = isInternal ? ". Grants on etcd's leases and compaction hold only on the etcd port" : cause;
  const right = need.right === "locate" ? "read" : need.right;
  return new CarillonError(
    "forbidden",
    `Cannot serve this request: the caller lacks the right "${right}" on ${resourceOf(need)}; ` +
      `it is not among the grants of credential "${credential}"${hint}`,
    { facts: { resource: need.resource, right, credential } },
  );
}

function resourceOf(need: Need): string {
  switch (need.resource) {
    case "keys": {
      const { from, to } = need;
      if (from === "" && to === null) return "all keys";
      if (to === `${from}\0`) return `key ${quoted(from)}`;
      if (to !== null && to === prefixEnd(from)) return `all keys with the prefix ${quoted(from)}`;
      return `the keys from ${quoted(from)}${to === null ? "" : ` to ${quoted(to)}`}`;
    }
    case "log":
    case "group":
      return `${need.resource} ${JSON.stringify(need.name)}`;
    case "catalog":
      return "the list of logs";
    case "cluster":
      return "the cluster";
  }
}

function quoted(binary: string): string {
  return JSON.stringify(binaryText(binary.slice(0, 256)) + (binary.length > 256 ? "…" : ""));
}
