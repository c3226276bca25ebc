/**
 * The package as users get it: packed in a fresh clone of what is committed, and installed in fresh folders with every
 * package manager, for every runtime. It needs the npm registry, and takes minutes.
 */
import { afterAll, beforeAll, describe, expect, setDefaultTimeout } from "bun:test";
import { existsSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { needs } from "../harness/prerequisite.ts";
import { example, expectTypes, module, resolutions, shown } from "./programs.ts";
import { Folder, root } from "./kit.ts";

/** Installed for these tests alone. The first Node, Bun and Deno are the oldest that the manual names. */
const tools = {
  oldNode: `npm:node-${process.platform}-${process.arch}@26.0.0`,
  tooOldNode: `npm:node-${process.platform}-${process.arch}@24`,
  oldBun: `npm:@oven/bun-linux-${process.arch.replace("arm64", "aarch64")}@1.4.0`,
  oldDeno: `npm:@deno/linux-${process.arch}-glibc@2.8.0`,
  tooOldDeno: `npm:@deno/linux-${process.arch}-glibc@2.7.7`,
  pnpm: "10.34.9",
  yarn1: "npm:yarn@1.22.22",
  yarn4: "npm:@yarnpkg/cli-dist@4.18.1",
  typescript54: "npm:typescript@5.4",
};

const isCheckout = Bun.which("git") !== null && existsSync(join(root, ".git"));
const test = needs("a git checkout", isCheckout);
setDefaultTimeout(600_000);

const toolbox = new Folder({ "package.json": JSON.stringify({ dependencies: tools }) });
const clone = new Folder();
const user = new Folder({ "package.json": module, "example.js": example });
let tarball = "";

const tool = (path: string): string => join(toolbox.path, "node_modules", path);
const bun = process.execPath;
const deno = join(root, "node_modules/.bin/deno");
const runtimes: Readonly<Record<string, readonly string[]>> = {
  "Node 26.0": [tool("oldNode/bin/node")],
  Node: ["node"],
  "Bun 1.4": [tool("oldBun/bin/bun")],
  Bun: [bun],
  "Deno 2.8": [tool("oldDeno/deno"), "run", "-A"],
  Deno: [deno, "run", "-A"],
};

/** Writes through the HTTP client, which on Node is undici, and reads again after a restart. */
const restarting = `import { open } from "@carillon/carillon";
for (const key of ["first", "second"]) {
  const node = await open({ data: "data", http: { host: "127.0.0.1", port: 0 } });
  const client = await open(node.url);
  await Promise.all([1, 2, 3].map((number) => client.kv.put(key + number, key)));
  console.log((await client.kv.get("first3")).text());
  await client.close();
  await node.close();
}`;

beforeAll(async () => {
  if (!isCheckout) return;
  await toolbox.must("npm", "install", "--no-audit", "--no-fund");
  await toolbox.must("chmod", "+x", ...["oldBun/bin/bun", "oldDeno/deno", "tooOldDeno/deno"].map(tool));
  await clone.must("git", "clone", "--quiet", root, ".");
  const name = (await clone.must("npm", "pack", "--silent")).trim().split("\n").at(-1)!;
  tarball = join(clone.path, name);
  expect(await user.run("npm", "install", tarball)).toMatchObject({ code: 0, stderr: "" });
});
afterAll(() => [toolbox, clone, user].forEach((folder) => folder[Symbol.dispose]()));

describe("the package", () => {
  test("prints a command for deploy that makes an executable without a checkout", async () => {
    const printed = await user.must(
      "npx",
      "--no",
      "carillon",
      "--",
      "deploy",
      "compose",
      "--out",
      "deployed",
    );
    await user.must("sh", "-c", printed.split("\n")[0]!);
    const checked = await user.must("sh", "-c", "deployed/carillon version");
    expect(checked).toMatch(/bun/i);
  });

  for (const [name, command] of Object.entries(runtimes)) {
    test(`runs the example of an embedded node on ${name}, and the program`, async () => {
      using folder = new Folder({ "package.json": module, "example.js": example });
      await folder.must("npm", "install", tarball);
      expect(await folder.run(...command, "example.js")).toEqual({ code: 0, stdout: shown, stderr: "" });
      const version = await folder.must(...command, "node_modules/.bin/carillon", "version");
      expect(version).toContain(`(${name.split(" ")[0]!.toLowerCase()} `);
    });

    test(`keeps a client's writes across a restart on ${name}`, async () => {
      using folder = new Folder({ "package.json": module, "restarting.js": restarting });
      await folder.must("npm", "install", tarball);
      const flags = name === "Deno" ? ["--unstable-no-legacy-abort"] : [];
      expect(await folder.run(...command, ...flags, "restarting.js"))
        .toEqual({ code: 0, stdout: "first\nfirst\n", stderr: "" });
    });
  }

  test("writes no data directory on a Deno that would damage it", async () => {
    using folder = new Folder({ "package.json": module, "restarting.js": restarting });
    await folder.must("npm", "install", tarball);
    const { stderr } = await folder.run(tool("tooOldDeno/deno"), "run", "-A", "restarting.js");
    expect(stderr).toContain("Nothing was written. Use Deno 2.8 or later");
    expect(existsSync(join(folder.path, "data"))).toBe(false);
  });

  test("names the Node that it needs, before it writes anything", async () => {
    using folder = new Folder({ "package.json": module, "restarting.js": restarting });
    await folder.must("npm", "install", tarball);
    const { stderr } = await folder.run(tool("tooOldNode/bin/node"), "restarting.js");
    expect(stderr).toContain("use Node 26 or later");
    folder.write(
      "client.js",
      'import { open } from "@carillon/carillon/client"; await open("http://127.0.0.1:1");',
    );
    expect((await folder.run(tool("tooOldNode/bin/node"), "client.js")).stderr).toContain(
      "use Node 26 or later",
    );
    expect(existsSync(join(folder.path, "data"))).toBe(false);
  });

  test("can be loaded by CommonJS", async () => {
    const names = await user.must(
      tool("oldNode/bin/node"),
      "--input-type=commonjs",
      "-p",
      'Object.keys(require("@carillon/carillon")).join()',
    );
    expect(names.trim()).toBe("CarillonError,newJoinToken,newNodeKey,open,version");
  });
});

for (const resolution of resolutions) {
  test(`the types have no error in TypeScript 5.4 with ${resolution}`, () =>
    expectTypes(user, tool("typescript54/bin/tsc"), resolution));
}

describe("it can also be installed", () => {
  test("from a git URL, with npm", async () => {
    using folder = new Folder({ "package.json": module, "example.js": example });
    expect(await folder.run("npm", "install", `git+file://${clone.path}`)).toMatchObject({
      code: 0,
      stderr: "",
    });
    for (const command of [["node"], [bun], [deno, "run", "-A"]]) {
      expect(await folder.run(...command, "example.js")).toEqual({ code: 0, stdout: shown, stderr: "" });
      await folder.must("rm", "-r", "data");
    }
  });

  test("from a git URL, with Bun, which builds it once it is trusted and otherwise reports the blocked script", async () => {
    const url = `git+file://${clone.path}`;
    using untrusting = new Folder({ "package.json": module });
    expect(await untrusting.must(bun, "add", url)).toContain("Blocked 1 postinstall");
    using folder = new Folder({ "package.json": module, "example.js": example });
    // As for a user of Bun, the package's script finds it on the path.
    using programs = new Folder();
    symlinkSync(bun, join(programs.path, "bun"));
    await folder.must("sh", "-c", 'PATH="$0:$PATH" bun add --trust "$1"', programs.path, url);
    expect(await folder.run(bun, "example.js")).toEqual({ code: 0, stdout: shown, stderr: "" });
  });

  const managers: Readonly<Record<string, readonly string[]>> = {
    pnpm: ["node", tool("pnpm/bin/pnpm.cjs"), "add"],
    "yarn 1": ["node", tool("yarn1/bin/yarn.js"), "add"],
    "yarn 4": ["node", tool("yarn4/bin/yarn.js"), "add"],
    Bun: [bun, "add"],
  };
  for (const [name, add] of Object.entries(managers)) {
    test(`with ${name}, which warns about nothing`, async () => {
      const manifest = JSON.stringify({ type: "module", private: true, license: "MIT" });
      using folder = new Folder({ "package.json": manifest, "example.js": example });
      if (name === "yarn 4") {
        folder.write("yarn.lock", "");
        folder.write(".yarnrc.yml", "nodeLinker: node-modules\n");
      }
      const { code, stdout, stderr } = await folder.run(...add, `@carillon/carillon@file:${tarball}`);
      expect({ code, warnings: (stdout + stderr).match(/.*\b(warn|error|approve|ignored).*/gi) })
        .toEqual({ code: 0, warnings: null });
      expect(await folder.run("node", "example.js")).toEqual({ code: 0, stdout: shown, stderr: "" });
    });
  }
});

test("its API is a part of an Express app and of a Hono app", async () => {
  const program = `
    import { serve } from "@hono/node-server";
    import express from "express";
    import { Hono } from "hono";
    import { open } from "@carillon/carillon";
    import { open as connect } from "@carillon/carillon/client";
    import { fetchHandler, nodeHandler } from "@carillon/carillon/server";

    const carillon = await open();
    const hono = new Hono();
    const api = fetchHandler(carillon, { path: "/data", hosts: [], authorize: () => true });
    hono.all("/data/*", (context) => api(context.req.raw));
    const servers = [
      express().use("/data", nodeHandler(carillon, { hosts: [], authorize: () => true })).listen(0, "127.0.0.1"),
      serve({ fetch: hono.fetch, port: 0, hostname: "127.0.0.1" }),
    ];
    for (const server of servers) {
      if (!server.listening) await new Promise((resolve) => server.once("listening", resolve));
      const client = await connect(\`http://127.0.0.1:\${server.address().port}/data\`);
      await client.kv.put("a/b?", "c");
      console.log((await client.kv.get("a/b?")).text(), (await client.kv.delete("a/b?")).existed);
      await client.close();
      server.close();
    }
    await carillon.close();`;
  using folder = new Folder({ "package.json": module, "program.js": program });
  await folder.must("npm", "install", tarball, "express@5", "hono@5", "@hono/node-server@2");
  expect(await folder.run("node", "program.js")).toEqual({ code: 0, stdout: "c true\nc true\n", stderr: "" });
});

test("the files that the build makes for Node run alone, wherever they are", async () => {
  using folder = new Folder({ "example.mjs": example.replace("@carillon/carillon", "./mod.mjs") });
  for (const product of ["command", "library"]) {
    await clone.must(bun, "build.ts", "--only", product, "--out", folder.path);
  }
  expect(await folder.must("./carillon.mjs", "version")).toContain("(node ");
  expect(await folder.run("node", "example.mjs")).toEqual({ code: 0, stdout: shown, stderr: "" });
});

test("mod.ts of a checkout runs the example by its path, on Bun and on Deno", async () => {
  using folder = new Folder({ "example.js": example.replace("@carillon/carillon", `${clone.path}/mod.ts`) });
  for (const command of [[bun], [deno, "run", "-A", "--node-modules-dir=manual"]]) {
    expect(await folder.run(...command, "example.js")).toEqual({ code: 0, stdout: shown, stderr: "" });
    await folder.must("rm", "-r", "data");
  }
});
