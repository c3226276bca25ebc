/** `npm run findings`: lists the open findings, and fails while one blocks a release. */
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { CommandLine, exit } from "../harness/arguments.ts";
import { blocksRelease, type Evidence, harms } from "./finding.ts";
import { findings } from "./findings.ts";
import { commandOf } from "./target.ts";

const usage = `npm run findings

Lists the known defects in tests/search/findings.ts, each with a command that shows it or its place in the code.
These harms block a release: ${
  Object.entries(harms).flatMap(([harm, blocks]) => blocks ? [harm] : []).join(", ")
}.
Exit code: 1 while a finding blocks a release, 2 for a usage error or an unknown harm, and otherwise 0.`;

const commandLine = new CommandLine("list the findings", { values: [], flags: ["help"] });
if (commandLine.words.length > 0) commandLine.complain(`it takes no arguments:\n${usage}`);
if (commandLine.has("help")) {
  console.log(usage);
  exit(0);
}
// Bun does not check types, and a mistyped harm would be neither listed nor blocking.
for (const { name, harm } of findings.filter(({ harm }) => !(harm in harms))) {
  commandLine.complain(`${name} has the harm "${harm}". Use one of: ${Object.keys(harms).join(", ")}`);
}
for (const { name, evidence } of findings) {
  if (evidence.kind !== "seed" || evidence.cause && evidence.test) continue;
  commandLine.complain(`${name} has a seed, so it needs a \`cause\` and a \`test\`: see CONTRIBUTING.md`);
}
// The worst come last, where a terminal or the end of a log shows them.
for (const [harm, blocks] of Object.entries(harms).reverse()) {
  const group = findings.filter((finding) => finding.harm === harm);
  if (group.length > 0) {
    console.log(`== ${harm}: ${group.length}${blocks ? ", TO FIX BEFORE A RELEASE" : ""} ==\n`);
  }
  for (const { name, summary, evidence } of group) {
    console.log(`${name} (${harm})\n  ${summary}\n  ${describe(evidence)}\n`);
  }
}
const blocking = findings.filter(blocksRelease).map(({ name }) => name);
console.log(`Open findings: ${findings.length}. To fix before a release: ${blocking.join(", ") || "none"}`);
exit(blocking.length === 0 ? 0 : 1);

function describe(evidence: Evidence): string {
  switch (evidence.kind) {
    case "seed": {
      const { commit, target, seed } = evidence.seen;
      return [
        describe({ kind: "code", ...evidence.cause }),
        describe({ kind: "test", file: evidence.test }),
        `In a checkout of ${commit}: ${commandOf(target, `--seed ${seed}`)}`,
      ].join("\n  ");
    }
    case "test":
      return `Expected failure: npx bun test --timeout 600000 ./${evidence.file}`;
    case "code": {
      const file = join(import.meta.dir, "../..", evidence.file);
      if (!existsSync(file)) return `Place: ${evidence.file}, which does not exist`;
      const lines = readFileSync(file, "utf8").split("\n");
      const index = lines.findIndex((line) => line.includes(evidence.quote));
      return `Place: ${evidence.file}${index < 0 ? "" : `:${index + 1}`}`;
    }
  }
}
