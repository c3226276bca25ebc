/** Whether the pages of a listing, or the keys of `getMany`, may show different moments. */
import { CarillonError } from "../../core/errors.ts";
import type { LiveReadOptions } from "../api.ts";

/** That takes `live`, or a weak read, which would otherwise wait for other replicas. Throws `bad-request`. */
export function isLive(options: LiveReadOptions | undefined): boolean {
  const { live = false, at, strict, consistency, maxStalenessMs, session } = options ?? {};
  if (typeof live !== "boolean" || live && at !== undefined) {
    const why = at === undefined
      ? "it must be true or false"
      : "at selects one moment; leave one of them out";
    throw new CarillonError("bad-request", `Cannot use live ${JSON.stringify(live)}: ${why}`);
  }
  if (live || at !== undefined || strict === true) return live;
  return consistency === "local" ||
    consistency === undefined && maxStalenessMs !== undefined && session === undefined;
}
