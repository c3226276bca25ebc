/** The slow-request log keeps only a valid `traceparent`. */
import { expect, test } from "bun:test";
import { Latency } from "../../../edge/access/latency.ts";
import { PhaseTimer } from "../../../services/phases.ts";

const [trace, parent] = ["4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7"];

test.each([
  [`00-${trace}-${parent}-01`, `00-${trace}-${parent}-01`],
  [`01-${trace}-${parent}-01-more`, `01-${trace}-${parent}-01`],
  [`00-${trace}-${parent}-01-more`, null],
  [`00-${trace}-${parent}-01-`, null],
  [`ff-${trace}-${parent}-01`, null],
  [`00-${"0".repeat(32)}-${parent}-01`, null],
  [`00-${trace}-${"0".repeat(16)}-01`, null],
  [`00-${trace.toUpperCase()}-${parent}-01`, null],
])("%s is logged as %p", (traceparent, expected) => {
  const logged: unknown[] = [];
  const latency = new Latency({
    slowMs: 1,
    groupName: String,
    tell: (event) => logged.push("traceparent" in event ? event.traceparent : null),
  });
  latency.log(new PhaseTimer({ mono: () => 0 }), 5, {
    request: "GET /v1/kv/{key}",
    status: "200",
    traceparent,
  });
  expect(logged).toEqual([expected]);
});
