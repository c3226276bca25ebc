/** How Bun makes an executable of this project. See docs/design/releases.md. */
import { join } from "node:path";
import { thisPlatform } from "./release/platforms.ts";

export interface Wanted {
  /** As Bun names it, such as `bun-linux-arm64`. Default: this machine. */
  readonly target?: string | undefined;
  /** Compile while the program runs, also where it could be done ahead of time. */
  readonly jit?: boolean;
}

/** Bun compiles ahead of time only for the platform that it runs on, and our tests run only on this one. */
export function isAheadOfTime({ target = "bun-linux-x64", jit = false }: Wanted = {}): boolean {
  return !jit && target === "bun-linux-x64" && thisPlatform() === "linux-x64" &&
    Bun.semver.satisfies(Bun.version, ">=1.5");
}

/** For `Bun.build`. Releases drop the marks (core/mark.ts); compiled simulators keep them. */
export const withoutMarks: { readonly dropLabels: string[] } = { dropLabels: ["MARK"] };
export const withoutMarksFlag = `--drop-labels=${withoutMarks.dropLabels}`;

/** The functions that a node runs, from `npm run code-order`. A list from older code still applies to most. */
export const codeOrderFile: string = join(import.meta.dir, "code_order.txt");

/** Further flags for an executable that runs a node. With its code close together, it misses the caches less often. */
export function layoutFlags(wanted: Wanted = {}): string[] {
  return isAheadOfTime(wanted) ? [`--aot-order=${codeOrderFile}`] : [];
}

/** The flags of `bun build`. */
export function compilerFlags(wanted: Wanted = {}): string[] {
  const code = isAheadOfTime(wanted)
    // Nodes parse untrusted input, so a mistake of the compiler must not become an access out of bounds.
    ? ["--aot", "--aot-harden=bounds-checks", "--disallow-code-generation-from-strings"]
    // Bytecode takes a third of the start-up time.
    : ["--minify", "--bytecode"];
  return [
    "--compile",
    ...code,
    // The default format of bytecode would not take the top-level await.
    "--format=esm",
    // Otherwise a stray .env or bunfig.toml where the binary is started would be executed.
    "--no-compile-autoload-dotenv",
    "--no-compile-autoload-bunfig",
    ...(wanted.target === undefined ? [] : [`--target=${wanted.target}`]),
  ];
}
