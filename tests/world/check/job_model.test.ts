/** The model of a job accepts what concurrency explains, and nothing else. */
import { expect, test } from "bun:test";
import type { JobInfo } from "../../../services/api.ts";
import { timeOfMajor } from "../../../services/machines/log/time.ts";
import * as model from "./job_model.ts";

const lease = 5_000_000;
const now: model.Span = [timeOfMajor(lease), timeOfMajor(lease)];
const event = (step: model.Step, calledAt: number, answeredAt: number): model.JobEvent => ({
  what: "a call",
  calledAt,
  answeredAt,
  step,
});
const [plain, delayed] = [0, 1_000].map((ms) => event(model.appended(now, ms), 0, 1)) as [
  model.JobEvent,
  model.JobEvent,
];
const delivery = event(model.delivered(lease, 1, 100), 5, 6);
const fits = (...events: model.JobEvent[]): boolean => model.findJobViolation(events) === null;

test("a delayed job is delivered only if it may have been run", () => {
  const run = model.changed("run", now);
  expect(fits(delayed, delivery)).toBe(false);
  expect(fits(delayed, event(run, 2, Infinity), delivery)).toBe(true);
  expect(fits(delayed, delivery, event(run, 7, Infinity))).toBe(false);
});

test("a job is cancelled or delivered, but not both", () => {
  const cancel = model.changed("cancel", now);
  expect(fits(plain, event(cancel, 2, Infinity), delivery)).toBe(true);
  expect(fits(plain, event(cancel, 2, 9), delivery)).toBe(false);
});

test("a listing may miss only a job that changes meanwhile", () => {
  const missedSince = (calledAt: number) => event(model.missed(undefined, calledAt, now), 9, 9);
  expect(fits(plain, delivery, missedSince(4))).toBe(true);
  expect(fits(plain, delivery, missedSince(7))).toBe(false);
});

test("a delay is extended by at most the leaps that occur while it runs", () => {
  const leapFrom = (from: number, at: number): model.JobEvent =>
    event(model.leapt({ from, to: from + 1_035_000 }), at, at);
  const listedLate = (ms: number): model.JobEvent => {
    const info = { state: "delayed", tries: 0, dueAtMs: now[0] + 1_000 + ms } as JobInfo;
    return event(model.listed(info, now, [0, 0]), 8, 9);
  };
  expect(fits(delayed, listedLate(1_035))).toBe(false);
  expect(fits(delayed, leapFrom(lease, 3), listedLate(0))).toBe(true);
  expect(fits(delayed, leapFrom(lease, 3), listedLate(1_035))).toBe(true);
  expect(fits(delayed, leapFrom(lease, 3), listedLate(1_040))).toBe(false);
  expect(fits(delayed, leapFrom(lease, 3), listedLate(-5))).toBe(false);
  expect(fits(delayed, leapFrom(lease, -1), listedLate(1_035))).toBe(false);
  expect(fits(delayed, leapFrom(lease + 2_000_000, 3), listedLate(1_035))).toBe(false);
});
