/** The validation of leases and delays. */
import { expect, test } from "bun:test";
import { parseJobOptions, parseLease } from "../../../services/queue/times.ts";
import { parseWork } from "../../../services/queue/work_options.ts";

test("a refusal shows the duration that was given", () => {
  expect(() => parseJobOptions({ delayMs: null as never })).toThrow("Cannot use delayMs null:");
  expect(() => parseLease(null as never)).toThrow("Cannot use leaseMs null:");
  expect(() => parseLease("5s" as never)).toThrow("Cannot use leaseMs 5s:");
  expect(() => parseWork(() => {}, { timeLimitMs: null as never })).toThrow("Cannot use timeLimitMs null:");
});
