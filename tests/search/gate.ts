/** `npm run gate`: the seeds that every change has to pass. */
import { exit } from "../harness/arguments.ts";
import { rerunPlanted } from "../planted/copy.ts";
import { readOptions, runQuotas } from "./command.ts";
import { gateQuotas } from "./quotas.ts";

const options = readOptions("gate", "Runs the seeds that every change has to pass, for a few minutes.");
exit(await rerunPlanted(options.planted, "tests/search/gate.ts") ?? await runQuotas(gateQuotas, [], options));
