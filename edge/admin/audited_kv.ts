/** Records purges in the audit trail. Unlike other writes, they cannot be undone, and leave nothing in the history. */
import type { PurgingKv } from "../../services/api.ts";
import { InvokedKv, kvOperations } from "../../services/operations/kv.ts";
import { callOn, type Operation } from "../../services/operations/operation.ts";
import type { AuditTrail } from "../security/credentials/audit.ts";
import type { Identity } from "../security/credentials/record.ts";
import { auditedRequest } from "./audited.ts";

export function auditedKv(
  kv: PurgingKv,
  trail: () => AuditTrail,
  caller: Pick<Identity, "name" | "subject">,
): PurgingKv {
  return new InvokedKv({
    invoke<Args extends unknown[], Result>(operation: Operation<Args, Result>, args: Args): Result {
      if (operation !== kvOperations.purge as unknown) return callOn(kv, operation, args);
      const request = auditedRequest(caller, "purge", "keys", namesIn(args[0]));
      return trail().record(request, () => callOn<Promise<unknown>>(kv, operation, args)) as Result;
    },
  });
}

/** The range has not been validated yet. */
function namesIn(range: unknown): object {
  const { key, prefix, start, end, everything } = Object(range);
  return Object.fromEntries(
    Object.entries({ key, prefix, start, end, everything })
      .map(([name, bound]) => [name, bound instanceof Uint8Array ? new TextDecoder().decode(bound) : bound]),
  );
}
