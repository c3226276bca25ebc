/** Where the code of this program comes from, which decides how an executable can be made of it. */
import { realpathSync } from "node:fs";
import { dirname, relative, resolve } from "node:path";
import { argv, cwd } from "node:process";

export type Origin =
  /** `root`: relative to the working directory, and so empty if it is that. */
  | { readonly kind: "checkout"; readonly root: string }
  /** The npm package. `main`: its program. */
  | { readonly kind: "package"; readonly main: string }
  /** The executable, or the bundle for Node. */
  | { readonly kind: "file" };

export function ownOrigin(): Origin {
  const script = realPathOf(argv[1] ?? "");
  if (/[/\\]edge[/\\]main\.ts$/.test(script)) {
    return { kind: "checkout", root: relative(cwd(), dirname(dirname(script))) };
  }
  return /[/\\]package[/\\]main\.js$/.test(script) ? { kind: "package", main: script } : { kind: "file" };
}

/** Package managers start a program through a symbolic link. An executable's script is not on disk. */
export function realPathOf(path: string): string {
  try {
    return realpathSync(path);
  } catch {
    return path;
  }
}

export function absolutePath(path: string): string {
  return resolve(path);
}
