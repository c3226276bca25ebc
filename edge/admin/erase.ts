/** `erase` at the node in this process. A call that starts one is audited. */
import { CarillonError } from "../../core/errors.ts";
import type { PrefixErasing } from "../../services/api.ts";
import type { Identity } from "./api.ts";
import { auditedRequest } from "./audited.ts";
import type { AdminSources } from "./local.ts";

export function localErase(
  { cluster, audit }: Pick<AdminSources, "cluster" | "audit">,
  caller: Pick<Identity, "name" | "subject">,
): PrefixErasing["erase"] {
  return async (prefix, options = {}) => {
    if (cluster?.eraser === undefined) {
      throw new CarillonError("config", "Cannot erase a prefix: this node has no configuration group");
    }
    const flags = {
      severalTenants: options.severalTenants || undefined,
      unplace: options.unplace || undefined,
    };
    return await cluster.eraser.erase(
      prefix,
      options,
      ({ keys, logs }, start) =>
        audit.record(auditedRequest(caller, "erase", prefix, { keys, logs, ...flags }), start),
    );
  };
}
