/** With `TEST_BINARY=/path/of/carillon`, tests that name no program run that one instead of the source. */
const path = process.env["TEST_BINARY"];

export const testedBinary: readonly string[] | undefined = path ? [path] : undefined;
