/** The seed of tests with random input. `.ci/run` derives TEST_SEED from the source, so that its runs agree. */
import process from "node:process";

export const testSeed: number = Number(process.env["TEST_SEED"] || Math.floor(Math.random() * 1_000_000_000));
