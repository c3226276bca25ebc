/** `npm run findings`: lists the open findings, and fails while one blocks a release. */
import { CommandLine, exit } from "../harness/arguments.ts";
import { blocksRelease } from "./finding.ts";
import { findings } from "./findings.ts";
import { commandOf } from "./target.ts";

const usage = `npm run findings

Lists the entries of tests/search/findings.ts.
Exit code: 1 while one loses data, gives a wrong answer or lasts after healing, 2 for a usage error, and otherwise 0.`;

const commandLine = new CommandLine("list the findings", { values: [], flags: ["help"] });
if (commandLine.words.length > 0) commandLine.complain(`it takes no arguments:\n${usage}`);
if (commandLine.has("help")) {
  console.log(usage);
  exit(0);
}
for (const { name, harm, summary, seen: { commit, target, seed } } of findings) {
  console.log(
    `${name} (${harm})\n  ${summary}\n  In a checkout of ${commit}: ${commandOf(target, `--seed ${seed}`)}\n`,
  );
}
const blocking = findings.filter(blocksRelease).map(({ name }) => name);
console.log(`Open findings: ${findings.length}. To fix before a release: ${blocking.join(", ") || "none"}`);
exit(blocking.length === 0 ? 0 : 1);
