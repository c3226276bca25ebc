/**
 * The package of this checkout, installed with npm in a fresh folder. It needs the npm registry.
 * installers.release.test.ts has the other package managers and versions.
 */
import { afterAll, beforeAll, describe, expect, setDefaultTimeout, test } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { open } from "../../mod.ts";
import { entryPoints } from "../../tools/entries.ts";
import { freePorts } from "../harness/ports.ts";
import { until } from "../harness/until.ts";
import { blocksOf } from "../readme/console.ts";
import { guides, sourceOf } from "../readme/guides.ts";
import { Folder, root } from "./kit.ts";
import { firstDownload, pageBytesMax } from "./page_size.ts";
import { example, expectTypes, module, resolutions, shown, uses } from "./programs.ts";

setDefaultTimeout(300_000);

const user = new Folder({ "package.json": module, "example.js": example });
let tarball = "";

const bun = process.execPath;
const deno = join(root, "node_modules/.bin/deno");

beforeAll(async () => {
  tarball = join(user.path, (await user.must("npm", "pack", "--silent", root)).trim().split("\n").at(-1)!);
  expect(await user.run("npm", "install", tarball)).toMatchObject({ code: 0, stderr: "" });
});
afterAll(() => user[Symbol.dispose]());

describe("the package", () => {
  test("has what is needed to run, nothing else, and less than 7.1 MB", async () => {
    const files = (await user.must("tar", "-tzf", tarball)).trim().split("\n");
    const strange = files.filter((file) =>
      !/^package\/(package\.json|README\.md|LICENSE|THIRD_PARTY_NOTICES\.md|dist\/package\/.+\.(js|d\.ts))$/
        .test(file)
    );
    expect(strange).toEqual([]);
    const bytes = Number((await user.must("du", "-sb", "node_modules")).split("\t")[0]);
    expect(bytes).toBeLessThan(7_100_000);
    // Every file and folder takes whole blocks.
    const kibibytes = Number((await user.must("du", "-sk", "node_modules")).split("\t")[0]);
    expect(kibibytes * 1_024).toBeLessThan(8_100_000);
    const { packages } = JSON.parse(readFileSync(join(user.path, "package-lock.json"), "utf8"));
    expect(Object.keys(packages)).toEqual(["", "node_modules/@carillon/carillon"]);
  });

  test("passes publint and attw", async () => {
    const publint = join(root, "node_modules/.bin/publint");
    expect(await user.must(bun, publint, "--strict", tarball)).toContain("All good!");
    const attw = join(root, "node_modules/.bin/attw");
    // The profile leaves out programs that cannot load ES modules.
    await user.must("node", attw, tarball, "--profile", "esm-only");
  });

  /** The files that an entry point loads. All must be the package's own. */
  function loadedBy(entry: string): string[] {
    const folder = join(user.path, "node_modules/@carillon/carillon/dist/package");
    const files = [entry];
    // The loop also goes over what is added meanwhile.
    for (const file of files) {
      expect(file).toStartWith("./");
      const imports = readFileSync(join(folder, file), "utf8").matchAll(
        /^(?:import\b.*|export\b.*from ?)"([^"]+)";$/gm,
      );
      for (const [, name] of imports) if (!files.includes(name!)) files.push(name!);
    }
    return files;
  }

  test("has a client that imports nothing but its own files, so that it runs in browsers", () => {
    expect(loadedBy("./client.js").length).toBeGreaterThan(2);
  });

  test("has no dynamic import in what workers load", () => {
    const folder = join(user.path, "node_modules/@carillon/carillon/dist/package");
    const files = ["./client.js", "./mirror.js", "./state-machine.js"].flatMap(loadedBy);
    expect(files.filter((file) => /\bimport\(/.test(readFileSync(join(folder, file), "utf8")))).toEqual([]);
  });

  test("has a client that is small in a page", async () => {
    const entry = join(user.path, "node_modules/@carillon/carillon/dist/package/browser.js");
    expect((await firstDownload(entry)).bytes).toBeLessThan(pageBytesMax);
  });

  test("has mirrors that run in browsers, and that the client does not load", () => {
    const sourcesOf = (entry: string) =>
      loadedBy(entry).flatMap((file) =>
        readFileSync(join(user.path, "node_modules/@carillon/carillon/dist/package", file), "utf8")
          .match(/(?<=^\/\/ )\S+\.ts$/gm) ?? []
      );
    expect(sourcesOf("./mirror.js")).toContain("edge/mirror/mirror.ts");
    expect(sourcesOf("./client.js").filter((path) => path.startsWith("edge/mirror/"))).toEqual([]);
  });

  test("has a program", async () => {
    expect(await user.run("npx", "--no", "carillon", "--", "--version")).toMatchObject({
      code: 0,
      stderr: "",
    });
  });

  for (const [name, command] of Object.entries({ node: ["node"], bun: [bun], deno: [deno, "run", "-A"] })) {
    test(`runs the example of an embedded node on ${name}, and the program`, async () => {
      await user.must("rm", "-rf", "data");
      expect(await user.run(...command, "example.js")).toEqual({ code: 0, stdout: shown, stderr: "" });
      expect(await user.must(...command, "node_modules/.bin/carillon", "version")).toContain(`(${name} `);
    });
  }

  test("runs a mirror, embedded and through the client, on all three runtimes", async () => {
    user.write(
      "mirrors.js",
      `import { open } from "@carillon/carillon";
      import { mirror } from "@carillon/carillon/mirror";
      const node = await open({ http: { host: "127.0.0.1", port: 0 } });
      for (const carillon of [await open(node.url), node]) {
        const map = new Map();
        const copy = mirror(carillon, { prefix: "a/" }, map);
        await copy.ready;
        await carillon.kv.increment("a/count");
        await copy.sync();
        console.log(map.get("a/count").text());
        await copy.close();
        await carillon.close();
      }`,
    );
    for (const command of [["node"], [bun], [deno, "run", "-A", "--unstable-no-legacy-abort"]]) {
      expect(await user.run(...command, "mirrors.js")).toEqual({ code: 0, stdout: "1\n2\n", stderr: "" });
    }
  });

  test("has one CarillonError, whichever entry a program imports", async () => {
    user.write(
      "errors.js",
      `import { CarillonError } from "@carillon/carillon";
      import { open } from "@carillon/carillon/client";
      for (const entry of ${JSON.stringify(entryPoints.map(({ specifier }) => specifier))}) {
        if (((await import(entry)).CarillonError ?? CarillonError) !== CarillonError) console.log(entry);
      }
      console.log(await open("no URL").catch((error) => [error instanceof CarillonError, error.constructor.name]));`,
    );
    expect(await user.must("node", "errors.js")).toBe("[ true, 'CarillonError' ]\n");
  });
});

describe("the types", () => {
  for (const resolution of resolutions) {
    test(`have no error in TypeScript 7 with ${resolution}`, () =>
      expectTypes(user, join(root, "node_modules/typescript/bin/tsc"), resolution));
  }

  test("fit the examples of the guides", async () => {
    const files: string[] = [];
    const add = (name: string, source: string): void => {
      files.push(`${name.replaceAll("/", "-")}.ts`);
      user.write(files.at(-1)!, `${source}export {};\n`);
    };
    for (const guide of guides) {
      add(guide.path, sourceOf(guide, (specifier) => `await import(${specifier})`));
      for (const { test, line, code } of guide.blocks) {
        if (test === "types") add(`${guide.path}-${line}`, code);
      }
    }
    const compilerOptions = { strict: true, skipLibCheck: true, noEmit: true, module: "nodenext", types: [] };
    user.write("guides.json", JSON.stringify({ compilerOptions, files }));
    expect(await user.run("node", join(root, "node_modules/typescript/bin/tsc"), "-p", "guides.json"))
      .toEqual({ code: 0, stdout: "", stderr: "" });
  });

  test("have no error in Deno", async () => {
    user.write("uses.ts", uses);
    expect(await user.run(deno, "check", "uses.ts")).toMatchObject({ code: 0 });
  });
});

test("the gateways of docs/building/embedding.md run as they are printed", async () => {
  const blocks = blocksOf(readFileSync(join(root, "docs/building/embedding.md"), "utf8"), "ts");
  const token = crypto.randomUUID();
  await using node = await open({ http: { host: "127.0.0.1", port: 0 }, token });
  await node.kv.put("hello", "world");
  using folder = new Folder({ "package.json": module });
  await folder.must("npm", "install", tarball);
  const frameworks = [["hono", 4, bun], ["hono", 5, bun], ["express", 5, "node"]] as const;
  for (const [framework, major, runtime] of frameworks) {
    await folder.must("npm", "install", `${framework}@${major}`);
    const [port] = await freePorts(1);
    const program = blocks.find((block) => block.includes(`from "${framework}"`))!
      .replace("http://localhost:4100", node.url!)
      .replace("3000", String(port));
    folder.write(`${framework}.js`, program);
    const running = Bun.spawn([runtime, `${framework}.js`], { cwd: folder.path, stdout: "ignore" });
    try {
      const url = `http://127.0.0.1:${port}/data/v1/kv/hello`;
      const refusal = await until("the gateway responds", () => fetch(url).catch(() => undefined));
      expect(refusal.status).toBe(401);
      const answer = await fetch(url, { headers: { authorization: `Bearer ${token}` } });
      expect([framework, await answer.text()]).toEqual([framework, "world"]);
    } finally {
      running.kill();
      await running.exited;
    }
  }
});
