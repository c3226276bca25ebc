/** What a problem document tells a client to do next. */
import { expect, test } from "bun:test";
import { CarillonError } from "../../../../core/errors.ts";
import { problemDocument, problems } from "../../../../edge/formats/problems.ts";

test("a node that is closing sends its clients to the next one", () => {
  const closed = new CarillonError("closed", "Cannot put: the node is closing");
  expect(closed.retryable).toBe(false);
  expect(problemDocument(closed)).toMatchObject({ status: 503, code: "closed", retryable: true });
});

test("the page about what is too large speaks of more than bodies", () => {
  expect(problems["too-large"].meaning).toContain("a key");
});
