/**
 * Programs of earlier releases keep working under sustained load, during a held upgrade and after it: through their own clients,
 * and embedded in this library. So do the backups, restores and exports of their command lines.
 */
import { isExhaustive } from "../harness/exhaustive.ts";
import { expectedFailure } from "../harness/expected_failure.ts";
import { needsRelease } from "../harness/older_release.ts";
import { namesOf, phases, run, subjects } from "./sustained/run.ts";

type Body = () => Promise<void>;

for (const subject of subjects) {
  let outcomes: ReturnType<typeof run> | undefined;
  for (const phase of phases) {
    for (const name of namesOf(subject)) {
      const title = `${subject.version}, ${subject.flavour}, upgrade ${phase}: "${name}" works`;
      const body: Body = async () => {
        const failure =
          (await (outcomes ??= run(subject, { on: "current", isExhaustive }))).get(phase)![name];
        if (failure !== null) throw new Error(failure);
      };
      needsRelease(subject.commit)(title, withOpenFinding(title, body), 600_000);
    }
  }
}

function withOpenFinding(title: string, body: Body): Body {
  if (!title.startsWith("0.3.0")) return body;
  if (title.includes('finished: "backup with a reminder"')) {
    return expectedFailure("old-backup-restore-fails", /"backup restore".*jobs-that-need-carillon/s, body);
  }
  return body;
}
