/** /readyz needs no token, so it names blocked keys and logs only to those who have one. */
import { expect, spyOn, test } from "bun:test";
import { Tokens } from "../../../../edge/access/tokens.ts";
import { startNodes } from "./nodes.ts";

test("/readyz?verbose hides the names of blocked data from requests without the token", async () => {
  const one = {
    group: "main",
    by: ["sin"],
    sinceMs: 1,
    commands: 2,
    keys: ["user/ada"],
    logs: ["audit"],
    messages: false,
  };
  await using cluster = await startNodes(
    { nodes: [{ name: "n1" }] },
    () => ({ tokens: new Tokens(["open sesame"]) }),
  );
  const [node] = cluster.nodes;
  using _ = spyOn(node!.services, "blocked").mockReturnValue([one]);
  const ask = async (headers: Record<string, string>): Promise<unknown> =>
    (await (await node!.request("/readyz?verbose", { headers })).json()).blocked;
  expect(await ask({})).toEqual([{ ...one, keys: [], logs: [] }]);
  expect(await ask({ authorization: "Bearer open sesame" })).toEqual([one]);
});
