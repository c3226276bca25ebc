/** What a page downloads before its first call. */
import { gzipSync } from "node:zlib";

/** docs/building/browsers.md has the figure. Before you raise this, see what edge/client/parts.ts can load later. */
export const pageBytesMax = 86_000;

/** Bundles the entry point for pages with splitting. `bytes` is the size with gzip of the files that it imports statically. */
export async function firstDownload(entry: string): Promise<{ bytes: number; sources: string[] }> {
  const noBuiltIns: Bun.BunPlugin = {
    name: "no modules of a runtime, in later downloads either",
    setup(build): void {
      build.onResolve({ filter: /^(node:|#)/ }, ({ path, importer }) => {
        throw new Error(`${importer} imports ${path}`);
      });
    },
  };
  const { outputs, metafile } = await Bun.build({
    entrypoints: [entry],
    minify: true,
    splitting: true,
    metafile: true,
    plugins: [noBuiltIns],
  });
  const files = new Set(["./browser.js"]);
  const download = { bytes: 0, sources: [] as string[] };
  for (const file of files) {
    const { imports, inputs } = metafile!.outputs[file]!;
    for (const { path, kind } of imports) if (kind !== "dynamic-import") files.add(path);
    download.bytes += gzipSync(await outputs.find(({ path }) => path === file)!.text()).length;
    download.sources.push(...Object.keys(inputs));
  }
  return download;
}
