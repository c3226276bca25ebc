/** The names of the generated files, relative to the output directory. */

export const configFile = "carillon.toml";
export const addedFile = "added.toml";
export const cliFile = "cli.sh";
export const kustomizationFile = "kustomization.yaml";
/** The fingerprints of the generated files. */
export const generatedFile = ".generated";
/** Where the cluster of `cluster.id` runs. */
export const locationFile = "location.json";

/** The operator's own files, which are never generated. Compose finds each of these names automatically. */
export const composeOverrides: readonly string[] = ["compose", "docker-compose"].flatMap((name) =>
  ["yaml", "yml"].map((ending) => `${name}.override.${ending}`)
);
export const dockerOptionsFile = "docker-run.options";
export const dropInDirectory = "carillon@.service.d";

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
