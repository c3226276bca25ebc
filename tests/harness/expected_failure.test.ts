/** The wrapper with which a test shows an open finding. */
import { expect, spyOn, test } from "bun:test";
import { expectedFailure } from "./expected_failure.ts";

const finding = "an-example";
const run = (body: () => unknown): Promise<void> => expectedFailure(finding, /still waits/, body)();

test("an expected failure passes only while its body fails with the symptom", async () => {
  using log = spyOn(console, "log").mockImplementation(() => {});
  await run(() => Promise.reject(new Error("it still waits")));
  expect(log.mock.calls).toEqual([[`(open) ${finding}`]]);
  await expect(run(() => Promise.reject(new Error("no such node")))).rejects.toThrow("no such node");
  await expect(run(() => {})).rejects.toThrow(`Cannot reproduce the finding "${finding}"`);
});
