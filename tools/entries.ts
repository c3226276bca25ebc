/**
 * The library's entry points, which the build, the reference and the tests read from deno.json. A new one also needs
 * its lines in package.json (tests/tidy says which), and a row and a subject in library_reference.ts.
 */
import manifest from "../deno.json" with { type: "json" };

export interface EntryPoint {
  /** What a program imports, such as `@carillon/carillon/client`. */
  readonly specifier: string;
  /** Its source in the root of the checkout, such as `client.ts`. */
  readonly file: string;
}

export const entryPoints: readonly EntryPoint[] = Object.entries(manifest.exports).map(([path, file]) => ({
  specifier: manifest.name + path.slice(1),
  file: file.slice(2),
}));

export const entryFiles: readonly string[] = entryPoints.map(({ file }) => file);
