/**
 * Programs of the previous release keep working under sustained load, during a held upgrade and after it: through their own clients,
 * and embedded in this library. So do the backups, restores and exports of their command lines.
 */
import { isExhaustive } from "../harness/exhaustive.ts";
import { needsRelease } from "../harness/older_release.ts";
import { testMs } from "./kit.ts";
import { namesOf, phases, run, subjects } from "./sustained/run.ts";

for (const subject of subjects) {
  let outcomes: ReturnType<typeof run> | undefined;
  for (const phase of phases) {
    for (const name of namesOf(subject)) {
      const title = `${subject.version}, ${subject.flavour}, upgrade ${phase}: "${name}" works`;
      const body = async (): Promise<void> => {
        const failure =
          (await (outcomes ??= run(subject, { on: "current", isExhaustive }))).get(phase)![name];
        if (failure !== null) throw new Error(failure);
      };
      needsRelease(subject.commit)(title, body, testMs);
    }
  }
}
