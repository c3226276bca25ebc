/** Authentication, and the checks of the Host and Origin headers. */
import { expect, test } from "bun:test";
import { runtime } from "#runtime";
import type { CarillonError } from "../../../../core/errors.ts";
import { Access } from "../../../../edge/access/access.ts";
import { Tokens } from "../../../../edge/access/tokens.ts";
import { authenticate, hostNames } from "../../../../edge/protocols/http/guard.ts";
import { type LocalCarillon, open } from "../../../../mod.ts";
import { slow } from "../../../harness/slow.ts";
import type { AppContext } from "./nodes.ts";

/** "fine", or `code: message`. */
function asked(context: Partial<AppContext>, host: string, headers: Record<string, string> = {}): string {
  try {
    // As Deno hands it over: a host has the letters it was sent with.
    const request = Object.defineProperty(new Request("http://h/", { headers }), "url", {
      value: `http://${host}/v1/kv`,
    });
    authenticate(
      { access: new Access({ platform: runtime, carillon: {}, ...context } as AppContext), options: context },
      request,
    );
    return "fine";
  } catch (error) {
    return `${(error as CarillonError).code}: ${(error as CarillonError).message}`;
  }
}

test("the name of an authentication scheme has no case", () => {
  const tokens = new Tokens(["s3cret"]);
  for (const authorization of ["Bearer s3cret", "bearer s3cret", "BEARER  s3cret"]) {
    expect([authorization, asked({ tokens }, "h", { authorization })]).toEqual([authorization, "fine"]);
  }
  expect(asked({ tokens }, "h", { authorization: "Bearer S3CRET" })).toBe(
    "unauthenticated: Cannot authenticate: the token is not one of this node's",
  );
  for (const authorization of ["s3cret", "Basic s3cret", "Bearers3cret"]) {
    expect(asked({ tokens }, "h", { authorization })).toBe(
      "unauthenticated: Cannot authenticate: the request has no header `Authorization: Bearer …`",
    );
  }
});

test("a node on loopback accepts its own names, configured names, and IP addresses", () => {
  const hosts = hostNames("127.0.0.1", { name: "fra-1", http: "http://fra-1.internal:4100" }, ["KV.example"]);
  const names = [
    "localhost:4100",
    "LOCALHOST",
    "127.0.0.1:4100",
    "[::1]:4100",
    "10.0.0.7",
    "fra-1:80",
    "fra-1.internal",
    "kv.example:443",
  ];
  for (const host of names) expect([host, asked({ hosts }, host)]).toEqual([host, "fine"]);
  // A page under such a name may have been made to mean 127.0.0.1.
  for (const host of ["evil.example:4100", "kv.example.evil", "127.0.0.1.evil.example"]) {
    expect(asked({ hosts }, host)).toBe(
      `forbidden: Cannot serve this request: the Host header is "${
        host.replace(":4100", "")
      }", and a node without a token accepts only its own host names; ` +
        "add the name to listen.hosts, let the proxy send another Host, or set listen.token",
    );
  }
  expect(asked({ hosts }, "kv.example", { origin: "https://kv.example" })).toBe("fine");
  expect(asked({ hosts }, "127.0.0.1:4100", { origin: "https://kv.example" })).toStartWith(
    'forbidden: Cannot serve this request: this node has no token, so pages of "https',
  );
});

slow.test("a node on other addresses accepts any name, unless some are listed", async () => {
  const http = { host: "0.0.0.0", port: 0 };
  await using reached = await open({ http, insecure: true });
  await using listing = await open({ http, hosts: ["kv.example"], insecure: true });
  await using locked = await open({ http, hosts: ["kv.example"], token: "open sesame", plaintext: true });
  expect(() => locked.changeTokens([])).toThrow("any client that reaches it");
  const statuses = async ({ url }: LocalCarillon): Promise<number[]> => {
    const at = `http://127.0.0.1:${new URL(url!).port}/v1/kv/none`;
    const hosts = ["kv.example", "127.0.0.1", "local", "evil.example"];
    const headers = { authorization: "Bearer open sesame" };
    return await Promise.all(
      hosts.map(async (host) => (await fetch(at, { headers: { ...headers, host } })).status),
    );
  };
  expect(await statuses(reached)).toEqual([404, 404, 404, 404]);
  expect(await statuses(listing)).toEqual([404, 404, 404, 403]);
  expect(await statuses(locked)).toEqual([404, 404, 404, 404]);
});
