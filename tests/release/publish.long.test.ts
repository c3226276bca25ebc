/** The scripts of the release workflow: stage.ts, try.sh and publish.sh. */
import { afterAll, beforeAll, describe, expect } from "bun:test";
import { join } from "node:path";
import { version } from "../../edge/version.ts";
import type { Ended } from "../../tools/release/run.ts";
import { targets } from "../../tools/release/stage.ts";
import { needs } from "../harness/prerequisite.ts";
import { fromSource } from "../harness/program.ts";
import { testedBinary } from "../harness/tested_binary.ts";
import { Checkout, type Variables } from "./checkout.ts";

const test = needs(
  "Linux, curl and openssl",
  process.platform === "linux" && ["curl", "openssl"].every((name) => Bun.which(name) !== null),
);
const address = "https://github.invalid/Ada/Bells/releases/download/v1.2.3";
const passed = { code: 0, stderr: "" };

const staged = new Checkout();
beforeAll(() => staged.stage(), 60_000);
afterAll(() => staged[Symbol.dispose]());

describe("staging", () => {
  test("gives the package, the image, the notes and install.ps1 the repository's address", async () => {
    const packed = await staged.run([
      "tar",
      "-xzOf",
      "dist/staged/assets/ada-bells-1.2.3.tgz",
      "package/package.json",
    ]);
    expect(JSON.parse(packed.stdout)).toEqual({
      ...JSON.parse(staged.read("package.json")),
      devDependencies: undefined,
      repository: { type: "git", url: "git+https://github.invalid/Ada/Bells.git" },
    });
    expect(staged.read("dist/staged/Dockerfile")).toContain('source="https://github.invalid/Ada/Bells"');
    expect(staged.read("dist/staged/assets/install.ps1")).toContain(`[string] $Release = '${address}'\n)`);
    const files = "https://github.invalid/Ada/Bells/blob/v1.2.3";
    expect(staged.read("dist/staged/changes.md")).toBe(
      `### Fixed\n\n[One](${files}/LICENSE#a), [two](${files}/CHANGELOG.md#122), \`a[0](b)\`.\n`,
    );
  });

  test("refuses a wrong tag, repository, version, changelog or installer before it builds", async () => {
    using checkout = new Checkout();
    await expect(checkout.stage({ GITHUB_REF: "refs/tags/v1.2.4" })).rejects.toThrow("whose tag is v1.2.3");
    await expect(checkout.stage({ GITHUB_REPOSITORY: "" })).rejects.toThrow("not OWNER/NAME");
    checkout.write("CHANGELOG.md", "## Unreleased\n");
    await expect(checkout.stage({ GITHUB_REF: "refs/heads/main" })).rejects.toThrow('has no "## 1.2.3"');
    checkout.write("install.sh", "address=\n");
    await expect(checkout.stage()).rejects.toThrow("Cannot give an installer its address");
    checkout.write("package.json", '{ "version": "1.2.3-rc.1" }');
    await expect(checkout.stage()).rejects.toThrow("not three numbers");
    expect(checkout.has("dist")).toBe(false);
  });
});

describe("try.sh", () => {
  /** On Linux x64, with the real npm, and a PowerShell that only copies the program. */
  function machine(): Checkout {
    const checkout = new Checkout(staged);
    checkout.remove("bin/npm");
    const programs = {
      uname: '[ "$1" = -s ] && echo Linux || echo x86_64',
      ldd: 'echo "$LIBC"',
      apk: "",
      cygpath: 'echo "$2"',
      powershell: '[ -f "$5" ] && cp main "$9/carillon.exe" && echo "(windows-x64, checksum verified)"',
    };
    for (const [name, code] of Object.entries(programs)) {
      checkout.write(`bin/${name}`, `#!/bin/sh\n${code}\n`);
    }
    return checkout;
  }

  for (const target of ["linux-x64", "linux-x64-musl", "windows-x64", "image-x64", "npm"]) {
    test(`leaves a receipt for ${target} only if it keeps a write`, async () => {
      using checkout = machine();
      const command = ["sh", "tools/release/try.sh", target];
      expect(await checkout.run(command)).toMatchObject(passed);
      expect(checkout.read(`dist/staged/tried/${target}`)).toBe(
        checkout.read("dist/staged/assets/SHA256SUMS"),
      );
      expect(checkout.has("dist/staged/tried/image-x64.tar")).toBe(target === "image-x64");
      expect(await checkout.run(command, { FAULT: "disk" })).toMatchObject(failed("missing after a crash"));
      expect(checkout.has(`dist/staged/tried/${target}`)).toBe(false);
    });
  }

  for (
    const [target, FAULT, reason] of [
      ["linux-x64", "version", "reports version 1.2.2"],
      ["linux-x64", "start", "its node has exited"],
      ["darwin-arm64", "", "another platform"],
      ["linux-arm64-musl", "", "another platform"],
      ["windows-arm64", "", "another platform"],
      ["amiga", "", "the targets are linux-x64 "],
    ] as const
  ) {
    test(`fails for ${target}: ${reason}`, async () => {
      using checkout = machine();
      expect(await checkout.run(["sh", "tools/release/try.sh", target], { FAULT })).toMatchObject(
        failed(reason),
      );
      expect(checkout.has(`dist/staged/tried/${target}`)).toBe(false);
    });
  }

  test("has a smoke test that the real program passes, with the variables of the image", async () => {
    using checkout = new Checkout(staged);
    checkout.write("real", `#!/bin/sh\nexec "${(testedBinary ?? fromSource).join('" "')}" "$@"\n`);
    const variables = [...checkout.read("dist/staged/Dockerfile").matchAll(/(CARILLON_\w+)=(\S+)/g)]
      .map(([, name, value]) => [name, value!.replace(/^\//, `${checkout.path}/`)]);
    expect(
      await checkout.run(["sh", "tools/release/smoke.sh", version, "./real"], Object.fromEntries(variables)),
    )
      .toMatchObject(passed);
  });
});

describe("publish.sh", () => {
  function tried(original: Checkout = staged): Checkout {
    const checkout = new Checkout(original);
    const sums = checkout.read("dist/staged/assets/SHA256SUMS");
    for (const target of targets) checkout.write(`dist/staged/tried/${target}`, sums);
    for (const one of ["x64", "arm64"]) {
      checkout.write(`dist/staged/tried/image-${one}.tar`, `carillon-staged:${one}\n`);
    }
    return checkout;
  }
  const publish = (checkout: Checkout, variables?: Variables): Promise<Ended> =>
    checkout.run(["bash", "tools/release/publish.sh"], variables);

  test("publishes every file, both images and the package", async () => {
    using checkout = tried();
    checkout.write("hosts/releases", "v2.0.0 draft\nv1.2.2 public\n");
    expect(await publish(checkout)).toMatchObject(passed);
    expect(checkout.files("hosts/assets")).toEqual(checkout.files("dist/staged/assets"));
    const [x64, arm64] = ["carillon-staged:x64\n", "carillon-staged:arm64\n"];
    expect(checkout.files("hosts/images"))
      .toEqual({ "1.2.3-x64": x64, "1.2.3-arm64": arm64, "1.2.3": x64 + arm64, latest: x64 + arm64 });
    expect(checkout.files("hosts")).toMatchObject({
      releases: "v2.0.0 draft\nv1.2.2 public\nv1.2.3 public\n",
      latest: "v1.2.3\n",
      "npm/latest": "",
      "notes.md": expect.stringMatching(
        /npm install @ada\/bells@1\.2\.3`.*images\.invalid\/ada\/bells:1\.2\.3`.*### Fixed/s,
      ),
    });
    expect(checkout.read("calls")).not.toContain("the-token");
  });

  test("writes notes whose command installs from the release's address", async () => {
    const requested: string[] = [];
    await using server = Bun.serve({
      hostname: "127.0.0.1",
      port: 0,
      // GitHub redirects every download.
      fetch({ url }: Request): Response {
        const { pathname } = new URL(url);
        if (pathname.startsWith("/assets/")) {
          return new Response(Bun.file(join(checkout.path, "hosts", pathname)));
        }
        requested.push(pathname.replace(/[^/]*$/, ""));
        return Response.redirect(pathname.replace(/.*\//, "/assets/"));
      },
    });
    const local = { GITHUB_SERVER_URL: server.url.origin };
    using original = new Checkout();
    await original.stage(local);
    using checkout = tried(original);
    expect(await publish(checkout, local)).toMatchObject(passed);
    const [command] = /curl [^`]*/.exec(checkout.read("hosts/notes.md"))!;
    expect(await checkout.run(["sh", "-c", `mkdir empty && cd empty && ${command}`])).toMatchObject(passed);
    expect(checkout.read(".local/bin/carillon")).toBe(checkout.read("main"));
    expect(requested).toEqual(Array(3).fill("/Ada/Bells/releases/download/v1.2.3/"));
  });

  test("completes a publication whichever call has failed, and shows no release before that", async () => {
    using whole = tried();
    await publish(whole);
    // Without temporary paths, which differ between runs.
    const calls = new Set(whole.read("calls").replace(/ \/.*/g, "").trimEnd().split("\n"));
    expect(calls.size).toBeGreaterThan(12);
    for (const call of calls) {
      for (const when of /create|upload|push|publish|edit/.test(call) ? ["BEFORE", "AFTER"] : ["BEFORE"]) {
        using checkout = tried();
        const { code } = await publish(checkout, { [`FAIL_${when}`]: call });
        const isPublic = checkout.read("hosts/releases").includes("public");
        expect([call, code, isPublic]).toEqual([call, 1, when === "AFTER" && call.includes("edit")]);
        expect(await publish(checkout)).toMatchObject(passed);
        expect(checkout.files("hosts")).toEqual(whole.files("hosts"));
      }
    }
  });

  test("replaces nothing of a public release, although its image was built again", async () => {
    using checkout = tried();
    await publish(checkout);
    checkout.write("dist/staged/tried/image-x64.tar", "carillon-staged:x64\nagain\n");
    checkout.write("calls", "");
    expect(await publish(checkout)).toMatchObject(passed);
    expect(await publish(checkout, { FAIL_BEFORE: "docker buildx imagetools inspect" })).toMatchObject(
      failed("503"),
    );
    expect(checkout.read("calls")).not.toMatch(/ (create|upload|push|publish|edit) /);
  });

  test("completes a draft that was made public by hand", async () => {
    using checkout = tried();
    await publish(checkout, { FAIL_BEFORE: "docker push" });
    checkout.write("hosts/releases", "v1.2.3 public\n");
    expect(await publish(checkout)).toMatchObject(passed);
    expect([checkout.has("hosts/images/1.2.3"), checkout.has("hosts/npm/latest")]).toEqual([true, true]);
  });

  test("does not make a fix for an older series the latest", async () => {
    using checkout = tried();
    checkout.write("hosts/releases", "v1.10.0 public\n");
    expect(await publish(checkout)).toMatchObject(passed);
    expect(Object.keys(checkout.files("hosts")).filter((name) => /latest|series/.test(name))).toEqual([
      "npm/series-1.2",
    ]);
  });

  test("for a package that npm lacks, prints commands after which it publishes the rest", async () => {
    using checkout = tried();
    const variables = { IS_NEW_PACKAGE: "1", GITHUB_RUN_ID: "7" };
    const refused = await publish(checkout, variables);
    expect(refused).toMatchObject(failed("npm has no package @ada/bells yet"));
    expect(checkout.read("hosts/releases")).toBe("");
    const commands = refused.stderr.match(/^ {2}.*/gm)!.join("\n");
    expect(await checkout.run(["sh", "-ec", commands])).toMatchObject(passed);
    expect(await publish(checkout, variables)).toMatchObject(passed);
    expect(checkout.read("hosts/releases")).toBe("v1.2.3 public\n");
  });

  test("gives NPM_TOKEN to the registry that npm is configured with", async () => {
    using checkout = tried();
    expect(await publish(checkout, { NPM_TOKEN: "secret" })).toMatchObject(passed);
    expect(checkout.read("npmrc")).toBe(
      "registry=https://npm.invalid/path/\n//npm.invalid/path/:_authToken=${NPM_TOKEN}\n",
    );
  });

  test("with SKIP_NPM, names the package among the release's files", async () => {
    using checkout = tried();
    expect(await publish(checkout, { SKIP_NPM: "true", FAIL_BEFORE: "npm" })).toMatchObject(passed);
    expect(checkout.read("hosts/notes.md")).toContain(`npm install ${address}/ada-bells-1.2.3.tgz`);
  });

  test("publishes nothing while any target has not been tried", async () => {
    for (const target of targets) {
      using checkout = tried();
      checkout.remove(`dist/staged/tried/${target}`);
      expect(await publish(checkout)).toMatchObject(failed(`try.sh ${target}\n`));
      expect(checkout.has("calls")).toBe(false);
    }
  });

  const isPublic = { "hosts/releases": "v1.2.3 public\n" };
  const refusals: readonly (readonly [reason: string, files: Variables, variables?: Variables])[] = [
    ["this run is for refs/heads/main", {}, { GITHUB_REF: "refs/heads/main" }],
    ["were not staged for", {}, { GITHUB_REPOSITORY: "Bob/Bells" }],
    ["GH_CONTAINER_REGISTRY: set this variable", {}, { GH_CONTAINER_REGISTRY: "" }],
    ["the tag has moved", {}, { TAGGED: "decade" }],
    ["do not match SHA256SUMS", { "dist/staged/assets/install.ps1": "other" }],
    ["darwin-x64 has not passed with these files", { "dist/staged/tried/darwin-x64": "other" }],
    ["with other contents", { "hosts/npm/integrity": "sha512-other" }],
    ["gh release edit v1.2.3 --draft", isPublic],
    ["public with other files", { ...isPublic, "hosts/assets/SHA256SUMS": "other" }],
  ];
  for (const [reason, files, variables] of refusals) {
    test(`changes nothing if it refuses: ${reason}`, async () => {
      using checkout = tried();
      for (const [name, text] of Object.entries(files)) checkout.write(name, text);
      const before = checkout.files("hosts");
      expect(await publish(checkout, variables)).toMatchObject(failed(reason));
      expect(checkout.files("hosts")).toEqual(before);
    });
  }
});

function failed(reason: string): Partial<Ended> {
  return { code: 1, stderr: expect.stringContaining(reason) };
}
