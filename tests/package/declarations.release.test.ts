/** The package keeps only the declarations that its entry points need. The compiler compares them with the source. */
import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { buildPackage } from "../../tools/package.ts";
import { Folder, root } from "./kit.ts";

test("the published types of administration equal the source's, and have its descriptions", async () => {
  using folder = new Folder();
  await buildPackage(root, join(folder.path, "package"));
  const client = readFileSync(join(root, "client.ts"), "utf8");
  const names = /export type \{([^}]*)\} from "\.\/edge\/admin\/api\.ts"/.exec(client)![1]!.match(/\w+/g)!;
  expect(names).toContain("ClusterConfig");
  folder.write(
    "same.ts",
    `import type * as source from ${JSON.stringify(join(root, "client.ts"))};
import type * as published from "./package/types/client.js";
// Assignability alone would miss an optional field.
type Same<A, B> = [A, B, keyof A, keyof B] extends [B, A, keyof B, keyof A] ? true : false;
${names.map((name) => `export const ${name}: Same<source.${name}, published.${name}> = true;`).join("\n")}
// @ts-expect-error Different types are told apart.
export const different: Same<source.ChangeOptions, published.AdminOptions> = true;
`,
  );
  folder.write(
    "tsconfig.json",
    JSON.stringify({
      extends: join(root, "tsconfig.json"),
      compilerOptions: { typeRoots: [join(root, "node_modules/@types")] },
      include: ["same.ts"],
    }),
  );
  const compiler = join(root, "node_modules/typescript/bin/tsc");
  expect(await folder.run("node", compiler, "-p", ".")).toEqual({ code: 0, stdout: "", stderr: "" });
  expect(readFileSync(join(folder.path, "package/types/edge-admin-types-config.d.ts"), "utf8")).toContain(
    "    /** Election quorum (Paxos phase 1). */\n    readonly q1: number;\n",
  );
}, 120_000);
