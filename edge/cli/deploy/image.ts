/** The container image of a node, which runs as an unprivileged user on a read-only root file system. */
import { variableOf } from "../../config/settings.ts";
import { readyFileVariable, volume } from "../node/in_image.ts";
import { configFile } from "./files.ts";
import { type Plan, ports, schemeOf } from "./platform.ts";

export { volume };
export const configDirectory = "/etc/carillon";
/** Certificates are not part of the image, which every node shares and a registry may store. */
export const tlsInVolume: string = `${volume}/tls`;
/** The node's user in the image. Kubernetes needs a numeric id to verify that it is not root. */
export const user = 10_001;

/** `image` was built from such a Dockerfile earlier; `extra` holds platform-specific instructions. */
export function dockerfile(plan: Pick<Plan, "image" | "isTls">, extra: readonly string[] = []): string {
  return [
    ...plan.image === null ? fromExecutable : [`FROM ${plan.image}`],
    "",
    "# For commands that run in the container.",
    `ENV CARILLON_URL=${schemeOf(plan)}://localhost:${ports.http}`,
    "",
    "# Healthy means ready for clients. The node keeps the time at which it last was in a file; without one, it is asked.",
    "HEALTHCHECK --interval=10s --timeout=5s --start-period=24h \\",
    `  CMD ${JSON.stringify(["bash", "-c", healthCheck(plan.isTls)])}`,
    ...extra,
    "",
  ].join("\n");
}

/** For nodes that serve plain HTTP. */
export const plaintextVariable: string = variableOf("listen.plaintext");

/** Only for an image that belongs to one deployment. */
export function withPlaintext({ isTls }: Pick<Plan, "isTls">): string[] {
  return isTls
    ? []
    : ["", "# A proxy or a private network must protect the nodes' ports.", `ENV ${plaintextVariable}=on`];
}

/** Needs root. Docker's classic builder has no `COPY --chmod`, and a needless `chmod` would store the file in a second layer. */
export function copy(file: string, directory: string, mode: 644 | 755): string[] {
  return [
    `COPY ${file} ${directory}/`,
    `RUN find ${directory}/${file} ! -perm ${mode} -exec chmod ${mode} {} +`,
  ];
}

/** The configuration becomes part of the image, so it reaches every machine that runs the image. The user is root afterwards. */
export const withConfig: readonly string[] = [
  "",
  "# up.sh rebuilds the image after a configuration change.",
  "USER root",
  ...copy(configFile, configDirectory, 644),
];

export const secretsInVolume: string = `${volume}/secrets`;

/** The same, but the files of `secrets/node`, which the configuration names in its own directory, are in the volume. */
export const withSecrets: readonly string[] = [
  "",
  `# A rollout copies the files of secrets/node into the volume, and rebuilds the image after a configuration change.`,
  "USER root",
  `RUN rm -rf ${configDirectory} && ln -s ${secretsInVolume} ${configDirectory}`,
  ...copy(configFile, "/usr/local/etc", 644),
  `USER ${user}:${user}`,
  `ENV CARILLON_CONFIG=/usr/local/etc/${configFile}`,
];

/**
 * Docker kills only the shell of a check that times out. Its children would become zombies, since the node is process 1
 * and reaps none. So a check uses builtins, or ends its child in time.
 */
function healthCheck(isTls: boolean): string {
  const file = `"$${readyFileVariable}"`;
  const fresh = `read -r at <${file} && (( EPOCHSECONDS - at < 10 ))`;
  return `if [ -e ${file} ]; then ${fresh}; else ${isTls ? readyByCommand : readyByRequest}; fi`;
}

const readyByRequest =
  "exec 3<>/dev/tcp/127.0.0.1/${CARILLON_URL##*:} && printf 'GET /readyz HTTP/1.0\\r\\n\\r\\n' >&3 && read -r _ code _ <&3 && [ $code = 200 ]";

/** The exit code of `status` would also fail while another node is down. */
const readyByCommand =
  "[[ $(timeout --foreground --signal=KILL 4 carillon status --ndjson) == *'\"notReady\":[]'* ]]";

const fromExecutable = [
  "FROM debian:13-slim",
  "",
  `RUN groupadd --gid ${user} carillon \\`,
  ` && useradd --uid ${user} --gid carillon --home-dir ${volume} --no-create-home --shell /usr/sbin/nologin carillon \\`,
  ` && install --directory --owner=carillon --group=carillon --mode=700 ${volume}`,
  "",
  "# The Linux executable. If it does not run, it was built for another operating system or CPU architecture.",
  ...copy("carillon", "/usr/local/bin", 755),
  "RUN carillon --version",
  "",
  "# A node refuses a data directory that contains foreign files, as the root of a volume often does.",
  `ENV CARILLON_CONFIG=${configDirectory}/${configFile} \\`,
  `    CARILLON_NODE_DATA=${volume}/data \\`,
  `    CARILLON_NODE_KEY=${volume}/node.key`,
  "",
  "# Containers are restarted regardless of exit code, so a node that was removed from the cluster idles instead.",
  "ENV CARILLON_NODE_WHEN_REMOVED=wait",
  "",
  '# For the health check. It also tells "carillon dev" to listen on all interfaces, with a token.',
  `ENV ${readyFileVariable}=/dev/shm/carillon-ready`,
  "",
  `USER ${user}:${user}`,
  'ENTRYPOINT ["carillon"]',
  'CMD ["start"]',
];

/** Admits only the named files to the build context, so that no secret ends up in the image. */
export function dockerignore(...names: readonly string[]): string {
  return `*\n${names.map((name) => `!${name}\n`).join("")}`;
}

/**
 * Reads a key from standard input into the volume, unless there is one: `carillon init --rotate` may have changed
 * it, and no other copy exists. A node refuses a key that others can read.
 */
export const keepKey: string = `[ -s ${volume}/node.key ] || { umask 077; cat > ${volume}/node.key; }`;

/** Reads an invitation from standard input into the data directory. A node ignores it once it has joined. */
export const storeInvitation: string =
  `umask 077; mkdir -p ${volume}/data && cat > ${volume}/data/join.token`;
