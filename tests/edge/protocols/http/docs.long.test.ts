/** The examples of docs/reference/http.md and /openapi.json, typed into a shell, against a node on a real port. */
import { expect } from "bun:test";
import { Tokens } from "../../../../edge/access/tokens.ts";
import { operations } from "../../../../edge/protocols/http/routes.ts";
import { needs } from "../../../harness/prerequisite.ts";
import { examplesOf, Reader, runInShell } from "../../../readme/console.ts";
import { startNodes } from "./nodes.ts";
import { replaceGone } from "./requests.ts";

const page = await Bun.file(new URL("../../../../docs/reference/http.md", import.meta.url)).text();

needs("curl", Bun.which("curl") !== null)("every line prints what the page shows", async () => {
  await using cluster = await startNodes({ nodes: [{ name: "n1" }] }, undefined, { simulation: false });
  const server = Bun.serve({
    port: 0,
    hostname: "127.0.0.1",
    idleTimeout: 0,
    fetch: (request) => cluster.nodes[0]!.app.fetch(request),
  });
  const examples = examplesOf(page);
  expect(examples.length).toBeGreaterThan(10);
  // curl reports its progress when its output is no terminal, as it is not here.
  const silenced = examples.map((example) => ({
    ...example,
    command: example.command.replaceAll(/\bcurl /g, "curl -s "),
  }));
  const printed = await runInShell(silenced, new Map([["localhost:4100", `127.0.0.1:${server.port}`]]), {});
  const reader = new Reader();
  const differences = examples.flatMap((example, index) => {
    if (example.shown.length === 0) {
      return printed[index] === "" ? [] : [`line ${example.line} prints ${printed[index]}`];
    }
    // On a busy machine, any stream may begin with a keep-alive.
    return reader.compare(example, printed[index]!.replace(/^(: still here\n)?\n/, "")) ?? [];
  });
  await server.stop(true);
  expect(differences).toEqual([]);
}, 30_000);

needs("curl", Bun.which("curl") !== null)(
  "every command of /openapi.json works, from top to bottom",
  async () => {
    await using cluster = await startNodes(
      {
        nodes: [{ name: "n1", link: "n1:4101" }],
        // The example of `place` names the group of `carillon dev`.
        groups: [{ name: "eu", keys: [{}] }, { name: "main" }],
      },
      // Only a node with a root token creates others.
      () => ({ tokens: new Tokens(["root"]) }),
      { simulation: false },
    );
    const node = cluster.nodes[0]!;
    await replaceGone(node, { authorization: "Bearer root" });
    const server = Bun.serve({ port: 0, hostname: "127.0.0.1", idleTimeout: 0, fetch: node.app.fetch });
    const { paths } = await (await node.request("/openapi.json")).json();
    const commands = Object.values(
      paths as Record<string, Record<string, { "x-codeSamples"?: { source: string }[] }>>,
    )
      .flatMap((methods) => Object.values(methods)).flatMap((operation) => operation["x-codeSamples"] ?? []);
    expect(commands.length).toBe(Object.keys(operations).length);
    const examples = commands.map(({ source }, line) => ({
      line,
      command: source.replace("curl ", "curl -o /dev/null -w '%{http_code}' ")
        .replaceAll("curl ", "curl -s -H 'Authorization: Bearer root' "),
      shown: [],
    }));
    const printed = await runInShell(examples, new Map([["localhost:4100", `127.0.0.1:${server.port}`]]), {});
    await server.stop(true);
    expect(examples.filter((_, index) => !/^20[014]$/.test(printed[index]!))).toEqual([]);
  },
);
