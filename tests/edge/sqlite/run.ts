/** Runs the cases on any runtime, with the driver that the argument names. It prints only failures. */
import process from "node:process";
import { allCases } from "./all_cases.ts";
import { runCase } from "./cases.ts";

// Some cases provoke warnings.
console.warn = () => {};
const driver = await import(process.argv[2]!);
for (const [name, body] of Object.entries(allCases)) {
  await runCase(driver.DatabaseSync ?? driver.default, body).catch((error: unknown) => {
    console.log(name, error);
    process.exitCode = 1;
  });
}
