/** The programs of sustained_programs.long.test.ts work on their own releases, so a failure there is a regression. */
import { expect } from "bun:test";
import { needsRelease } from "../harness/older_release.ts";
import { namesOf, phases, run, subjects } from "./sustained/run.ts";

for (const subject of subjects) {
  needsRelease(subject.commit)(
    `the ${subject.flavour} programs of ${subject.version} work on that release`,
    async () => {
      const passed = Object.fromEntries(namesOf(subject).map((name) => [name, null]));
      expect([...(await run(subject, { on: "own", isExhaustive: true })).values()]).toEqual(
        phases.map(() => passed),
      );
    },
    600_000,
  );
}
