/** The rules of the configuration: precedence, validation and error messages. */
import { describe, expect, test } from "bun:test";
import {
  checkSafety,
  type Config,
  loadConfig,
  loadOwn,
  type OwnSettings,
  riskWarnings,
} from "../../../edge/config.ts";
import { settings, variableOf } from "../../../edge/config/settings.ts";
import { keyText } from "../../../edge/network/link/keys/key.ts";
import { version } from "../../../edge/version.ts";

interface Given {
  readonly environment?: Record<string, string>;
  readonly flags?: Record<string, string>;
  readonly hostName?: string;
}

function load(text: string | null, given: Given = {}): Config {
  return loadConfig({
    ...(text === null ? {} : { file: { path: "carillon.toml", text } }),
    environment: given.environment ?? {},
    flags: new Map(Object.entries(given.flags ?? {})),
    hostName: given.hostName ?? "box",
    readSecret: (path) => {
      if (path === "/secrets/token") return "only users know";
      throw new Error("no such file");
    },
  });
}

function own(text: string | null, flags: Record<string, string> = {}): OwnSettings {
  return loadOwn({
    ...(text === null ? {} : { file: { path: "carillon.toml", text } }),
    environment: {},
    flags: new Map(Object.entries(flags)),
    hostName: "Box (1)",
    readSecret: () => "",
  });
}

function complaint(text: string | null, given: Given = {}): string {
  try {
    load(text, given);
  } catch (error) {
    return (error as Error).message;
  }
  throw new Error("Expected an error, but this configuration was accepted");
}

/** Public keys as texts. */
const keys = [1, 2, 3].map((byte) => keyText(new Uint8Array(32).fill(byte)));

const two = `
[node]
name = "fra-1"
[listen]
token = "file:/secrets/token"
[[nodes]]
name = "fra-1"
region = "fra"
key = "${keys[0]}"
link = "fra-1.internal:4101"
http = "http://fra-1.internal:4100"
[[nodes]]
name = "iad-1"
region = "iad"
keys = ["${keys[1]}", "${keys[2]}"]
link = "iad-1.internal:4101"
`;

describe("values", () => {
  test("an empty configuration is a standalone node", () => {
    const { origins: _, ...config } = load(null);
    expect(config).toEqual({
      self: "box",
      data: "./data",
      http: { host: "127.0.0.1", port: 4100 },
      hosts: [],
      link: null,
      tokens: [],
      tokenFiles: [],
      keyFile: "./data/node.key",
      joinFile: "./data/join.token",
      keys: new Map(),
      links: { driver: "auto", mtuBytesMax: null, trace: null },
      stateCheckMs: 300_000,
      durability: "sync",
      topology: { cluster: "carillon", merge: "ts", nodes: [{ name: "box", region: "local" }] },
      delays: new Map(),
      warnings: [],
    });
  });

  test("precedence is flag, variable, file, default", () => {
    const text = `[listen]\nhttp = "127.0.0.1:1"`;
    const environment = { CARILLON_LISTEN_HTTP: "127.0.0.1:2" };
    const flags = { "listen.http": "127.0.0.1:3" };
    const seen = [load(null), load(text), load(text, { environment }), load(text, { environment, flags })]
      .map((config) => [
        config.http.port,
        config.origins.find((origin) => origin.key === "listen.http")!.origin,
      ]);
    expect(seen).toEqual([
      [4100, "default"],
      [1, "file carillon.toml"],
      [2, "env CARILLON_LISTEN_HTTP"],
      [3, "flag --listen.http"],
    ]);
  });

  test("every setting has a variable of its own", () => {
    const variables = settings.map((setting) => variableOf(setting.key));
    expect(new Set(variables).size).toBe(settings.length);
    expect(variables).toContain("CARILLON_CLUSTER_SKIP_INTERVAL_MS");
  });

  test("addresses: host and port, IPv6, all interfaces, a bare port", () => {
    const http = (text: string): unknown => load(null, { flags: { "listen.http": text } }).http;
    expect(http("10.0.0.1:80")).toEqual({ host: "10.0.0.1", port: 80 });
    expect(http("[::1]:80")).toEqual({ host: "::1", port: 80 });
    expect(http(":80")).toEqual({ host: "::", port: 80 });
    expect(http("80")).toEqual({ host: "127.0.0.1", port: 80 });
  });

  test("nodes and groups become a topology", () => {
    const config = load(`${two}
[groups.fra]
acceptors = ["fra-1"]
keys = { from = "", to = "m" }
[groups.iad]
acceptors = ["iad-1"]
keys = [{ from = "m" }]
shape = "ring"
[groups.world]
acceptors = ["fra-1", "iad-1"]
spans = ["fra", "iad"]
leadMs = 90
[dev]
delays = { "fra-iad" = 44 }
`);
    expect(config.topology.groups).toEqual([
      { name: "fra", acceptors: ["fra-1"], keys: [{ from: "", to: "m" }] },
      { name: "iad", acceptors: ["iad-1"], shape: "ring", keys: [{ from: "m" }] },
      { name: "world", acceptors: ["fra-1", "iad-1"], leadMs: 90, spans: ["fra", "iad"] },
    ]);
    expect(config.delays).toEqual(new Map([["fra-iad", 44]]));
    expect([config.tokens, config.tokenFiles]).toEqual([["only users know"], ["/secrets/token"]]);
    expect(config.keys).toEqual(new Map([["fra-1", [keys[0]!]], ["iad-1", [keys[1]!, keys[2]!]]]));
    // Peers were told a name, so it listens on every interface.
    expect(config.link).toEqual({ host: "::", port: 4101 });
  });

  test("an empty list of keys revokes a node's access", () => {
    const config = load(two.replace(/keys = .*/, "keys = []"));
    expect([...config.keys]).toEqual([["fra-1", [keys[0]!]], ["iad-1", []]]);
    checkSafety(config, false);
  });

  test("[nodes.NAME] is equivalent to [[nodes]]", () => {
    const config = load(`[nodes.a]\nlink = "127.0.0.1:7001"\n[nodes.b]\nlink = "127.0.0.1:7002"`, {
      hostName: "b",
    });
    expect(config.self).toBe("b");
    expect(config.topology.nodes).toEqual([{ name: "a", link: "127.0.0.1:7001" }, {
      name: "b",
      link: "127.0.0.1:7002",
    }]);
    expect(config.link).toEqual({ host: "127.0.0.1", port: 7002 });
  });

  test.each([
    ["CARILLON_NODE_NAMES", "NODE_NAME"],
    ["CARILLON_DATA", "NODE_DATA"],
    ["CARILLON_DATA_DIR", "NODE_DATA"],
    ["CARILON_LISTEN_TOKEN", "LISTEN_TOKEN"],
    ["CARILLON_TOKEN_FILE", "LISTEN_TOKEN"],
    ["CARILLON_NODE_MEMORYMB", "NODE_MEMORY_MB"],
    ["CARILLON_CONFIG_FILE", "CONFIG"],
    ["CARILLON_PORT", "LISTEN_HTTP"],
  ])("the mistyped variable %s is refused", (name, meant) => {
    expect(() => load(null, { environment: { [name]: "4" } })).toThrow(`rename it to CARILLON_${meant},`);
  });

  test("the variables of Kubernetes, of clients and of the operator's scripts are accepted", () => {
    const environment = {
      CARILLON_PORT: "tcp://10.0.0.1:4100",
      CARILLON_PORT_4100_TCP_ADDR: "10.0.0.1",
      CARILLON_NODE_SERVICE_HOST: "10.0.0.1",
      CARILLON_SERVICE_PORT_HTTP: "4100",
      CARILLON_URL: "u",
      CARILLON_LOCK_TOKEN: "7",
      CARILLON_DATA: "/kept",
      CARILLON_ROOT_TOKEN: "secret",
      CARILLON_VERSION: "1",
    };
    const flags = { "node.data": "/kept", "listen.token": "env:CARILLON_ROOT_TOKEN" };
    expect(load(null, { environment, flags }).warnings).toEqual([
      "the variable CARILLON_VERSION is unknown and ignored",
    ]);
  });
});

describe("errors name the setting and suggest a correction", () => {
  const stories: [string, string | null, Given, string][] = [
    [
      "a section",
      `[lisen]\nhttp = ":1"`,
      {},
      'Cannot use carillon.toml: unknown key "lisen"; did you mean "listen"?',
    ],
    [
      "a key",
      `[listen]\nhtpp = ":1"`,
      {},
      'Cannot use carillon.toml, [listen]: unknown key "htpp"; did you mean "http"?',
    ],
    [
      "a flag",
      null,
      { flags: { "node.nam": "x" } },
      'Cannot use --node.nam: there is no such setting; did you mean "node.name"?',
    ],
    [
      "a choice",
      `[durability]\nack = "snyc"`,
      {},
      'Cannot use durability.ack: it must be "sync" or "async" or "memory", not "snyc"; did you mean "sync"?',
    ],
    [
      "a variable",
      null,
      { environment: { CARILLON_CLUSTER_MERGE: "x" } },
      'Cannot use cluster.merge (env CARILLON_CLUSTER_MERGE): it must be "ts" or "rr", not "x"',
    ],
    [
      "an address",
      `[listen]\nhttp = "nowhere"`,
      {},
      'Cannot use listen.http: it must be host:port, not "nowhere"',
    ],
    [
      "a number",
      `[cluster]\nmerge = "rr"\nturn = "many"`,
      {},
      'Cannot use cluster.turn: it must be a number, not "many"',
    ],
    [
      "a group's key",
      `[groups.eu]\nacceptor = ["box"]`,
      {},
      'Cannot use [groups.eu]: unknown key "acceptor"; did you mean "acceptors"?',
    ],
    [
      "a group's acceptor",
      `[groups.eu]\nacceptors = ["bax"]`,
      {},
      'Cannot use this topology: group "eu" names acceptor "bax", which is not a node',
    ],
    [
      "an own name",
      two.replace('name = "fra-1"', 'name = "fra"'),
      {},
      'Cannot use node.name "fra": it is not among the nodes fra-1, iad-1',
    ],
    [
      "a delay",
      `${two}\n[dev]\ndelays = { "fra-idd" = 44 }`,
      {},
      'Cannot use [dev] delays "fra-idd": it must be two regions joined by "-"; the regions are fra, iad',
    ],
    [
      "a link",
      `[[nodes]]\nname = "a"\n[[nodes]]\nname = "b"`,
      { hostName: "a" },
      'Cannot use node "a": it has peers but no link address; add link = "host:4101" to it',
    ],
    [
      "the unsupported cluster secret",
      `[cluster]\nsecret = "file:/secrets/join"`,
      {},
      'Cannot use carillon.toml, [cluster]: "secret" is no longer supported; nodes have keys instead. Run "carillon init" on each, paste the keys it prints into [[nodes]], and remove the secret',
    ],
    [
      "key and keys",
      two.replace("keys =", `key = "${keys[1]}"\nkeys =`),
      {},
      'Cannot use [[nodes]] "iad-1": it has both "key" and "keys"; put all of them in "keys"',
    ],
    [
      "a key of two nodes",
      two.replace(keys[1]!, keys[0]!),
      {},
      `Cannot use [[nodes]]: "fra-1" and "iad-1" have the same key, ${keys[0]}`,
    ],
    [
      "a key listed twice",
      two.replace(keys[1]!, keys[2]!),
      {},
      `Cannot use [[nodes]] "iad-1": it lists the key ${keys[2]} twice`,
    ],
    [
      "a key cut short",
      two.replace(keys[0]!, "ck1_abc"),
      {},
      'Cannot use [[nodes]] "fra-1": "ck1_abc" is not a public key; those begin with ck1_, and "carillon init" prints them',
    ],
    [
      "a private key in the list, which is not repeated",
      two.replace(keys[0]!, "carillon-private-key-1 c2VjcmV0"),
      {},
      'Cannot use [[nodes]] "fra-1": that is a private key, which must stay in its node\'s key file; generate a new one',
    ],
    [
      "a datagram that is too small",
      `[link]\nmtu = 576`,
      {},
      "Cannot use link.mtu: it must be a whole number of bytes from 1200 to 65507, not 576",
    ],
    [
      "a driver",
      `[link]\ndriver = "tcp"`,
      {},
      'Cannot use link.driver: it must be "auto" or "udp" or "h2", not "tcp"',
    ],
    [
      "a line copied and not changed",
      `[[nodes]]\nname = "a"\nlink = "h:1"\n[[nodes]]\nname = "b"\nlink = "h:1"`,
      {},
      'Cannot use [[nodes]]: "a" and "b" have the same link, h:1',
    ],
    [
      "a single key range, which has no index",
      `[groups.a]\nkeys = { prefix = "a" }`,
      {},
      'Cannot use [groups.a], keys: unknown key "prefix"; valid keys are from, to',
    ],
    [
      "one of several key ranges",
      `[groups.a]\nkeys = [{ to = "a" }, { from = 1 }]`,
      {},
      "Cannot use [groups.a], keys[1], from: it must be a string",
    ],
    [
      "key ranges that overlap",
      `[groups.a]\nkeys = { from = "" }\n[groups.b]\nkeys = { from = "m" }`,
      {},
      'Cannot use this topology: the key ranges from "" and from "m" overlap',
    ],
  ];
  for (const [what, text, given, expected] of stories) {
    test(what, () => expect(complaint(text, given)).toBe(expected));
  }

  test("a syntax error, with line, column and the line itself", () => {
    const message = complaint(`[listen]\nhttp = `);
    expect(message).toStartWith("Cannot use carillon.toml, line 2, column 8: ");
    expect(message).toContain("2:  http = ");
  });
});

describe("a node's own settings", () => {
  test("need no file, and yield the node's entry", () => {
    expect(own(null)).toEqual({
      name: "Box1",
      data: "./data",
      keyFile: "./data/node.key",
      joinFile: "./data/join.token",
      node: { name: "Box1", link: "Box1:4101" },
      listed: [],
    });
    const flags = {
      "node.name": "c",
      "node.region": "sin",
      "node.data": "/d/",
      "listen.link": "10.0.0.1:7",
      "listen.http": ":80",
    };
    expect(own(two, flags)).toEqual({
      name: "c",
      data: "/d/",
      keyFile: "/d/node.key",
      joinFile: "/d/join.token",
      node: { name: "c", region: "sin", link: "10.0.0.1:7", http: "http://c:80" },
      listed: [],
    });
  });

  test("come from the file if it lists the node", () => {
    expect(own(two, { "node.name": "iad-1", "node.key": "/keys/iad" })).toMatchObject({
      keyFile: "/keys/iad",
      node: { name: "iad-1", region: "iad", link: "iad-1.internal:4101" },
      listed: [keys[1]!, keys[2]!],
    });
  });
});

describe("safety", () => {
  test("an open HTTP port needs a token and TLS, or an explicit choice", () => {
    const open = load(null, { flags: { "listen.http": ":4100" } });
    expect(() => checkSafety(open, false)).toThrow(
      "any client that reaches it could read and write all data",
    );
    expect(() => checkSafety(open, true)).not.toThrow();
    const flags = { "listen.http": ":4100", "listen.token": "t" };
    expect(() => checkSafety(load(null, { flags }), false)).toThrow("unencrypted");
    for (const more of [{ "listen.plaintext": "on" }, { "tls.cert": "c", "tls.key": "k" }]) {
      expect(() => checkSafety(load(null, { flags: { ...flags, ...more } }), false)).not.toThrow();
    }
    expect(() => checkSafety(load(null), false)).not.toThrow();
  });

  test("nodes that link need keys, all of them, and --insecure does not waive that", () => {
    const keyless = load(two.replace(/keys? = .*\n/g, ""));
    const sentence =
      'Cannot use [[nodes]] "fra-1", "iad-1": they have no key, and nodes authenticate each other by their keys; ' +
      'run "carillon init" on each and paste their lines key = "ck1_…"';
    for (const insecure of [false, true]) expect(() => checkSafety(keyless, insecure)).toThrow(sentence);
    expect(() => checkSafety(load(two.replace(/keys = .*\n/, "")), true)).toThrow(
      'Cannot use [[nodes]] "iad-1": it has no key',
    );
    expect(() =>
      checkSafety(load(two.replace(/keys = .*\n/, ""), { flags: { "durability.ack": "memory" } }), true)
    ).toThrow("no key");
    expect(() => checkSafety(load(two), false)).not.toThrow();
  });

  test("reduced durability causes a warning", () => {
    expect(riskWarnings(load(null))).toEqual([]);
    expect(riskWarnings(load(null, { flags: { "durability.ack": "memory" } }))).toEqual([
      "durability.ack = memory: acknowledged writes are lost when a quorum stops",
    ]);
  });
});

test("the version is that of package.json and deno.json", async () => {
  for (const file of ["package.json", "deno.json"]) {
    expect((await Bun.file(new URL(`../../../${file}`, import.meta.url)).json()).version).toBe(version);
  }
});

test("a node that no file lists listens on its stored address, even with a file that predates its join", () => {
  const before = `[[nodes]]\nname = "n1"\nlink = "n1:4101"\n[groups.main]\nacceptors = ["n1"]\nkeys = {}\n`;
  for (const file of [{}, { file: { path: "carillon.toml", text: before } }]) {
    const { http, topology, warnings } = loadConfig({
      ...file,
      environment: {},
      flags: new Map(),
      hostName: "box",
      own: { name: "n4", link: "127.0.0.1:5204", http: "http://127.0.0.1:5104" },
      readSecret: () => "",
    });
    expect([http, topology.nodes.length, warnings]).toEqual([{ host: "127.0.0.1", port: 5104 }, 1, []]);
  }
});

test("a member takes its name from the stored configuration, not from the host name", () => {
  const exported = ["n1", "n4"].map((name) => `[[nodes]]\nname = "${name}"\nlink = "${name}:4101"\n`).join(
    "",
  );
  const { self } = loadConfig({
    file: { path: "carillon.toml", text: exported },
    environment: {},
    flags: new Map(),
    hostName: "box",
    own: { name: "n4" },
    readSecret: () => "",
  });
  expect(self).toBe("n4");
});
