/** A client never follows a redirect, which could carry its token and its writes to another server. */
import { expect, test } from "bun:test";
import { connect } from "../../edge/client.ts";

test("a redirect is an error, and the other address gets no request", async () => {
  const asked: string[] = [];
  const server = Bun.serve({
    port: 0,
    hostname: "127.0.0.1",
    fetch: ({ url }) => {
      asked.push(new URL(url).pathname);
      return Response.redirect("/elsewhere", 307);
    },
  });
  try {
    const url = `http://127.0.0.1:${server.port}`;
    await using client = connect(url, { token: "secret" });
    const failures = [client.kv.get("a"), client.kv.put("a", "b")].map((call) =>
      call.then(() => null, ({ code, message, outcome }) => [code, message, outcome])
    );
    const message = `Cannot reach ${url}: it redirects to another address, and nodes never do that`;
    const doubtful = expect.stringContaining(`${message}; the write may have been applied`);
    expect(await Promise.all(failures)).toEqual([["unreachable", message, "none"], [
      "unreachable",
      doubtful,
      "unknown",
    ]]);
    await expect(client.kv.get("a")).rejects.toMatchObject({ message, outcome: "none" });
    await expect(client.kv.put("a", "v")).rejects.toMatchObject({ message: doubtful, outcome: "unknown" });
    expect([...new Set(asked)]).toEqual(["/v1/batch", "/v1/kv/a"]);
  } finally {
    await server.stop(true);
  }
});
