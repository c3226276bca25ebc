/** `npm run bench`: selects a case by name and runs it. */
import process from "node:process";
import { didYouMean } from "../edge/util/suggest.ts";
import { cases, defaultCase } from "./command/cases.ts";
import { columns, usageError } from "./command/flags.ts";

const first = process.argv[2];
if (first === "--help" || first === "-h") {
  console.log(`Usage: npm run bench -- [case] [flags]

Cases:
${columns(Object.entries(cases))}

The default case is ${defaultCase}. For the flags of a case: npm run bench -- ${defaultCase} --help
Run npm run build first to measure the binary. Methods and results are in bench/README.md.`);
} else {
  const name = first === undefined || first.startsWith("-") ? defaultCase : first;
  if (!Object.hasOwn(cases, name)) {
    const hint = didYouMean(name, Object.keys(cases));
    usageError(`unknown case "${name}"${hint}\nList the cases with: npm run bench -- --help`);
  }
  await import(`./cases/${name.replaceAll("-", "_")}.ts`);
}
