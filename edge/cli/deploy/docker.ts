/** Docker without Compose: each node in a container on its machine, which is reached over ssh. */
import { configFile } from "./files.ts";
import { dockerfile, dockerignore, tlsInVolume, withPlaintext, withSecrets } from "./image.ts";
import { inUrl, isThisMachine, machineOf, ownEndpoint, type Platform } from "./platform.ts";
import { hostName } from "../../runtime/system.ts";

export const docker: Platform = {
  usual: { nodes: [hostName()] },
  insteadOfPerMachine:
    "a container cannot be given a share of its machine's memory; use: carillon deploy systemd",
  token: "env:CARILLON_TOKEN",
  tlsDirectory: tlsInVolume,
  place: ownEndpoint,
  dataOf: (name) => `the directory "data" in the volume carillon-${name}`,
  files: (plan) => ({
    Dockerfile: dockerfile(plan, [...withSecrets, ...withPlaintext(plan)]),
    ".dockerignore": dockerignore("carillon", configFile),
  }),
  steps: ({ nodes: [first] }) => {
    const machine = machineOf(first!);
    const where = isThisMachine(machine) ? "" : `DOCKER_HOST=ssh://${inUrl(machine)} `;
    return ["sh up.sh", `${where}docker exec carillon-${first!.name} carillon kv put hello world`];
  },
};
