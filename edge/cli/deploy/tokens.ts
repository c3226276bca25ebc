/** The tokens of a deployed cluster: root, one for applications and one for metrics. Existing ones are kept. */
import { toBase64Url } from "../../../services/memory/text.ts";
import { asTable } from "../../config/read.ts";
import { parseToml } from "../../config/toml.ts";
import { readTokens } from "../../config/tokens.ts";
import { dataGrants, type Grant, type TokenCredential } from "../../security/credentials/record.ts";
import { hashOf, newToken } from "../../security/credentials/secret.ts";
import { randomBytes } from "../../network/link/keys/node_key.ts";
import { joinPath, readTextIfThere } from "../../runtime/system.ts";
import type { Cluster } from "./cluster.ts";
import { type ConfigFile, configFile, type Secret, secretPaths } from "./files.ts";
import type { Platform } from "./platform.ts";
import { runtime } from "#runtime";

export interface DeployTokens {
  /** Those of the source file, and the generated ones. */
  readonly credentials: readonly TokenCredential[];
  readonly files: readonly Secret[];
  readonly notes: readonly string[];
  /** The configuration accepts the token for metrics. */
  readonly hasMetricsToken: boolean;
}

const clients: readonly { name: "app" | "metrics"; grants: readonly Grant[]; purpose: string }[] = [
  { name: "app", grants: dataGrants, purpose: "secret: for applications; all data, no administration" },
  {
    name: "metrics",
    grants: [{ kind: "cluster", rights: ["observe"] }],
    purpose: "secret: for monitoring; no data",
  },
];

/** Writes nothing yet. */
export async function tokensOf(
  cluster: Cluster,
  platform: Platform,
  directory: string,
): Promise<DeployTokens> {
  const credentials = [...cluster.credentials];
  // The file and its secrets were generated together, so new secrets would not match it.
  if (cluster.isOwn) {
    return {
      credentials,
      files: [],
      notes: [],
      hasMetricsToken: credentials.some(({ name }) => name === "metrics"),
    };
  }
  const root = await rootOf(cluster, platform, directory);
  const files = [root.file];
  const earlier = root.file.text === null ? await listedEarlier(directory) : null;
  for (const { name, grants, purpose } of clients) {
    if (credentials.some((listed) => listed.name === name)) continue;
    const path = joinPath(directory, secretPaths[name]);
    const stored = (await readTextIfThere(path))?.trim();
    // The earlier file decides: the operator may have revoked a token there, or moved a valid one elsewhere.
    if (earlier !== null) {
      credentials.push(...earlier.filter((listed) => listed.name === name));
      continue;
    }
    // The directory of an existing cluster gets no further tokens.
    if (stored === undefined && root.file.text === null) continue;
    const token = stored ?? newToken(name, { grants }, runtime.entropy).token;
    credentials.push({ name, hash: hashOf(token), grants });
    files.push({ path, text: stored === undefined ? `${token}\n` : null, purpose });
  }
  return {
    credentials,
    files,
    notes: root.notes,
    hasMetricsToken: credentials.some(({ name }) => name === "metrics"),
  };
}

/** The tokens in the configuration that an earlier run has generated; null if there is none, or if it is invalid. */
async function listedEarlier(directory: string): Promise<readonly TokenCredential[] | null> {
  const path = joinPath(directory, configFile);
  const text = await readTextIfThere(path);
  try {
    return text === null ? null : readTokens(parseToml({ path, text }).tokens ?? []);
  } catch {
    return null;
  }
}

async function rootOf(
  { file }: Cluster,
  platform: Platform,
  directory: string,
): Promise<{ readonly file: Secret; readonly notes: readonly string[] }> {
  // Docker and Fly read a variable from a line NAME=VALUE.
  const variable = /^env:(.+)$/.exec(platform.token)?.[1];
  const path = joinPath(directory, variable === undefined ? secretPaths.token : secretPaths.tokenEnv);
  const lineOf = (token: string): string => `${variable === undefined ? "" : `${variable}=`}${token}\n`;
  const listed = file === null ? undefined : tokenIn(file);
  // Nodes that stay on their machines have clients that use the token.
  const inUse = platform.dataOf === undefined ? null : await readable(listed);
  const stored = await readTextIfThere(path);
  const token = inUse ?? toBase64Url(randomBytes(24, () => runtime.entropy()));
  const isKept = listed === undefined || inUse !== null && (stored ?? lineOf(inUse)) === lineOf(inUse);
  return {
    file: {
      path,
      text: stored === null ? lineOf(token) : null,
      purpose: "secret: the root token, which may do everything",
    },
    notes: isKept ? [] : [
      `on this platform, clients need the access token in "secrets", not the one in ${
        file!.path
      }; to keep that one, put it in ${path}`,
    ],
  };
}

function tokenIn(file: ConfigFile): unknown {
  const { listen } = parseToml(file);
  return listen === undefined ? undefined : asTable(listen, `${file.path}, [listen]`).token;
}

/** Null for several tokens, and for a variable: here, it may hold a token with fewer rights. */
async function readable(listed: unknown): Promise<string | null> {
  const [only, ...more] = [listed].flat();
  if (typeof only !== "string" || more.length > 0 || only.startsWith("env:")) return null;
  const token = only.startsWith("file:")
    ? (await readTextIfThere(only.slice(5)).catch(() => null))?.trim()
    : only;
  return token !== undefined && /^\S+$/.test(token) ? token : null;
}
