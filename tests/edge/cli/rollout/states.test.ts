/** How the drivers read the states that their platforms report. */
import { expect, test } from "bun:test";
import { stateIn } from "../../../../edge/cli/rollout/containers.ts";
import { flyDriver } from "../../../../edge/cli/rollout/fly.ts";

test.each(
  [
    ["\n", "absent"],
    ["paused\n", "running"],
    ["running c-run-1\r\n", "running"],
    ["exited c-n1-run-c3134505ca7c\nrunning c-n1-1\n", "running"],
    ["exited c-n1-1\nrunning c-n1-run-c3134505ca7c\n", "stopped"],
    ["running c-n1-run-c3134505ca7c\n", "absent"],
  ] as const,
)("with the containers %j, a node is %s", (listing, state) => {
  expect(stateIn(listing)).toBe(state);
});

test.each([["started", false], ["stopped", true], ["suspended", true]])(
  "a machine of Fly that is %s needs a start: %p",
  async (state, needsStart) => {
    const actions: string[] = [];
    const workspace = {
      digestOf: () => "digest",
      run: () => ({ code: 0, stdout: JSON.stringify([{ id: "m1", state }]) }),
      must: (action: string) => actions.push(action),
    };
    await flyDriver(workspace as never).restart(
      { name: "a", link: "c-a.internal:4200", http: "http://c-a.internal:4100" } as never,
    );
    expect(actions).toEqual(needsStart ? ["deploy a", "start a"] : ["deploy a"]);
  },
);
