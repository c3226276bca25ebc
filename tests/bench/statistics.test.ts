/** The confidence interval of a comparison. */
import { expect, test } from "bun:test";
import { ratioInterval } from "../../bench/report/statistics.ts";
import { Prng } from "../sim/prng.ts";

test.each([2, 8, 20])("the interval of %i runs has the true ratio 19 times in 20", (runs) => {
  const prng = new Prng(runs);
  const normal = (): number =>
    Math.sqrt(-2 * Math.log(1 - prng.unit())) * Math.cos(2 * Math.PI * prng.unit());
  const intervals = Array.from(
    { length: 5_000 },
    () => ratioInterval(Array.from({ length: runs }, () => 1.05 * Math.exp(0.03 * normal()))),
  );
  const share = intervals.filter(({ low, high }) => low <= 1.05 && 1.05 <= high).length / intervals.length;
  expect(share).toBeWithin(0.935, 0.965);
});
