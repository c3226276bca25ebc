/** Programs that use the installed package. */
import { expect } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { blocksOf } from "../readme/console.ts";
import { type Folder, root } from "./kit.ts";

export const example: string = blocksOf(
  readFileSync(join(root, "docs/building/embedding.md"), "utf8"),
  "ts",
)[0]!;
export const shown: string = [...example.matchAll(/console\.log\(.*\); \/\/ (.*)$/gm)].map((match) =>
  `${match[1]}\n`
).join(
  "",
);
export const module: string = JSON.stringify({ type: "module", private: true });

export const uses: string = `${example}
import * as client from "@carillon/carillon/client";
import { fetchHandler, nodeHandler } from "@carillon/carillon/server";
import { mirror } from "@carillon/carillon/mirror";
import { sqliteSink } from "@carillon/carillon/sqlite";
export const sink: Parameters<typeof mirror>[2] = sqliteSink({ exec() {}, prepare() {} });
await using remote = await client.open("http://localhost:4100");
export const handle: (request: Request) => Promise<Response> = fetchHandler(remote, { path: "/data", hosts: [] });
export const listen = nodeHandler(carillon);
export const same: client.Carillon = carillon;
export const copy = mirror(remote, { prefix: "user/" }, new Map<string, client.Entry>());
// @ts-expect-error A key is not a number, which shows that these types are checked.
await remote.kv.get(5);
`;

export const resolutions: readonly string[] = ["nodenext", "bundler"];

export async function expectTypes(user: Folder, compiler: string, moduleResolution: string): Promise<void> {
  const module = moduleResolution === "bundler" ? "esnext" : moduleResolution;
  const options = { strict: true, skipLibCheck: false, noEmit: true, target: "es2022", module };
  const compilerOptions = { ...options, moduleResolution, lib: ["es2022", "dom"], types: [] };
  user.write("uses.ts", uses);
  user.write("tsconfig.json", JSON.stringify({ compilerOptions, files: ["uses.ts"] }));
  expect(await user.run("node", compiler, "-p", ".")).toEqual({ code: 0, stdout: "", stderr: "" });
}
