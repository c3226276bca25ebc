/** The names of peer calls are part of the protocol between nodes, so docs/design/wire-format.md lists them all. */
import { expect, test } from "bun:test";
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";

const root = join(import.meta.dir, "../../../..");

test("the table of peer calls has every call and stream, and no other", () => {
  const defined = ["services", "edge"].flatMap((folder) =>
    readdirSync(join(root, folder), { recursive: true, encoding: "utf8" }).map((file) =>
      join(root, folder, file)
    )
  )
    .filter((file) => file.endsWith(".ts"))
    .flatMap((file) => [
      ...readFileSync(file, "utf8").matchAll(
        /(?:peer|write|facts|handled)(Call|Stream)(?:<.*>)?\(\s*"(.+?)"/g,
      ),
    ])
    .map(([, kind, name]) => `${kind!.toLowerCase()} ${name}`);
  const rows = readFileSync(join(root, "docs/design/wire-format.md"), "utf8").matchAll(
    /^\| (`.+`) \| (call|stream) \|/gm,
  );
  const listed = [...rows].flatMap(([, names, kind]) =>
    names!.split(" ").map((name) => `${kind} ${name.slice(1, -1)}`)
  );
  expect(defined).toContain("call method");
  expect(listed.sort()).toEqual(defined.sort());
});
