/** `npm run reference`: writes the files that are made from the help texts, routes, limits, schemas and types. */
import { cliReference, referencePath } from "./cli_reference.ts";
import { root } from "./deno.ts";
import { httpReference, routesPath } from "./http_reference.ts";
import { libraryReference } from "./library_reference.ts";
import { limitsPath, withLimits } from "./limits/page.ts";
import { schemaTypes } from "./schema_types.ts";

await Bun.write(referencePath, cliReference());
await Bun.write(limitsPath, withLimits(await Bun.file(limitsPath).text()));
await Bun.write(routesPath, httpReference());
// In this order, because the reference is made from the interfaces.
for (const make of [schemaTypes, libraryReference]) {
  for (const [path, text] of await make()) await Bun.write(root + path, text);
}
