/** Where a configuration and each of its values come from. */
import type { NodeInput } from "./tables.ts";

export interface ConfigSources {
  readonly file?: { readonly path: string; readonly text: string };
  /** All of the environment; only `CARILLON_…` is looked at. */
  readonly environment: Readonly<Record<string, string | undefined>>;
  /** By setting key: `listen.http` → `:4100`. */
  readonly flags: ReadonlyMap<string, string>;
  readonly hostName: string;
  /** This node's entry in the cluster's stored configuration. It applies if the file does not list the node. */
  readonly own?: NodeInput & { readonly keys?: readonly string[] };
  /** The expansion of a leading `~/`; absent if such paths are literal. */
  readonly home?: string;
  /** Resolves a path that the file has, or a default one. Absent if they are used as written. */
  readonly locate?: (path: string) => string;
  /** The data directory, if the caller has had to choose between two. */
  readonly data?: string;
  /** The text of the file named by a `file:` secret, without the line end; throws if it cannot be read. */
  readonly readSecret: (path: string) => string;
}

export interface Origin {
  readonly key: string;
  readonly value: string;
  /** `flag --listen.http`, `env CARILLON_LISTEN_HTTP`, `file carillon.toml` or `default`. */
  readonly origin: string;
}
