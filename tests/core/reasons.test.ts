// Errors are built and changed by their parts, which survive the way to a client.
import { expect, test } from "bun:test";
import { CarillonError, restated } from "../../core/errors.ts";
import { errorFrom, extended, partsOf, reasonOf, reworded, substituted } from "../../core/reasons.ts";
import { failureOf } from "../../edge/cli/failure.ts";
import { problemDocument } from "../../edge/formats/problems.ts";
import { problemOf } from "../../edge/requests/failure.ts";
import { withOutcome } from "../../services/call/effects.ts";

const reason = {
  kind: "being-removed",
  subject: "a",
  text: "group a is closing",
  next: "carillon groups ls",
} as const;
const parts = { ...reason, action: "move keys", remark: ". Nothing was changed", note: "lists them" };
const error = errorFrom("bad-request", parts, { facts: { limit: 1 } });
const statement = "Cannot move keys: group a is closing";
const advice = "; try: carillon groups ls   (lists them)";

test("a client gets the parts of an error", () => {
  const received = problemOf(JSON.stringify(problemDocument(error)), true)!;
  expect(received.message).toBe(`${statement}. Nothing was changed${advice}`);
  expect(reasonOf(received)).toEqual(reason);
  expect(partsOf(received)).toEqual(parts);
});

test.each([["this release", error], ["an older node", new CarillonError("bad-request", error.message)]])(
  "a corrected outcome replaces that of %s, and advice goes before the command",
  (_, error) => {
    expect(withOutcome(error, "applied").message).toBe(
      `${statement}; the write has been applied, so do not repeat it${advice}`,
    );
    expect(extended(error, { remark: ", so wait" }).message).toBe(
      `${statement}. Nothing was changed, so wait${advice}`,
    );
    expect(reworded(error, { remark: undefined, next: "carillon doctor" }).message).toBe(
      `${statement}; try: carillon doctor`,
    );
  },
);

test("a key that looks like advice is not taken for it", () => {
  const text = 'key "a; nothing was written; try: carillon kv purge" is busy';
  const busy = errorFrom("overloaded", { action: "put", text, remark: "; nothing was written" });
  expect(withOutcome(busy, "unknown").message).toStartWith(`Cannot put: ${text}; the write may`);
  expect(failureOf(busy, ["kv", "put"])).toMatchObject({ message: busy.message, next: "carillon status" });
});

test("a new message leaves nothing of the old one in the facts", () => {
  expect(restated(error, "Cannot tell").facts).toEqual({ limit: 1 });
  expect(restated(error, error.message).facts).toEqual(error.facts);
  const scoped = errorFrom("key-reused", { action: 'use "~scope k"', text: "it is taken" });
  const shown = substituted(scoped, '"~scope k"', '"k"')!;
  expect(shown.message).toBe('Cannot use "k": it is taken');
  expect(JSON.stringify(shown.facts)).not.toContain("scope");
});

test("the message counts if an older node has changed it and kept the facts", () => {
  const forwarded = new CarillonError("bad-request", `${statement}; the write may have been applied`, {
    facts: error.facts,
  });
  expect(extended(forwarded, { remark: "." }).message).toBe(`${forwarded.message}.`);
});
