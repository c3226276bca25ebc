/** Nodes run on Linux. The command that writes their files may run elsewhere. */
import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { bring, bunVersion, commandHere } from "../../../../edge/cli/deploy/executable.ts";

const file = { kind: "file" } as const;
const checkout = { kind: "checkout", root: "" } as const;

test("on Linux, the nodes get the running executable", () => {
  const installed = { path: "/usr/local/bin/carillon", isForLinux: true, origin: file };
  expect(bring(installed, "out dir")).toEqual(["cd 'out dir'", "cp /usr/local/bin/carillon carillon"]);
  expect(bring({ path: "/opt/bun", isForLinux: true, origin: checkout }, "out")).toEqual([
    "npm run build -- --only binary --out out",
    "cd out",
  ]);
  expect(commandHere(installed)).toBe("./carillon");
});

test("on other systems, the printed commands fetch a Linux executable and run the local one", () => {
  const installed = { path: "/usr/local/bin/carillon", isForLinux: false, origin: file };
  expect(bring(installed, "out")).toEqual([
    "cd out",
    expect.stringMatching(/^# [\w ,.:/-]+ carillon-linux-x64\.tar\.gz or carillon-linux-arm64\.tar\.gz$/),
  ]);
  expect(commandHere(installed)).toBe("/usr/local/bin/carillon");
  const source = { path: "C:\\bun\\bun.exe", isForLinux: false, origin: checkout };
  expect(bring(source, "out")).toContain(
    "npm run build -- --only binary --out out --target bun-linux-x64",
  );
  expect(commandHere(source)).toBe("carillon");
});

test("outside a checkout, no printed command needs one in the working directory", () => {
  const node = { path: "/usr/bin/node", isForLinux: true };
  const main = "/app/node_modules/@carillon/carillon/dist/package/main.js";
  expect(bring({ ...node, origin: { kind: "package", main } }, "out")[0]).toStartWith(
    `npx --yes bun@${bunVersion} build ${main} --outfile out/carillon --compile `,
  );
  // The path is quoted if that of the checkout has a space.
  expect(bring({ ...node, origin: { kind: "checkout", root: "../src" } }, "out")[0]!.replaceAll("'", ""))
    .toBe(
      `npm --prefix ../src run build -- --only binary --out ${resolve("out")}`,
    );
  expect(bring({ ...node, origin: file }, "out")).toEqual(["cd out", expect.stringMatching(/^# now put/)]);
  const { devDependencies } = JSON.parse(
    readFileSync(join(import.meta.dir, "../../../../package.json"), "utf8"),
  );
  expect(bunVersion).toBe(devDependencies.bun);
});
