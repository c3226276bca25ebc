/** The fail-over scenario counts coordinator changes, however many rounds their ballots skip. */
import { expect, test } from "bun:test";
import { changeCounter } from "../../bench/scenarios/failover.ts";

test("each new ballot is one change, also if several nodes report it", async () => {
  const ballots = ["1.1", "1.1"];
  await using server = Bun.serve({
    hostname: "127.0.0.1",
    port: 0,
    fetch: ({ url }) => Response.json({ groups: [{ ballot: ballots[Number(new URL(url).pathname[1])] }] }),
  });
  const changesWithin = await changeCounter(ballots.map((_, at) => ({ url: `${server.url}${at}` })));
  const counts = [];
  for (const next of [["1.1", "1.1"], ["37.2", "1.1"], ["37.2", "37.2"], ["37.2", "37.3"]]) {
    ballots.splice(0, 2, ...next);
    counts.push(await changesWithin(1));
  }
  expect(counts).toEqual([0, 1, 1, 2]);
});
