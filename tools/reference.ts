/** `npm run reference`: writes the files that are made from the help texts, the limits, the schemas and the library's types. */
import { cliReference, referencePath } from "./cli_reference.ts";
import { root } from "./deno.ts";
import { libraryReference } from "./library_reference.ts";
import { limitsPath, withLimits } from "./limits/page.ts";
import { schemaTypes } from "./schema_types.ts";

await Bun.write(referencePath, cliReference());
await Bun.write(limitsPath, withLimits(await Bun.file(limitsPath).text()));
// In this order, because the reference is made from the interfaces.
for (const make of [schemaTypes, libraryReference]) {
  for (const [path, text] of await make()) await Bun.write(root + path, text);
}
