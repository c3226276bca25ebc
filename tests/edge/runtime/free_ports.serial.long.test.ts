/** Ports for nodes and middleboxes that are started one after the other. */
import { expect, test } from "bun:test";
import { freePorts } from "../../../edge/runtime/system.ts";

test("a port that was found for one caller is not given to the next, who may listen first", async () => {
  const ports = [...await freePorts(500), ...await freePorts(500)];
  expect(new Set(ports).size).toBe(1_000);
});
