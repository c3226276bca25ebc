/** A token is not sent unencrypted to a host that may be on the internet. No test here opens a connection. */
import { expect, test } from "bun:test";
import { connect } from "../../../edge/client.ts";
import { acceptedUrl } from "../../../edge/client/discovery.ts";

const send = (): Promise<never> => Promise.reject(new Error("not connected"));
const token = "secret";

test.each(
  ("localhost 127.0.0.1 [::1] 10.1.2.3 172.31.0.1 192.168.0.1 100.64.0.1 [fd00::1] [fe80::1] n1 n1.internal " +
    "n1.local. carillon.default.svc carillon.default.svc.cluster.local").split(" "),
)("%s is internal", async (host) => {
  await using client = connect(`http://${host}:4100`, { token, send });
  expect(client.kv).toBeDefined();
});

test.each(
  ("db.example 203.0.113.1 3405803777 172.32.0.1 100.128.0.1 [2001:db8::1] [fd::1] [::ffff:203.0.113.1] " +
    "10.0.0.1.example localhost.example n1.internal.example n1@db.example").split(" "),
)("%s gets a token only with TLS or allowHttp", async (host) => {
  const url = `http://${host}:4100`;
  for (const given of [token, () => token]) {
    expect(() => connect(["http://n1", url], { token: given, send })).toThrow("allowHttp: true");
  }
  await connect(url, { send }).close();
  await connect(url, { token, send, allowHttp: true }).close();
  await connect(`https://${host}`, { token, send }).close();
});

test("a gateway does not forward its caller's token there either", async () => {
  const passed: string[] = [];
  const pass = (url: string): Promise<Response> => (passed.push(url), Promise.resolve(new Response()));
  const request = (): Request =>
    new Request("http://app/v1/kv/k", { headers: { authorization: "Bearer x" } });
  await using strict = connect("http://db.example", { send }, pass);
  await expect(Promise.resolve(strict.fetch(request()))).rejects.toMatchObject({ code: "config" });
  await using allowing = connect("http://db.example", { send, allowHttp: true }, pass);
  await allowing.fetch(request());
  expect(passed).toEqual(["http://db.example/v1/kv/k"]);
});

test("a client with internal URLs discovers only such URLs", () => {
  const accepted = (url: string): string | null => acceptedUrl(url, [new URL("http://n1")]);
  expect(["http://n2", "http://db.example", "https://db.example"].map(accepted))
    .toEqual(["http://n2", null, "https://db.example"]);
});
