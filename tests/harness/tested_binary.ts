/** With `TEST_BINARY=/path/of/carillon`, tests that name no program run that one instead of the source. */
import { existsSync } from "node:fs";

const path = process.env["TEST_BINARY"];
if (path && !existsSync(path)) throw new Error(`Cannot test ${path}: it does not exist. Run: npm run build`);

export const testedBinary: readonly string[] | undefined = path ? [path] : undefined;
