/** What a restore has done with the consumers of logs that existed before it. */
import { count } from "../../util/units.ts";

/** The counts are of unfinished jobs. */
export interface RestoredConsumer {
  readonly log: string;
  readonly consumer: string;
  /** `kept`: it has progress of its own. `placed`: it had none, or did not exist. `replaced`: by `--existing replace`. */
  readonly action: "kept" | "placed" | "replaced";
  /** Absent if it did not exist. */
  readonly before?: number;
  readonly saved: number;
  /** It includes the jobs that were appended after the backup. */
  readonly jobs: number;
  /** If it is kept: the backup's jobs whose offsets the log has used and trimmed, although it was shorter than the backup's. */
  readonly unverified?: number;
}

const linesMax = 20;

/** One line for each, for standard error. */
export function describeConsumers(all: readonly RestoredConsumer[], isDry = false): readonly string[] {
  const [was, has, had] = isDry ? ["would be", "would have", "has"] : ["was", "has", "had"];
  const lines = all.slice(0, linesMax).map(({ log, consumer, action, before, saved, jobs }) => {
    const name = `consumer "${consumer}" of log "${log}"`;
    const now = count(jobs, "unfinished job");
    if (action === "kept") return `${name} keeps its progress: it ${has} ${now}, and the backup has ${saved}`;
    const done = action === "placed" ? "placed as in the backup" : "moved back to the backup";
    // With `keep`, cancellations stay in force, so the difference is not the number of later jobs.
    const later = jobs === saved
      ? ""
      : jobs > saved && action === "replaced"
      ? `, ${jobs - saved} of them appended after the backup`
      : `, and the backup has ${saved}`;
    return `${name} ${was} ${done}: it ${has} ${now}${later}; ${
      before === undefined ? "it did not exist" : `it ${had} ${before}`
    }`;
  });
  if (all.length > linesMax) {
    lines.push(`and ${count(all.length - linesMax, "more consumer")}, which --json lists`);
  }
  for (const { log, consumer, unverified } of all.filter((one) => one.unverified).slice(0, linesMax)) {
    lines.push(
      `! Log "${log}" has used and trimmed the offsets of ${
        count(unverified!, "job")
      } that consumer "${consumer}" has in the backup. ` +
        "If the log was deleted and created again, these are missing: restore it again with --existing replace",
    );
  }
  return lines;
}
