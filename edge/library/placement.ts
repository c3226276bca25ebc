/** Validates the arguments of `place` and `locate`, with the same errors for an embedded node and over HTTP. */
import type { Placement } from "../../services/api.ts";
import { AdminOptions } from "../admin/arguments.ts";
import { count, flag, nonEmpty, object, optional } from "../util/schema.ts";
import { checkArgument } from "./validated_admin.ts";

const placeOptions = optional(
  object({
    ...AdminOptions.entries,
    dryRun: optional(flag),
    keepHistory: optional(flag),
    insist: optional(flag),
    job: optional(count),
    lastJob: optional(count),
  }),
);
const locateOptions = optional(object({ ...AdminOptions.entries, local: optional(flag) }));

/** Unknown options are refused: ignoring a misspelled `dryRun` would move data. */
export function checkedPlacement(placement: Placement): Placement {
  return {
    async place(prefix, region, options) {
      checkArgument(nonEmpty, prefix, "prefix");
      checkArgument(nonEmpty, region, "region");
      checkArgument(placeOptions, options, "options");
      return await placement.place(prefix, region, options);
    },
    async locate(prefix, options) {
      checkArgument(nonEmpty, prefix, "prefix");
      checkArgument(locateOptions, options, "options");
      return await placement.locate(prefix, options);
    },
  };
}
