/** A small temporary checkout, for the tests of this command. */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { write } from "../planted/tree.ts";

export function checkoutWith(
  files: Readonly<Record<string, string>>,
): { readonly folder: string } & Disposable {
  const folder = mkdtempSync(join(tmpdir(), "carillon-guards-"));
  for (const [path, text] of Object.entries(files)) write(join(folder, path), text);
  return { folder, [Symbol.dispose]: () => rmSync(folder, { recursive: true }) };
}
