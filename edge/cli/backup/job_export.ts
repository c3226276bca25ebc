/** carillon log read --jobs, and the import of its output. Both use the blocks that a backup has for the log; see job_lines.ts. */
import { CarillonError } from "../../../core/errors.ts";
import { extended } from "../../../core/reasons.ts";
import type { CarillonWithAdmin } from "../../admin/api.ts";
import { type BackupSection, readBackup } from "../../backups/file/content.ts";
import { linesOfLog, sectionsOfLines } from "../../backups/file/job_lines.ts";
import { describeConsumers } from "../../backups/restore/consumer_report.ts";
import { Restore } from "../../backups/restore/restore.ts";
import { retriesOn } from "../../backups/restore/retry.ts";
import { count } from "../../util/units.ts";
import { type Call, exits } from "../command.ts";
import { timeoutOf, withNode } from "../connect.ts";
import { interruptible } from "../io/interruptible.ts";

const rangeFlags: readonly string[] = [
  "from",
  "limit",
  "bytes",
  "generation",
  "consistency",
  "after",
  "max-staleness",
];

export function exportJobs(call: Call): Promise<number> {
  const name = call.operands[0]!;
  const flag = rangeFlags.find((flag) => call.text(flag) !== undefined) ?? (call.on("clamp") && "clamp");
  if (flag) call.fail(`--jobs exports the whole log as it is now, so it cannot be combined with --${flag}`);
  if (call.output.format === "json") call.fail("--jobs prints lines, so use --ndjson instead of --json");
  return withNode(call, async (carillon) => {
    const { group } = await carillon.log(name).info(timeoutOf(call));
    const chunks = backupOf(call, carillon, name, group);
    await interruptible(call, "the export", async () => {
      for await (const line of linesOfLog(readBackup(chunks, "the export that the node sends"), name)) {
        await call.output.line(JSON.stringify(line));
      }
    });
    return exits.fine;
  });
}

/** The merge `rr` refuses `groups`. */
async function* backupOf(
  call: Call,
  { admin }: CarillonWithAdmin,
  log: string,
  group: string,
): AsyncGenerator<Uint8Array> {
  try {
    yield* admin.backup({ ...timeoutOf(call), groups: [group], log });
  } catch (error) {
    // A stream that has begun never ends with this code.
    if (!(error instanceof CarillonError) || error.code !== "bad-request") throw error;
    yield* admin.backup({ ...timeoutOf(call), log });
  }
}

/** `source`: the name of the input, in messages. */
export function importJobs(call: Call, lines: AsyncIterable<Uint8Array>, source: string): Promise<number> {
  const [name, group] = [call.operands[0]!, call.text("group")];
  if (call.on("append")) {
    call.fail("jobs keep their offsets, so an export with --jobs cannot be imported with --append");
  }
  return withNode(call, async (carillon) => {
    let savedName = name;
    async function* renamed(): AsyncGenerator<BackupSection> {
      for await (const section of sectionsOfLines(lines, source, call.clock.unixMs())) {
        if (section.kind !== "log") yield section;
        else {
          savedName = section.content.name;
          yield { kind: "log", content: { ...section.content, name, group: group ?? "" } };
        }
      }
    }
    const restore = new Restore(carillon, {
      keep: true,
      groups: group === undefined ? [] : [group],
      writeEntries: () => Promise.resolve({ written: 0, existing: 0 }),
      withRetries: retriesOn(call.runtime),
      ...timeoutOf(call),
    });
    const { counts, consumers, problems } = restore;
    await interruptible(call, "the import", () => restore.run(renamed())).catch((error: unknown) => {
      if (!(error instanceof CarillonError) || counts.logs === 0) throw error;
      const remark =
        `; ${
          count(counts.records, "record")
        } had been written, and the log's workers may get no jobs until you import the complete export, ` +
        `or run: carillon queue forget ${name} carillon-restore`;
      throw extended(error, { remark }, { outcome: "unknown", facts: { written: counts.records } });
    });
    const { records: written, existing } = counts;
    for (const line of describeConsumers(consumers)) await call.output.note(line);
    if (problems.size > 0) {
      throw new CarillonError(
        "exists-differently",
        `${problems.get(name)}; ${count(written, "record")} had been written`,
        {
          outcome: counts.logs > 0 ? "applied" : "none",
          facts: { log: name, written, jobs: true },
        },
      );
    }
    if (savedName !== name) {
      await call.output.note(
        `! The jobs have other keys than in log "${savedName}", since a key depends on the log's name`,
      );
    }
    if (call.output.format !== "text") {
      await call.output.json({ written, existing, ...consumers.length > 0 && { consumers } });
    } else {
      const left = existing === 0 ? "" : `; ${existing} already existed`;
      await call.output.note(`imported ${count(written, "record")} and the log's jobs${left}`);
    }
    return exits.fine;
  });
}
