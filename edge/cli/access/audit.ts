/** carillon audit: prints the newest records of the audit trail, oldest first. */
import { auditPageMax, type AuditRecord } from "../../security/credentials/audit_record.ts";
import { type Call, exits } from "../command.ts";
import { timeoutOf, withNode } from "../connect.ts";

export function audit(call: Call): Promise<number> {
  const { output } = call;
  const wanted = call.number("limit", { min: 1 }) ?? 100;
  return withNode(call, async ({ admin }) => {
    const records: AuditRecord[] = [];
    while (records.length < wanted) {
      const limit = Math.min(wanted - records.length, auditPageMax);
      const page = await admin.audit({
        ...timeoutOf(call),
        limit,
        before: records.at(-1)?.id,
        local: call.on("local"),
      });
      records.push(...page.records);
      if (page.records.length < limit) break;
    }
    records.reverse();
    if (output.format === "json") await output.json({ records });
    else if (output.format === "ndjson") { for (const record of records) await output.json(record); }
    else {
      await output.table(
        ["TIME", "NODE", "BY", "ACTION", "TARGET", "OUTCOME", "DETAILS"],
        records.map(({ at, node, by, subject, action, target, outcome, error, details }) => [
          at,
          node,
          subject === undefined ? by : `${by} (${subject})`,
          action,
          target || null,
          error === undefined ? outcome : `${outcome} (${error})`,
          details || null,
        ]),
      );
    }
    return exits.fine;
  });
}
