/** Arguments that suggest more than they say either have that effect, or cause a warning. */
import { expect, spyOn, test } from "bun:test";
import { allowsOrigin } from "../../../edge/config/origins.ts";
import { grantWarnings } from "../../../edge/security/credentials/grant_warnings.ts";
import { open } from "../../../mod.ts";
import { runProgram } from "../../harness/program.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

const http = { host: "127.0.0.1", port: 0 };
const token = "root-0123456789abcdef0123456789";

test("a grant with an unknown placeholder stays literal, and its creator and the node warn", async () => {
  using warn = spyOn(console, "warn").mockImplementation(() => {});
  const notices: string[] = [];
  await using node = await open({ http, token, onNotice: (notice) => notices.push(notice) });
  const made = await node.admin.createToken("app", {
    grants: [{ kind: "keys", prefix: "{org_id}/", rights: ["write"] }],
  });
  await using client = await open(node.url!, { token: made.token! });
  expect((await client.kv.put("{org_id}/a", "")).ok).toBe(true);
  const { stderr } = await runProgram([
    "token",
    "create",
    "cli",
    "--keys={org_id}/*=read",
    `--url=${node.url}`,
    `--token=${token}`,
  ]);
  for (const said of [warn.mock.calls.join(), notices.join(), stderr]) {
    expect(said).toContain('"{org_id}/" literally');
  }
});

test.each([["{sub}/", 0], ["{sub}/{org}/", 1], ["${sub}/", 1], ["{SUB}/", 1], ["shop/*", 1]])(
  "the prefix %s has %d warnings",
  (prefix, count) => {
    expect(grantWarnings({ name: "a", grants: [{ kind: "keys", prefix, rights: ["read"] }] })).toHaveLength(
      count,
    );
  },
);

test.each([
  ["https://*.app.example", "https://a.b.app.example", true],
  ["https://pr-*.app.example", "https://pr-7.app.example", true],
  ["http://*.localhost:3000", "http://a.localhost:3000", true],
  ["https://pr-*.app.example", "https://pr-7.b.app.example", false],
  ["https://*.app.example", "https://app.example", false],
  ["https://*.app.example", "https://a.app-example", false],
  ["https://*.app.example", "https://a.app.example.test", false],
  ["https://*.app.example", "https://a.app.example:8443", false],
  ["https://*.app.example", "http://a.app.example", false],
  ["https://*app.example", "https://otherapp.example", false],
  ["https://*.example", "https://app.example", false],
])("%s allows %s: %j", (pattern, origin, isAllowed) => {
  expect(allowsOrigin([pattern], origin)).toBe(isAllowed);
});

test("a node without a token serves the pages of a wildcard origin, and no others", async () => {
  await using node = await open({ origins: ["https://*.app.example"] });
  const statusOf = async (method: string, origin: string): Promise<number> =>
    (await node.fetch(
      new Request("http://localhost/v1/count", {
        method,
        headers: { origin, "access-control-request-method": "GET" },
      }),
    )).status;
  expect(await statusOf("OPTIONS", "https://a.app.example")).toBe(204);
  expect(await statusOf("GET", "https://a.app.example")).toBe(200);
  expect(await statusOf("GET", "https://a.other.example")).toBe(403);
});
