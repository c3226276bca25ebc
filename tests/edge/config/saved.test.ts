/**
 * A configuration as people write and save it: addresses that others reach, paths from the home directory,
 * odd spaces and line ends.
 */
import { describe, expect, test } from "bun:test";
import { type Config, loadConfig, loadOwn } from "../../../edge/config.ts";
import type { ConfigSources } from "../../../edge/config/sources.ts";

function sources(text: string | null, flags: Record<string, string> = {}, home?: string): ConfigSources {
  return {
    ...(text === null ? {} : { file: { path: "carillon.toml", text } }),
    environment: {},
    flags: new Map(Object.entries(flags)),
    hostName: "a",
    ...(home === undefined ? {} : { home }),
    readSecret: (path) => path,
  };
}

const load = (text: string): Config => loadConfig(sources(text));

/** Two nodes; the first, a, has `http` in its entry and `listen` in its settings. */
function advertised(http: string, listen = ""): Config {
  return load(
    `${listen}\n[[nodes]]\nname = "a"\nlink = "a:1"\nhttp = "${http}"\n[[nodes]]\nname = "b"\nlink = "b:1"`,
  );
}

describe("listen and advertised addresses", () => {
  test("it listens on the port that its own entry advertises", () => {
    const { http, origins } = advertised("http://a:4200");
    expect(http).toEqual({ host: "127.0.0.1", port: 4200 });
    expect(origins.find(({ key }) => key === "listen.http")).toEqual({
      key: "listen.http",
      value: "127.0.0.1:4200",
      origin: 'http of node "a"',
    });
    expect(advertised("http://127.0.0.2:4200").http).toEqual({ host: "127.0.0.2", port: 4200 });
    // An HTTPS URL belongs to a proxy, which has its own port.
    expect(advertised("https://a.example").http.port).toBe(4100);
    expect(advertised("http://a:4200", '[listen]\nhttp = ":4300"').http).toEqual({ host: "::", port: 4300 });
  });

  test("an address that the others cannot reach causes a warning", () => {
    expect(advertised("http://a:4200").warnings.join()).toContain("which only this machine could reach");
    expect(advertised("http://a:4200", '[listen]\nhttp = ":4300"').warnings.join()).toContain(
      "this works only if that port is forwarded",
    );
    expect(advertised("http://a:4200", '[listen]\nhttp = ":4200"').warnings).toEqual([]);
    expect(advertised("http://127.0.0.1:4200").warnings).toEqual([]);
  });

  test("a proxy's names are a list, or separated by commas", () => {
    expect(load('[listen]\nhosts = ["kv.example", "kv"]').hosts).toEqual(["kv.example", "kv"]);
    expect(loadConfig(sources(null, { "listen.hosts": "kv.example, kv" })).hosts).toEqual([
      "kv.example",
      "kv",
    ]);
    expect(load("").hosts).toEqual([]);
  });

  test("a wildcard address is advertised as the node's name", () => {
    for (const all of [":4101", "0.0.0.0:4101", "[::]:4101"]) {
      expect(loadOwn(sources(null, { "node.name": "c", "listen.link": all })).node.link).toBe("c:4101");
    }
  });
});

describe("a path from the home directory", () => {
  const load = (flags: Record<string, string>, home?: string): Config =>
    loadConfig(sources(null, flags, home));

  test("is where a shell would look for it, also where the shell leaves it alone", () => {
    const config = load({ "node.data": "~/x", "listen.token": "file:~/token" }, "/home/ada/");
    expect([config.data, config.keyFile, config.tokens]).toEqual(["/home/ada/x", "/home/ada/x/node.key", [
      "/home/ada/token",
    ]]);
    expect(load({ "node.data": "~ada/x" }, "/home/ada").data).toBe("~ada/x");
  });

  test("is meant literally where a directory of that name has data from before", () => {
    expect(load({ "node.data": "~/x" }).data).toBe("~/x");
  });
});

describe("a file as people save it", () => {
  test.each([
    ['[node]\nname\u00a0= "a"', "line 2, column 5: U+00A0"],
    ['[node]\r\nname = "a"\u00a0\r\n', "line 2, column 11: U+00A0"],
    ["\u200b[node]", "line 1, column 1: U+200B"],
  ])("an invisible character from a web page is located: %j", (text, where) => {
    expect(() => load(text)).toThrow(`Cannot use carillon.toml, ${where} is a no-break space or another`);
  });

  test("an invisible character is kept in a string, and reveals no token outside one", () => {
    expect(load('[listen]\ntoken = "no\u00a0break"').tokens).toEqual(["no\u00a0break"]);
    expect(() => load('[listen]\ntoken\u200b= "secret"')).toThrow("token\u200b= ***\n");
  });

  test("lines that end with CR alone are refused", () => {
    expect(() => load('# ours\r[node]\rname = "a"\r')).toThrow("line 1, column 7: lines end with CR alone");
  });

  test("a typographic quotation mark is reported with its location", () => {
    expect(() => load("[node]\nname = \u201ca\u201d")).toThrow(
      'Cannot use carillon.toml, line 2, column 8: \u201c is a typographic quotation mark; enclose strings in "',
    );
  });
});
