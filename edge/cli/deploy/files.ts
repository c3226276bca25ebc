/** The names of the generated files, relative to the output directory. */

export const configFile = "carillon.toml";
export const addedFile = "added.toml";
export const cliFile = "cli.sh";
export const secretsDirectory = "secrets";

/** Files directly in `secrets` may be sent to nodes as a whole. Those in its subdirectories never are. */
export const secretPaths = {
  token: `${secretsDirectory}/token`,
  tokenEnv: `${secretsDirectory}/token.env`,
  /** Has the layout of `carillon cert --dir`. */
  tls: `${secretsDirectory}/tls`,
  ca: `${secretsDirectory}/tls/ca.crt`,
  caKey: `${secretsDirectory}/tls/ca.key`,
  /** The exception: every node gets these files, in `nodeFilesDirectory`. */
  node: `${secretsDirectory}/node`,
  app: `${secretsDirectory}/clients/app.token`,
  metrics: `${secretsDirectory}/clients/metrics.token`,
} as const;

export const nodeFilesDirectory = "/etc/carillon";

export function invitationOf(node: string): string {
  return `${secretsDirectory}/${node}.invitation`;
}

export function addScriptOf(region: string): string {
  return `add-${region}.sh`;
}

export interface ConfigFile {
  readonly path: string;
  readonly text: string;
}

export interface Secret {
  readonly path: string;
  /** Null if the file already exists. */
  readonly text: string | null;
  /** An existing file is replaced. */
  readonly isRenewed?: boolean;
  /** Shown next to the path. */
  readonly purpose?: string;
}
