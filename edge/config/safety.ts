/** The checks of a node's ports and tokens, which `start`, `dev` and `open` share. */
import type { TokenCredential } from "../security/credentials/record.ts";
import { type Address, formatAddress, isLoopback, refuse } from "./read.ts";
import { checkRootToken } from "./tokens.ts";

/** The options of a node that decide who can use it. */
export interface Exposure {
  readonly http?: Address | false;
  readonly etcd?: Address;
  readonly tls?: { readonly cert?: string; readonly etcdClientCa?: string };
  readonly token?: string | readonly string[];
  readonly credentials?: readonly TokenCredential[];
  readonly insecure?: boolean;
  readonly plaintext?: boolean;
}

/** How an interface spells the settings, so that an error's advice works there. */
export type Spelling = Readonly<Record<"http" | "etcd" | "token" | "tls" | "insecure" | "plaintext", string>>;

/** What a script or template leaves behind when it has failed to look up the secret. */
const placeholder =
  /^(null|undefined|none|nil|false|["'[\]]+|<.*>|\$?\{.*\}|\$\(.*\)|\$[a-z_]+|error[: ].*)$/i;

/** Throws `config` if others could use the node without its consent, or read its tokens on the network. */
export function checkExposure(given: Exposure, spelling: Spelling): void {
  const { tls, credentials = [] } = given;
  const tokens = [given.token ?? []].flat();
  if (tokens.some((token) => placeholder.test(token))) {
    refuse(
      `${spelling.token}: it looks like a placeholder or an error message, not a secret; check the program that wrote it`,
    );
  }
  checkRootToken(tokens, credentials, spelling.token);
  for (const name of ["http", "etcd"] as const) {
    const port = given[name];
    if (!port || isLoopback(port.host) || given.insecure || name === "etcd" && tls?.etcdClientCa) continue;
    const what = `${spelling[name]} ${formatAddress(port)}`;
    if (tokens.length === 0) {
      refuse(
        `${what}: any client that reaches it could read and write all data; ` +
          `set ${spelling.token}, listen on 127.0.0.1, or pass ${spelling.insecure}`,
      );
    }
    if (!tls?.cert && !given.plaintext) {
      refuse(
        `${what}: tokens and data would cross the network unencrypted; set ${spelling.tls}, or listen on 127.0.0.1. ` +
          `If a proxy or a private network protects the port, ${spelling.plaintext}`,
      );
    }
  }
}
