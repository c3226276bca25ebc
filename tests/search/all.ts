/** `npm run search`: the long search. */
import { exit } from "../harness/arguments.ts";
import { rerunPlanted } from "../planted/copy.ts";
import { readOptions, runQuotas } from "./command.ts";
import { declaredMarks } from "./marks.ts";
import { releaseQuotas, searchQuotas } from "./quotas.ts";
import { rerunInCopy } from "./source.ts";

const script = "tests/search/all.ts";
const options = readOptions(
  "search",
  "Runs many seeds on a copy of the source, at the lowest priority, so that you can continue to work.\n" +
    "It records each outcome in .checks/search, and resumes from there while the source is the same.",
);
exit(
  await rerunInCopy(script) ?? await rerunPlanted(options.planted, script) ??
    await runQuotas(options.isRelease ? releaseQuotas : searchQuotas, declaredMarks(), options),
);
