/** doctor's findings about HTTP ports that other machines can reach. */
import { expect, test } from "bun:test";
import { exposureFindings, listenerIn } from "../../../edge/cli/doctor/exposure.ts";
import { open } from "../../../mod.ts";

test("a node reports whether its port is on loopback, and whether it has TLS and a token", async () => {
  await using node = await open({ http: { host: "127.0.0.1", port: 0 } });
  expect(listenerIn(await node.admin.metrics())).toEqual({ loopback: true, tls: false, token: false });
  node.changeTokens(["root"]);
  expect(listenerIn(await node.admin.metrics())).toEqual({ loopback: true, tls: false, token: true });
  expect(listenerIn("carillon_disk_full 0\n")).toBeNull();
});

test("only ports beyond loopback get a warning, for each protection that they lack", () => {
  const findings = exposureFindings([
    { name: "local", listener: { loopback: true, tls: false, token: false } },
    { name: "safe", listener: { loopback: false, tls: true, token: true } },
    { name: "plain", listener: { loopback: false, tls: false, token: true } },
    { name: "open", listener: { loopback: false, tls: false, token: false } },
    { name: "unknown", listener: null },
  ]);
  expect(findings.map(({ level, text }) => [level, text.split(":")[0]])).toEqual([
    ["warning", "open listens beyond loopback without a token"],
    ["warning", "plain, open listen beyond loopback without TLS"],
  ]);
});
